"""How runtimes and shells begin the report of a crash, which has no level of its own.

These expressions decide both that such a report is a record of its own, and its level. Scans use them too, so they
must be valid for RE2. A change needs a new version in `common.query.level_versions`.
"""

_SIGNAL = "(?:Killed|Aborted|Segmentation fault|Bus error|Illegal instruction|Floating point exception)"
KILLED = rf"\S+: line \d+: +\d+ {_SIGNAL}|Killed$|{_SIGNAL} +\(core dumped\)"  # by bash, or by dash
FATAL_CRASH = (
    r"thread '.*' (?:\(\d+\) )?(?:panicked at|has overflowed)|terminate called |Segmentation fault|SIG[A-Z]{3,4}: "
    rf"|Fatal Python error|{KILLED}"
)

# Node.js begins with the place at which the error was thrown.
NODE_PLACE = r"(?:(?:/|[A-Z]:\\|file:).*\.[cm]?[jt]s|node:[\w/]+|\[(?:eval|stdin)\]):\d+(?:\n|$)"
PYTHON_SYNTAX_ERROR = r'  File ".*", line \d+(?:\n|$)'  # in the main script, which has no traceback yet
UNCAUGHT_ERROR = (
    r"Exception in thread |Unhandled [Ee]xception|Uncaught |\*\* \(\w|[^\s:]+:\d+:in .*\([A-Z][\w:]*\)(?:\n|$)"
    rf"|{NODE_PLACE}|{PYTHON_SYNTAX_ERROR}"
)

# Python prints this for caught and uncaught exceptions alike. The library rich draws a box around it.
TRACEBACK = r"(?:  \+ Exception Group |[╭┌]─+ )?Traceback \(most recent call last\)"
