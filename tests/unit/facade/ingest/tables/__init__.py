"""What a body is stored as, or why it is refused. See `tests.support.tables`."""
