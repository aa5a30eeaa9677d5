"""Tests of common.formats."""
