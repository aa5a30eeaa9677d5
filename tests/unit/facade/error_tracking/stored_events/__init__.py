"""Tests of facade.error_tracking.stored_events."""
