"""Lines that were pushed through Loki's API, and what LogQL's stages do with them.

A pushed line is stored like any other, as a text and fields. LogQL needs the line exactly as it was sent, so the record
gets two hidden fields, the *notes*. The *layout* is the line with a *hole* in place of each stored value, and lists the
labels. The *remainder* has the values that are stored nowhere else. A *clock* is a hole for the record's own time.

`restoring_pushed_lines` restores a line from these, and `run_pipeline_on_line` applies the stages of LogQL to it. A
*reading* is a question about a pushed line, such as "the label `status` after `| json`" (`pushed_line_expressions`).
DESIGN.md tells how nodes answer it by column.
"""
