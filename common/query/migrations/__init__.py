"""Converts the searches that earlier releases have stored into today's form, when they are decoded."""
