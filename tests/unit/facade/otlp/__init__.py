"""Tests of facade.otlp."""
