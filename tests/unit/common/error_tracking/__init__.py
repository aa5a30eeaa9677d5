"""Tests of common.error_tracking."""
