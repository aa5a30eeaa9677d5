"""Answers LogQL's questions about the records from Loki's push route, for whole columns and from indexes.

Such a *pushed* record has a *layout*: a hidden field that tells how to restore its line and its labels from the stored
text and fields (`common.query.loki.restoring_pushed_lines`). A *reading* is a question about the restored line, such as
"the label `status` after `| json`" (`common.query.loki.pushed_line_expressions`).

Restoring each line would be slow. But a batch has few layouts, so `restore_lines_and_labels` decides once for each
layout which stored column has the answer. `logql_pipeline` applies the stages of LogQL to such columns. Start at
`label_values`.
"""
