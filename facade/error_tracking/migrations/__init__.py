"""Brings what users have stored about kinds of errors up to date after an upgrade."""
