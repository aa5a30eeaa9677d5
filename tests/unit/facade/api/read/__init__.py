"""Tests of facade.api.read."""
