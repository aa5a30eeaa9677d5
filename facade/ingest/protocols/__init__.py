"""Decoders that turn the bytes of a request body into records. Start with `body_formats`.

`native` decodes our own API, and each adapter of the facade has its own decoder. `autodetect` detects what any other
body is. `logfile` groups the lines of a log file into entries, with `csv_and_tsv` for CSV. `multiline_joiner` does that
for lines that arrive one by one: from `container_log_joining`, the `systemd_journal_multiline`, or a shipper
(`shipper_multiline`). `json_text_and_time_inference` then finds the text and the time of each entry. `collector_chunks`
applies all this to the pieces of growing files that the collector sends.

Decoders are generators, so that a large body takes bounded memory. They do not look inside the text of a record:
`facade.ingest.parsing.record_text_parser` does that for all protocols alike.
"""
