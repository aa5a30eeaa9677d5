"""Converts the saved searches that earlier releases have stored into today's form."""
