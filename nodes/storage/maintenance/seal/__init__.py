"""Sealing moves messages from SQLite into new segment files.

SQLite has each new message as a *row*, or within a *block*, which is a packed batch. `unsealed_backlog` decides when a
topic is due, `sqlite_to_segment_steps` has the steps, and `sealer` runs them. A file is written from a snapshot and
listed with all rows hidden. Short transactions then *hand over* the messages: each deletes some from SQLite, and shows
their copies in the file. So every snapshot shows each message exactly once.
"""
