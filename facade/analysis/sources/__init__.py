"""Judges how the lines of each source are read, and finds the remedy for what is missing."""
