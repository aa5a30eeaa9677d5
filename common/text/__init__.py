"""Reads and writes small values as text: times, durations, plurals, escapes and regular expressions."""
