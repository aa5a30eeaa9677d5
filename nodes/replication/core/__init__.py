"""The replication core: a state machine without I/O, clock or chance.

The runtime reports each event to `machine.Core`, with the time: an append, a message of a peer, a finished commit, a
tick. The core changes its `state`, and answers with `effects` for the runtime to execute, such as "send" or "commit".
So a simulation can run it through any schedule. `records` replicates and acknowledges records, `membership` joins and
fences, and `claims` decides about idempotency keys. The package above defines the terms.
"""
