"""Answers questions about a journal: scans, the feed by position, and the watches of alerts. Start at `scanner`.

A *scan* walks through a range of ids on a snapshot of the journal, in *windows*. A window consists of *batches*, which
are messages as Arrow columns. Files are indexed in *parts*, and `pruning` skips the parts that cannot match. `filters`
evaluates the search on the remaining batches, and yields a *mask* with one boolean for each message. A *reducer* turns
the matches into a page, a count or a table. A scan that runs out of time returns what it has, with a *cursor* from
which the next request continues.

`feed` and `watches` read in the order of arrival instead, from a *position*. DESIGN.md has the reasons and the limits.
"""
