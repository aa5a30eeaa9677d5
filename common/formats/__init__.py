"""What one line of a log holds: its fields, and the message inside its wrappers."""
