"""Filters, stages and dimensions on one batch of Arrow columns. Start at `searching`."""
