"""Helpers for pyarrow. Nodes import them at their first scan; the facade and the command line never do."""
