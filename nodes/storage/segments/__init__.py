"""Blocks and Parquet files: their formats, their one reader interface, and the catalog that lists them."""
