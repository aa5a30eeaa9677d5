"""Tests of facade.query."""
