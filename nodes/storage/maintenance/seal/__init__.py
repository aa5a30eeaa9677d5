"""Sealing moves messages from SQLite into new segment files."""
