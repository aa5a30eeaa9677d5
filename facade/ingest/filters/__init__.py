"""What a topic does to records before they are stored: it masks values, and drops noise. Start with `topic`.

Masking takes two passes over a record (`masking`). The first finds the secret values: behind a masked name in any
syntax (`pairs`), inside JSON, or by a pattern (`secrets`), also behind escapes (`escapes`). Its result is a list of
*edits*, each a range of a text with its replacement. The second pass finds *copies*: the places where the record has
one of those values again, without its name (`copies`). The masks of `builtin` take the same two passes after the
user's own. `dropping` runs last, so it sees only masked values.
"""
