"""The mixed workload: clients write, read and erase while history moves to a slow bucket, expires, and nodes die.

At the end, the log is also judged after a restore from the bucket, and after one from a backup. The workload reports
these violations besides those of `tests.chaos.checker`:

| violation | meaning |
| --- | --- |
| unalerted | a match that was neither erased nor expired is in no notification, or a condition has never fired |
| refused | a new message got a 503 while the bucket was away and all nodes ran |
| unavailable, error | a 503, or no answer within a minute, without any fault; a status that is never right |
| stalled, crash | nothing was written to the working bucket for a minute; a process logged a crash |
| mislimited | a node with a typo in `retention_gb` does not report the limit of the others as the one in force |
| unrepaired | `repair` has failed, or has given up messages that the peers have |
| unhealed, diverged | the nodes did not rejoin within a minute; have different messages at the end |

`stage` has the cluster and its limits, `clients` the writers and readers, and `faults` the faults. `--help` tells how
to leave some out, to run another commit, and to keep the files.
"""
