"""Tests of `threefold collect`."""
