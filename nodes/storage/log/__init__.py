"""Presents rows, blocks and segments as one log. Only this package decides which messages are visible.

A message is in exactly one place: a *row* of the table `messages`, a *block* (a packed batch in SQLite), or a sealed
*segment* (a Parquet file on the disk or in the bucket). The catalog lists blocks and segments, each with a *mask* of
its visible rows. Since the catalog is in SQLite too, one SQLite snapshot is a consistent state of the whole log.

`reader.Log` reads such a snapshot, and `writer.LogWriter` changes it within a transaction. A removal is *pending* from
its commit until the compactor has applied it to the masks; until then, each read applies it. The *sums* are the number
of messages in each hour and the total of their checksums, by which replicas compare their logs.

Ranges of ids are exclusive, and called `after` and `before`. To include an id, code passes `just_below(id)` or
`just_above(id)`. `""` and `ABOVE_ALL` leave a range open.
"""
