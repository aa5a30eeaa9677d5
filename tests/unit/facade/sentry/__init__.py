"""Tests of facade.sentry."""
