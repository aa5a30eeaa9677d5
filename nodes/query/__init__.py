"""Answers questions about a journal: scans, the feed by position, and the watches of alerts. Start at `scanner`."""
