"""Describes how each programming language prints stack traces. Each language is one file in `builtin`.

- `language_interface` says what such a file contains, and `line_joining_rules` explains its patterns for the lines of a
  trace.
- `parsing_helpers` has the functions that several of these files share.
- `catalog` finds the files. With them, `stack_trace_state_machine` joins lines, `crash_patterns` assigns levels, and
  `root_cause_exception` reads exceptions.
"""
