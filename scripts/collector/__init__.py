"""`threefold collect` ships the logs of a machine. It cuts them into chunks of bytes, which a server parses.

Each source (`file_source`, `journal_source`, `syslog`) offers batches of chunks. `delivery` sends them, and a source's
position advances only when a server has confirmed the batch. `state` keeps the positions across restarts.
`log_gaps` notices if a restore has taken stored lines from the log, and `refill` sends them again.

Files are the hard part, because a rotation renames, copies, truncates or compresses them, even while no collector runs.
So a position does not belong to a path, but to a stream. The modules that read files use these terms:

- A *stream* is what a program wrote into one file between two rotations. It is recognised by samples of its content.
- The *label* of a stream is the path that its records get. It stays the same when the file is renamed.
- A file is *listed* if a pattern matches its name, or the name that it had before a rotation.
- The *neighbours* of a log are the other files in its folder and in the direct subfolders.
- A *gap* is the end of a stream that no file contains any more. It is reported as a loss. A gap *in the log*, the
  subject of `log_gaps`, is the opposite case: the files have lines that the log has lost.

When a stream loses its file, `find_continuing_file` searches for a copy that has everything read so far, and the stream
continues there. `new_file_decisions` then decides whether each remaining file repeats a stream or begins a new one.
"""
