"""Multi-writer log replication with version vectors, acknowledged by all in-sync replicas.

Every logging node is a *replica*, and accepts messages. It numbers them within its *incarnation*, which is one life of
the node, and sends them to the other replicas. The incarnation that accepted a record is the record's *origin*. A
*version vector* says, for each origin, up to which number a replica has the records.

The registry keeps the *in-sync set*, whose *term* rises with each change. A message is acknowledged when every *member*
of that set has it on disk, and may then be shown: it is *stable*. An origin's *watermark* is the number up to which its
records are stable. A member that stops answering is *fenced*: removed from the set, so that the others can go on. It
comes back as a *joiner*, copies what it lacks, and is then *listed* for clients. If no replica is listed, those that
have every record *found* the next set.

`core` makes all these decisions without I/O, and `io_runtime` carries them out. DESIGN.md has the protocol.
"""
