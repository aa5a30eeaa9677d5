"""Computes the values of `common.query.error_tracking` for whole batches."""
