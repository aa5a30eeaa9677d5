"""The query language. It defines what a query means, for the facades that parse it and the nodes that run it.

`syntax.parser` turns a text into a *search*, and for a table also into a *plan*. A search has a *condition*, which is a
tree of And, Or and Not (`conditions`). Its leaves are *terms*, such as "contains this word". Each term tests one
*subject*: the text, the level, a field, and so on. *Stages* follow after `|`, and add fields, filter again or aggregate
(`stages`). `pipelines.column_types` tracks the names and types between them. Most terms compare *folded* texts, in
which case does not matter.

Four terms stand for a text with its varying parts masked:

- A *shape* is a value with `*` for each id, such as `/api/orders/*`. Users write `@shape(path)` (`value_shapes`).
- A *normalised text* belongs to the search index: a folded text with "0" for each number.
- A *form* is a normalised text in which paths, addresses and dates are masked too. Patterns count by it
  (`masking_for_patterns`).
- A *template* is a form in which some words may vary as well (`reducers.message_templates`).
"""
