"""The replication core: a deterministic state machine that does no I/O and reads no clock.

The runtime reports each event to `state_machine.Core`, with the current time: an append, a message from a peer, a
finished commit, a timer tick. The core updates its `state`, and returns `effects`, such as "send" or "commit", for the
runtime to execute. That lets a simulation run it through any order of events.

`write_path` replicates and acknowledges records, `in_sync_membership` joins the in-sync set and removes failed
members from it, and `idempotency_keys` deduplicates retries, which then wait in `repeats`. `commit_times` lengthens
the timeouts on a slow disk. The docstring of `nodes.replication` defines the terms.
"""
