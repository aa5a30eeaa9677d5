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
    r'(?m)^(?P<margin>(?: ++\| )?)  File "[^\n]*+\n(?:(?P=margin) [^\n]*+\n)*+'
    r"(?:(?P=margin)(?!ExceptionGroup)(?P<error>\w[^\n]*+))?"  # optional, so that a truncated trace is read only once
)
# Java, Node.js, pino and .NET print the cause last. An indented "Caused by" belongs to a suppressed error.
_CHAINED = lazy_regex(r"(?m)(?:^[Cc]aused by: |^[ \t]*+\[cause\]: |---> )(.+?)(?= ---> |$)")
_FRAME = lazy_regex(r"\n[ \t]++at \S")
_ERROR_LINE = lazy_regex(r"(?m)^[ \t]*+([\w.$]{0,200}(?:Exception|Error)\b[^\n]*+)")
_PANIC = lazy_regex(r"(?m)^((?:panic|fatal error): [^\n]++)|http: panic serving \S++ ([^\n]++)")  # of Go


def cause_of(text: str, fields: Mapping[str, object]) -> str:
    """The root cause in the text of a message, or else in one of its fields; "" if it has no stack trace."""
    traces = (trace for trace in map(fields.get, STACK_FIELDS) if isinstance(trace, str))
    return cause_in_text(text) or next(filter(None, map(cause_in_trace, traces)), "")


def cause_in_text(text: str) -> str:
    """The root cause in the text of a message, which may have a wrapper."""
    return cause_in_trace(unwrapped(text)[0])


def cause_in_trace(trace: str) -> str:
    return _cause_in(without_colours(trace)).strip()[:CAUSE_CHARACTERS] if "\n" in trace else ""


def _cause_in(trace: str) -> str:
    """The line with the root cause, by the conventions of Python, then of Java and its like, then of Go; or ""."""
    for frames in _PYTHON.finditer(trace):
        if frames["error"]:
            return frames["error"]
    causes = _CHAINED.findall(trace)
    if causes:
        return str(causes[-1])
    first_frame = _FRAME.search(trace)
    if first_frame:
        # The message of an error may have several lines, so the line above the first frame is only the second choice.
        head = trace[: first_frame.start()]
        errors = _ERROR_LINE.findall(head)
        if errors:
            return str(errors[-1])
        return head.rpartition("\n")[2]
    panic = _PANIC.search(trace)
    if not panic:
        return ""
    of_program, of_http_handler = panic.groups()
    return of_program or of_http_handler
