"""Tests with real log shippers."""
