"""Parses the text of a query. `parser` combines the parsers for conditions and for the arguments of stages."""
