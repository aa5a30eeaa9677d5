"""Sends the messages of an upload to the logging nodes, and stores a repeated request once."""
