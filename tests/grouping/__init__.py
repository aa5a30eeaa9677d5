"""Measures whether one bug is one row of Errors.

Each folder in `programs` holds a small real program with planted bugs. `record.py` triggers every bug with several
inputs in two releases, and keeps the program's log and the envelopes of Sentry's SDK in `recordings`. It also explains
how to add a program. `python -m tests.grouping` replays the recordings on a real host, and prints the score.
"""
