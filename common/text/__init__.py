"""Decodes text, and reads and writes small values in it: times, durations, plurals, escapes and regular expressions."""
