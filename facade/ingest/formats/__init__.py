"""Parsers from the bytes of a body to records. `table` lists the formats."""
