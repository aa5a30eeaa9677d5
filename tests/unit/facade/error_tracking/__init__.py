"""Tests of facade.error_tracking."""
