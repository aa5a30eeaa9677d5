"""Converts alert rules that earlier releases have stored into today's form, and back into their stored spelling."""
