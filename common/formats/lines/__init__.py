"""Line formats: what the lines of one program look like. docs/use/formats.md is the manual.

`builtin` has one file for each format that we ship, and says how to add one. Users write the same keys into
`[formats.NAME]`. `description` defines those keys, `matching` compiles and applies them, and `catalog` holds all
formats and derives the pre-filter from their marks. `facade.ingest.parsing` gives the results to records.
"""
