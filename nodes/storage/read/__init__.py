"""Reads of a snapshot: pages, the feed, counts and field lists, with one evaluator for all tiers.

A scan takes the log window by window, and ends at its deadline with a cursor. The facade continues for as long as its
client waits; `limits` bounds the work of a window. Arrow kernels release the interpreter lock, so the node serves posts
meanwhile. The modules of scans import pyarrow, so they are imported at the first scan, in its thread.
"""
