"""The query language: its expression tree, parser and levels, and summaries that can be merged."""
