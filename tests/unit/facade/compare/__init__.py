"""Tests of `facade.compare`."""
