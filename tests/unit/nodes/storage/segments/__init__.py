"""Tests of nodes.storage.segments."""
