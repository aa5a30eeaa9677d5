"""Makes records of the lines and objects of a log, whichever protocol has brought them.

`protocols` knows the request that carried a log, this package makes records of its lines and objects, and
`common.formats` knows only text.

The first step finds the records. `logfile` groups the lines of a log file into entries, with `csv_and_tsv` for CSV.
`multiline_joiner` does that for lines that arrive one by one: from `container_log_joining`, from
`systemd_journal_multiline`, or from a shipper (`shipper_multiline`). `json_text_and_time_inference` then finds the text
and the time of each entry.

The second step extracts fields, the level and the time from the text of each record. Start with `record_text_parser`.
"""
