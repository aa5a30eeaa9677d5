"""Evaluates a query's filters, stages and grouping on one batch of messages in Arrow columns.

Start at `apply_search_to_batch`.
"""
