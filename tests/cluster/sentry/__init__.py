"""Sentry's protocol on real clusters."""
