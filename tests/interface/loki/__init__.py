"""Loki's API on a real host."""
