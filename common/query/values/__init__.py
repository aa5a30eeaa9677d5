"""Normalises, masks and parses single texts and field values, so that they can be compared and grouped."""
