"""Reads of a snapshot that need no search: pages by id or arrival, and ranges for peers."""
