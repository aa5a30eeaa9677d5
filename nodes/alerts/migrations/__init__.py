"""Converts the states and deliveries that earlier releases have stored into today's form, when they are read."""
