"""Compaction merges and rewrites segments, and applies the removals that commits have deferred.

A segment file never changes. A message is removed from it in two steps. *Settling* hides its row in the segment's
*mask*, which is in SQLite. A *rewrite* later replaces the file by one without the hidden rows. The `compactor` runs
these jobs and the merges, one at a time. `merge_planner` tracks where a merge may be due; `merge_policy` picks it.

- A segment is *stale* while a cut-off of retention has not been applied to its mask.
- It is *urgent* if a hidden row may be erased, and *wasteful* if it has hidden rows.
- It is *recent* while it has messages that have just arrived at this node.
- A *large segment* is merged from many full ones. It is a *set* of files, its *runs*, one for each large source.
"""
