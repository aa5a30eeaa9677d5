"""Computes the values of error tracking that a query can name: `@error(type)` and the like, and `@record(kind)`.

- `root_cause_exception` finds the exception in a record, with the help of `exceptions` and `sentry_fields`.
- `exception_dimensions` derives the values of `@error(…)` from it.
- `classify_record` computes the *kind* of a record from its exception, its HTTP request (`http_requests`), or the
  pattern of its text (`sender_templates`). `own_words` adds what precedes an exception without a stack trace.
- `wildcard_matching` selects a kind in a query.

What builds on kinds, such as lists and marks, is in `common.error_tracking`.
"""
