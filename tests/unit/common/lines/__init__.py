"""Tests of common.lines."""
