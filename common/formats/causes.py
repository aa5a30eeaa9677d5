"""Finds the root cause in a stack trace: the error from which the others followed. Pure."""

from collections.abc import Mapping

from common.formats.colours import without_colours
from common.formats.wrappers import unwrapped
from common.regex import lazy_regex

CAUSE_CHARACTERS = 300
STACK_FIELDS = (  # where structured loggers put a stack trace
    "exception.stacktrace",
    "error.stack_trace",
    "error.stack",
    "err.stack",
    "stack_trace",
    "stacktrace",
    "stack",
    "traceback",
    "exc_info",
    "exception",
    "Exception",
    "@x",
)

# Python prints the cause first, and each error below its frames. In a group of errors, "| " precedes each line.
_PYTHON = lazy_regex(
    r'(?m)^(?P<margin>(?: ++\| )?)  File "[^\n]*+\n(?:(?P=margin) [^\n]*+\n)*+(?P=margin)(?!ExceptionGroup)(\w[^\n]*+)'
)
# Java, Node.js and .NET print the cause last. An indented "Caused by" belongs to a suppressed error.
_CHAINED = lazy_regex(r"(?m)(?:^Caused by: |^[ \t]*+\[cause\]: |---> )(.+?)(?= ---> |$)")
_THROWN = lazy_regex(r"(?m)^([^\n]++)\n[ \t]++at \S")  # the line above the first frame
_PANIC = lazy_regex(r"(?m)^((?:panic|fatal error): [^\n]++)")  # of Go


def cause_of(text: str, fields: Mapping[str, object]) -> str:
    """The root cause in the text of a message, or else in one of its fields; "" if it has no stack trace."""
    for trace in (unwrapped(text)[0], *map(fields.get, STACK_FIELDS)):
        if isinstance(trace, str) and (cause := _cause_in(without_colours(trace))):
            return cause.strip()[:CAUSE_CHARACTERS]
    return ""


def _cause_in(trace: str) -> str:
    if "\n" not in trace:
        return ""
    if raised := _PYTHON.search(trace):
        return raised[2]
    if causes := _CHAINED.findall(trace):
        return str(causes[-1])
    first = _THROWN.search(trace) or _PANIC.search(trace)
    return first[1] if first else ""
