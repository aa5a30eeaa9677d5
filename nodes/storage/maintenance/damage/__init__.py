"""Finds damage in the journal and its segments, and repairs segments from a peer."""
