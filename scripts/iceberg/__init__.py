"""`threefold export --iceberg`: copies the log into an Apache Iceberg table. It needs the extra `iceberg`.

`exporter` takes messages and erasures from the `feed`, converts them to `rows`, and commits them to the `table` of a
`catalog`, together with a `checkpoint`. Three rules keep the table exact:

1. A commit succeeds only if its checkpoint, and the files that may have its ids, are unchanged since it was prepared.
2. An id that the table has is not appended again. So it is always safe to read the log from its beginning.
3. Each round lists the erasures before it reads messages, so no row arrives after its erasure was applied.
"""
