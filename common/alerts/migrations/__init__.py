"""Converts alert rules that earlier releases have stored into today's form, when they are read."""
