"""Answers questions about a journal: scans, the feed by position, and the watches of alerts.

DESIGN.md lists the folders, and follows a table from `scanner` through them.
"""
