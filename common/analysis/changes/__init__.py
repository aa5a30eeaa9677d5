"""Finds what has changed in a range of time: new errors, rising or falling counts, missed jobs and slower requests.

The entry point is `find_changes.py`, and DESIGN.md explains the method. These words are used throughout:

- A *kind* is a class of similar messages, and its *key* is the string that identifies it
  (`common.query.error_tracking`).
- A *series* counts some lines of one service in each *step*, which is a time bucket.
- The *range* is the period that the user asks about. It is compared with earlier periods, its *history*.
- A *finding* (`Deviation`) says that a series differs from its history. Related findings share a *row* of the report.
"""
