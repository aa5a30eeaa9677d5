"""Sealed history: immutable Parquet files, listed in the SQLite file. docs/storage.md describes them."""
