"""Recognises a crash report of a runtime that has passed through a logger, and so carries that logger's level.

After `slog.SetDefault`, Go's HTTP server reports a panic at INFO. The same happens to any runtime whose stderr is
redirected to a logger, or is logged by a parent process.

Only wordings that a runtime prints itself are listed. A bare stack trace is not among them, because an application that
logs an exception has chosen its level. Unlike `crash_patterns`, this applies at ingestion, so a change affects only new
lines.
"""

import re

from common.formats import sidekiq_failures
from common.text.lazy_regex import lazy_regex

HEADER_CHARACTERS = 200  # A logger's time, level and name take at most this many characters before the report.
REPORT_CHARACTERS = 2_000  # Only this much of a text is searched.

# An application that has recovered from a panic prints its stack with `debug.Stack`.
_GOROUTINE = r".*+\n(?:.++\n){0,8}+\n(?:goroutine \d++ .*+\n(?!runtime/debug\.Stack)|runtime stack:)"

# Each report is listed under its *marker*, a literal substring that is used to search whole batches at once.
_REPORTS = {
    # Go
    ": panic serving ": r"http2?: panic serving \S+: ",
    "panic: ": f"panic: {_GOROUTINE}",
    "fatal error: ": f"fatal error: {_GOROUTINE}",
    # Java, and Python's threads
    "Exception in thread ": (
        r'Exception in thread (?:"[^"\n]*+" (?:\w++\.)++[A-Z]|Thread-\d++(?: \(\S+\))?:(?!.)|.*:\nTraceback )'
    ),
    "by the Java Runtime": r"(?:#\n)?# A fatal error has been detected by the Java Runtime",
    "Fatal Python error: ": "Fatal Python error: ",
    # .NET
    "Unhandled exception. ": r"Unhandled exception\. (?:\w++\.)*+\w*Exception\b",
    # Rust
    " panicked at ": r"thread '[^'\n]*+' (?:\(\d++\) )?panicked at ",
    " has overflowed its stack": r"thread '[^'\n]*+' (?:\(\d++\) )?has overflowed its stack",
    # Node
    "JavaScript heap out of": r"FATAL ERROR: .{0,80}JavaScript heap out of memory",
    # PHP, also as PHP-FPM repeats it
    "PHP Fatal error: ": '"?(?:NOTICE: )?(?:PHP message: )?PHP Fatal error: ',
    # Ruby
    "(report_on_exception ": r"#<Thread:0x.{0,300}> terminated with exception \(report_on_exception ",
    ": [BUG] ": r"\S+\.rb:\d++: \[BUG\] ",
    # C++
    "terminate called ": "terminate called (?:after throwing|without an active)",
}
# Sidekiq reports a failed job below the level `error` too. It has a module of its own, which also reads the exception.
MARKERS = (*_REPORTS, sidekiq_failures.MARKER)

# A header ends with punctuation, a time or a level. A sentence that only mentions a report does not.
_HEADER_END = r"(?:[]:|>-]|:\d\d[\d.,Z]*+|\b(?i:trace|debug|info|notice|warn|warning|dbg|inf|wrn)) ++|\t"
_HEADER = rf'[^"\n]{{0,{HEADER_CHARACTERS}}}?(?:{_HEADER_END})'
_REPORT = lazy_regex(rf"(?:{_HEADER})??(?:{'|'.join(_REPORTS.values())})", re.ASCII)


def has_marker(text: str) -> bool:
    """Check quickly whether a text may contain a crash report, by looking for phrases such as "panic: ".

    False is certain. True only means that the text is worth the slower test in `is_report`.
    """
    for marker in MARKERS:  # noqa: SIM110 (a generator takes twice as long)
        if marker in text:
            return True
    return False


def is_report(text: str) -> bool:
    """True if a logged text is a runtime's report of a crash, with at most a logger's header before it."""
    return bool(_REPORT.match(text, 0, REPORT_CHARACTERS))
