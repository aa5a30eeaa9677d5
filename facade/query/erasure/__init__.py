"""Erasure of messages, by id or by query."""
