"""How records are divided into groups and time buckets, and numbers into the buckets of a percentile."""
