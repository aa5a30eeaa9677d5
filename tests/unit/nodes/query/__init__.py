"""Tests of nodes.query."""
