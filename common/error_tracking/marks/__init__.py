"""Marks: a person's decision to ignore or to resolve a kind of error in one service.

Only the decision is stored. Whether a resolved kind has come *back* is computed from the log each time, so late lines,
erasures and restores need no bookkeeping.
"""
