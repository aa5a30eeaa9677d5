"""Derives the level of a record from its fields or its text."""
