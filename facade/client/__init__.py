"""The facade's client for the cluster. It adds blocking calls and batching to `common.client`.

All requests of a facade share one `client.Client`. Its calls block only the calling greenlet, and because they are
shared, they can combine work: concurrent posts travel as one request (`single_message_writes`, `group_commit`), and
large `batch_writes` queue behind an adaptive concurrency limit (`batch_backpressure`).

A *position* records how far a reader has come in the order of arrival. It is a version vector: for each *origin*, which
is one start of a node that accepted records, it has the highest sequence number that the reader has seen.
"""
