"""Saved searches, and who owns them."""
