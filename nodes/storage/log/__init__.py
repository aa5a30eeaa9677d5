"""One snapshot of rows, blocks and segments. Only this package decides what is visible, and keeps the sums."""
