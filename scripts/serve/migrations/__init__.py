"""Converts what `threefold serve` of an earlier release has left in a data folder."""
