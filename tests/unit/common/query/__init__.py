"""Tests of common.query."""
