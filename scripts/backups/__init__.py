"""The work of `threefold backup` and `restore`. These modules import pyarrow, so the processor is checked first."""
