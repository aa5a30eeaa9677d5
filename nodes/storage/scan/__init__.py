"""Scans of the log: one evaluator and one aggregation for rows and segments, both on Arrow columns.

A scan takes the log window by window, and ends at its deadline with a cursor. The facade continues for as long
as its client waits. Arrow kernels release the interpreter lock, so the node serves posts meanwhile.

These modules import pyarrow, so they are imported at the first scan, in its thread.
"""
