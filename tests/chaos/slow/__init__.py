"""`python -m tests.chaos.slow`: trials of three real hosts whose processors or disks are slow.

Each trial is a module that says what it requires. All of them end by reading the whole log, in which no acknowledged
message may be lost or doubled. Limits on processor time need root, and slow disks need a C compiler.

A killed host keeps its page cache. So the kills show that a survivor has every acknowledged message, but not that it
had flushed them; the simulator checks that.
"""
