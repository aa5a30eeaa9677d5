"""Reads what queries can name from a record: its service, host and other derived values, and its fields."""
