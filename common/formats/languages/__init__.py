"""The stack traces of programming languages. Each language is one file in `builtin`. Pure.

- `description` says what such a file contains, and `joining` explains its patterns for the lines of a trace.
- `reading` has the functions that several of these files share.
- `catalog` finds the files. With them, `blocks` joins lines, `crashes` gives levels, and `causes` reads exceptions.
"""
