"""Derives today's records from the data folders of earlier releases."""
