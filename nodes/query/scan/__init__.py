"""Passes the log to a reducer, window by window. Start at `loop`."""
