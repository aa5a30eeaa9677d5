"""Reads of a snapshot that need no search: pages, ranges for peers, and what a version vector lacks."""
