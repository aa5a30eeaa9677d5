"""Gives records the fields, the level and the time that their lines hold. Start with `lines`."""
