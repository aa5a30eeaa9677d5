"""Functions on Arrow columns. All modules but `lazy` import pyarrow, which only logging nodes load."""
