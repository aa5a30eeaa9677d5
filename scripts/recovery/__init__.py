"""The work of `threefold backup`, `restore` and `repair`. It imports pyarrow, so the processor is checked first."""
