"""Tests of facade.stored_events."""
