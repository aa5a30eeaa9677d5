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
# Validators such as Zod print a list of problems as JSON, each with the path of a field and a message.
_JSON_PATH = lazy_regex(r'"path": \[([^\]]*+)\]')
_JSON_MESSAGE = lazy_regex(r'"message": "((?:[^"\\]|\\.)*+)"')
_WORD = lazy_regex(r"\w+")


def in_exception(type_name: str, message: str, trace: str) -> str:
    """Return the cause below the line of an exception in a trace, or "" unless its `message` is a heading."""
    if not _HEADING.search(message):
        return ""
    headings = f"{type_name}: {message}", f"[{type_name}]: {message}"  # Node.js may print `Error [ZodError]: [`.
    for heading, ending in itertools.product(headings, ("\n", " \n", "\r\n", " \r\n")):
        if below := trace.partition(heading.rstrip() + ending)[2]:
            return (_first_problem_in(below) if message == "[" else "") or _cause_in(below)
    return ""


def in_text(text: str) -> str:
    """Return the indented cause below a first line such as `sync failed:`, which a pattern leaves out; or ""."""
    heading, _, below = text.partition("\n")
    if not (below.startswith((" ", "\t")) and heading.rstrip().endswith(":") and _TROUBLE.search(heading)):
        return ""
    return _cause_in(below)


def _first_problem_in(json_list: str) -> str:
    """Return the first problem in a validator's list, such as `address.zip Required`, or ""."""
    path = _JSON_PATH.search(json_list, 0, READ_CHARACTERS)
    message = _JSON_MESSAGE.search(json_list, 0, READ_CHARACTERS)
    field = ".".join(name for name in _WORD.findall(path[1]) if not name.isdigit()) if path else ""
    return f"{field} {message[1] if message else ''}".strip()


def _cause_in(text: str) -> str:
    """Return, as one line, the last paragraph before the frames or the end of a text."""
    below = text[:READ_CHARACTERS].split("\n")
    lines = [line.strip() for line in itertools.takewhile(lambda line: not _END.match(line), below)]
    lines = [line for line in lines if not _NO_CAUSE.match(line)]
    paragraphs = [list(group) for has_text, group in itertools.groupby(lines, key=bool) if has_text]
    return " ".join(_INPUT.sub("", line) for line in paragraphs[-1][:CAUSE_LINES]) if paragraphs else ""
