"""Evaluates the searches of many alert rules in one pass over new messages."""
