"""Parsers from the bytes of a body to records. `table` lists the formats, and is the place to start.

Each protocol has a module: `native` for our own API, `loki`, `otlp` and `elastic`. `auto` detects what any other body
is. For a log file, `logfile` cuts the lines into entries, with `delimited` for CSV. `streams` does that for lines that
come one by one: from `containers`, the `journal`, or a file that a shipper has `tailed`. `inference` then finds the
text and the time of each. `chunks` applies all this to the pieces of growing files that the collector sends.

Parsers are generators, so that a large body takes bounded memory. They do not look inside the text of a record:
`facade.ingest.parsing.lines` does that for all formats alike.
"""
