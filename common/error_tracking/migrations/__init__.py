"""Converts the marks that earlier releases have stored."""
