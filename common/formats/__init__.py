"""Parses raw log lines: their timestamps, fields, wrappers and stack traces.

`facade.ingest.protocols` knows the request that carried a log, `facade.ingest.parsing` makes records of its lines and
objects, and this package knows only text. So ingestion and queries can both use it, and agree on what a line means.

`bytes_to_lines` turns bytes into lines. `line_joiner` joins the lines of a stack trace into one *entry*.
`unwrap_inner_message` then takes an entry apart, with `line_prefixes` for what syslog or Docker has put before it, and
`lines` for the formats of programs. `timestamps` finds its time. Where a text is ambiguous, the parsers leave it as
text. Those rules are in docs/reference/parsing.md.

Words used in these files:

- A *member* is a name with its value in a JSON object. A *pair* is the same in a text: `name=value`.
- A *prefix* is what a tool writes before a program's line, such as `Nov 24 08:00:00 web-1 sshd[7]: `.
- A *layer* is one level of wrapping. A line of logfmt inside Docker's JSON has two layers.
- A line is *dated* if it starts with a timestamp.
"""
