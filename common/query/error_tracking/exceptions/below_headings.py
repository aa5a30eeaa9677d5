"""Finds the cause of an error whose first line is only a heading, such as `1 validation error for Order`."""

import itertools

from common.query.error_tracking.exceptions.stable_message_parts import TROUBLE
from common.text.lazy_regex import lazy_regex

READ_CHARACTERS = 900  # An event keeps little more of a message, and its logged copy must agree.
CAUSE_LINES = 8

_HEADING = lazy_regex(r"(?:^|:|^\[|^\d+ (?:\w+ )?errors? (?:for \S+|occurred))\s*$")
_TROUBLE = lazy_regex(f"(?i){TROUBLE}|cannot|could not|unable")
_END = lazy_regex(
    r"\s*(?:at \S|File \"|Traceback \(|Caused by|Which led to|During handling|The above exception|For further info"
    r"|goroutine \d|\S+\.go:\d|\S+\(\.\.\.\)$)"
)
# Further headings, and excerpts of source code with their place
_NO_CAUSE = lazy_regex(r".*(?::|invocation in)$|\W*\d+(?: |$)|\S+:\d+:\d+$")
_INPUT = lazy_regex(r",? '?input(?:_value=|': ).*")  # Validators repeat what they have rejected.


def in_exception(type_name: str, message: str, trace: str) -> str:
    """Return the cause below the line of an exception in a trace, or "" unless its `message` is a heading."""
    if not _HEADING.search(message):
        return ""
    for ending in ("\n", " \n", "\r\n", " \r\n"):
        if below := trace.partition(f"{type_name}: {message}".rstrip() + ending)[2]:
            return _cause_in(below)
    return ""


def in_text(text: str) -> str:
    """Return the indented cause below a first line such as `sync failed:`, which a pattern leaves out; or ""."""
    heading, _, below = text.partition("\n")
    if not (below.startswith((" ", "\t")) and heading.rstrip().endswith(":") and _TROUBLE.search(heading)):
        return ""
    return _cause_in(below)


def _cause_in(text: str) -> str:
    """Return, as one line, the last paragraph before the frames or the end of a text."""
    below = text[:READ_CHARACTERS].split("\n")
    lines = [line.strip() for line in itertools.takewhile(lambda line: not _END.match(line), below)]
    lines = [line for line in lines if not _NO_CAUSE.match(line)]
    paragraphs = [list(group) for has_text, group in itertools.groupby(lines, key=bool) if has_text]
    return " ".join(_INPUT.sub("", line) for line in paragraphs[-1][:CAUSE_LINES]) if paragraphs else ""
