"""Classifies each record into a *kind*, `@record(kind)`, by its exception, its HTTP request, or its text pattern.

- `classify_record` computes the kind of one record, and `http_requests` recognises the records of HTTP requests.
- `wildcard_matching` selects a kind in a query.
- `merging_url_paths` merges the kinds of similar paths, and `merging_similar_kinds` makes the rows of a list of kinds.
- `new_http_request_kinds` tells alert rules which kinds of requests are new.
"""
