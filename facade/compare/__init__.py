"""Finds what is over-represented in a selection of messages; see DESIGN.md."""
