"""Extracts fields, the level and the time from the text of log records. Start with `record_text_parser`."""
