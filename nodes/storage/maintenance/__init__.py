"""Background jobs, and what happens when a journal is opened.

A commit stores messages in SQLite and defers everything slow. `seal` later moves them into segment files, `compaction`
applies removals to those files and merges them, and `damage` checks and repairs them. A job reads from a snapshot in a
background thread, and applies its result in short transactions, so that commits get in between. If a segment has
changed since the snapshot, the transaction raises ChangedError, and the job begins again.
"""
