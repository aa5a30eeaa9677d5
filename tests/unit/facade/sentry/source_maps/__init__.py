"""Tests of facade.sentry.source_maps."""
