"""Sentry's real SDKs against one host."""
