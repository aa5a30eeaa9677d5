"""LogQL, the query language of Loki: its syntax, and its translation to searches and tables.

There is no LogQL engine here. `parser` turns a text into the tree of `metric_syntax_tree`, and `translate_to_search`
turns a log query into a search that the nodes run. Whatever the nodes cannot do, `pipeline` applies to each line in the
facade. A metric query becomes tables, from which `metrics` computes the series.

A *pushed* record came through Loki's push route. It has the labels of its stream, and its line is parsed only when a
query says so, as in Loki. A record of any *other route* was parsed into fields when it was stored, and those fields
act as its labels. A *subject* is what a condition on the nodes tests, such as a field or the text. A *formatted* value
is one that only the facade can compute, such as the result of a template.
"""
