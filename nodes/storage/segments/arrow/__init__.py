"""Messages in memory as Arrow columns. Importing any of these modules imports pyarrow.

A segment file has a column for each frequent field. All other fields share the column `overflow`, and are handled in
*long form*: parallel arrays with one element for each field of each message (`json_field_conversion`).
`segment_file_batch` presents rows of a file to a scan, and decodes each column only when it is asked for. `log_levels`
derives the levels of whole columns. `sorting_and_splitting` and `merging` serve the writing of files.
"""
