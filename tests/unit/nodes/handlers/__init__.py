"""Tests of nodes.handlers."""
