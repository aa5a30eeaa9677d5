"""The mixed workload: clients write, read and erase while history moves to a slow bucket, expires, and nodes die."""
