"""Error tracking, as far as several processes share it: what is done with the kinds of errors.

The kind of a single record is a value of the query language, `@record(kind)`, and is computed below this package, in
`common.query.error_tracking`.

- `error_line_definition` says which lines are errors, and `logged_copies` pairs an SDK's event with its logged copy.
- `messages_of_one_failure` pairs them one to one by their `failure_clues`, for the marks that have a limit.
- `two_names_of_a_host` finds the collector's name for the host that an SDK names, for all limited marks.
- `merging_similar_kinds` and `merging_url_paths` make the rows of a list of kinds.
- `marks` holds people's decisions to ignore or resolve a kind.
- `known_kinds` and `new_http_request_kinds` tell alert rules which kinds are new.
- `headline_from_line`, `extract_error_headline` and `failure_details` describe an error for people.
"""
