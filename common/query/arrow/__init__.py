"""Functions on Arrow columns. All modules but `lazy_imports` import pyarrow, which only logging nodes load."""
