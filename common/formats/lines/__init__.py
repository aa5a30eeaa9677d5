"""Line formats, which describe the log lines of one program, such as nginx, so that their fields can be extracted.

docs/use/formats.md is the manual. `builtin` has one file for each format that we ship, and says how to add one. Users
write the same keys into `[formats.NAME]`. `format_schema` defines those keys, and `compile_and_parse` compiles and
applies them. `catalog` holds all formats, and picks the right one for a line. `facade.ingest.parsing` adds the results
to records.
"""
