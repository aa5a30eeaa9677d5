"""What scans compute from their matches, in Arrow: pages, counts, field lists and patterns.

A *reducer* gets the batches of a scan, window by window, and builds one reply of bounded size. If the reply fills up,
it ends at a cursor, and the facade merges it with the replies that follow. `base` has the interface. A reducer reads
no rows of a file's part if the index of that part already has the answer, as `cube_counts` does for counts.
"""
