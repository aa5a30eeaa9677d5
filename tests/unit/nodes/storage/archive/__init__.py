"""Tests of nodes.storage.archive."""
