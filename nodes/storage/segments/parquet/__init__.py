"""The format of a segment file: its columns, its footer and its checksums."""
