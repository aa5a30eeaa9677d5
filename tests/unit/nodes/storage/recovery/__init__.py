"""Tests of nodes.storage.recovery on journals with a handful of fixed messages."""
