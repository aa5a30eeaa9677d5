"""The shortcuts for kinds and errors.

The *stored kinds* of a part are what Errors, Patterns and Changes ask, computed once when its file is written.

- A *group* has the rows that agree in their kind, service and level, and in a few fields. Each row has its *code*.
- An *interval* has the rows of one multiple of the part's *grain*, such as half an hour.
- A *cell* has the rows of one group in one interval: their number, their first and last time, and the sum and the
  maximum of each duration.

`precompute_for_index` computes them with the plain engine, `stored_format` stores them, and `search_on_stored_groups`
applies conditions to groups. `read_durations_from_rows` reads durations where cells are too coarse, and
`counts_for_reducers` turns cells into tables and patterns. The shortcuts `stored_kinds` and `kind_cells` use them.
"""
