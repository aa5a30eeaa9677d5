"""Tests of facade.openapi."""
