"""Tests of facade.elasticsearch."""
