"""The kind of a record, `@record(kind)`: its exception, or else its request, or else its pattern. Pure.

- `keys` gives one record its kind, and `requests` recognises the records of requests.
- `terms` selects a kind in a query.
- `paths` merges the kinds of many paths, `listing` makes the rows of a view, and `new_requests` serves the rules.
"""
