"""Metric queries: a node reduces the lines to a table, and the facade computes one vector for each point in time.

A *vector* has the value of each series at one point. A range function such as `rate(…[5m])` looks at one *window* of
time for each point. The nodes aggregate the lines of each series in *buckets*, which are cut wherever a window starts
or ends, and each row of their table becomes a *sample*. Aggregations and operators then map iterators of vectors to
iterators of vectors, so only the final result is in memory for all points at once.

In overlapping windows, a quantile gets a row for each different number. If that exceeds a limit, the query starts again
with a row for each bucket of a sketch, and is approximate. Such caveats become the `warnings` of the response.
"""
