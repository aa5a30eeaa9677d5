"""Extracts the words of a log message that say what went wrong, for the one line of an alert that a phone shows."""

import re
from collections.abc import Callable

from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import split_prefix
from common.formats.lines.builtin.logfmt import logfmt_line
from common.formats.stack_trace_state_machine import starts_trace
from common.formats.timestamps import without_timestamp
from common.formats.unwrap_inner_message import unwrapped
from common.protocol.log_message import Message, fields_of
from common.query.error_tracking.root_cause_exception import ERROR_FIELDS, root_cause

PREAMBLE_CHARACTERS = 24  # A longer prefix before the text is left out. A shorter one is hardly more than the level.
LEAD_CHARACTERS = 50  # The text before a cause is cut to this length, so that the cause is seen too.
LINE_CHARACTERS = 97  # A longer cause is cut, so that its frame fits into a headline.
READ_CHARACTERS = 1_000  # At most this much of the first line is read.

# What loggers write between the time and the text
_PREAMBLE = re.compile(
    r"(?:(?:\[ *+[^\] ]*+(?: [^\] ]++){0,2}\]+:?"  # a thread, a module or a client
    r"|[\d.:#*|-]+"  # a process id, an address, or a separator
    r"|(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|SEVERE|FATAL|CRITICAL):?"
    r"|[^\s.]++\.\S++(?= +[-:] )"  # the name of a logger
    r"|\S+:\d+\]"  # the source line of klog
    r")\s+)*"
)
_NO_ERRORS = ("", "null", "nil", "<nil>", "None", "-")


def error_line(message: Message, reword: Callable[[str], str] = str) -> str:
    """Summarise the error of a message in one line.

    For a stack trace, that is the root cause and its frame, as in "KeyError: 'total' at cart.py:pay". Otherwise it is
    the first line without its timestamp, and without a wrapper such as JSON around it. The cause or the `error` field
    is appended if the line lacks it, as in "cannot pay: connection refused". `reword` may shorten the first line.
    """
    root = root_cause(message.msg, fields_of(message.fields))
    if root and root.type and root.frame:
        room = max(LINE_CHARACTERS - len(f" at {root.frame}"), LEAD_CHARACTERS)
        return root._replace(line=_shortened(root.line, room)).summary

    # Without a trace, take the first line inside any wrappers, and look for a cause in all available fields.
    text, members = unwrapped(without_colours(message.msg))
    first = without_colours(text).lstrip().partition("\n")[0]
    record = fields_of(first) or logfmt_line(first) or {}  # not empty if the line is itself only JSON or logfmt
    fields = record | members | fields_of(message.fields)
    line = _without_preamble(reword(first[:READ_CHARACTERS]))
    cause = (root and root.line) or _error_field(fields)
    if not cause:
        return line

    is_line_unreadable = bool(record) or not line or line.startswith("Traceback")
    if is_line_unreadable:
        return cause
    if cause in first:
        return line
    return f"{_shortened(line, LEAD_CHARACTERS).rstrip(':')}: {cause}"


def without_trace(message: Message, reword: Callable[[str], str] = str) -> str:
    """Return the text of a message, with a stack trace reduced to its root cause, its frame and its first line.

    `reword` may shorten that first line.
    """
    text = without_colours(message.msg)
    root = root_cause(message.msg, fields_of(message.fields))
    if not (root and root.frame):
        return text
    first = without_colours(unwrapped(text)[0]).strip().partition("\n")[0]

    # A trace without an exception's name, as a logger may add to an ordinary error, says less than the first line.
    if not root.type:
        return f"{reword(first)} ({root.summary})"

    # Otherwise the exception leads. The first line is added unless it only opens the trace, as "Traceback" does.
    return root.summary if starts_trace(first) else f"{root.summary} ({reword(first)})"


def _shortened(text: str, characters: int) -> str:
    return text[:characters].rstrip() + "…" if len(text) > characters else text


def _without_preamble(line: str) -> str:
    """Strip a line's syslog header and timestamp, and a long prefix of level, thread and logger name."""
    if line.startswith("<"):  # without the priority of syslog, what looks like a host and a program may be prose
        line = split_prefix(line)[0]
    line = without_timestamp(line).strip()
    preamble = _PREAMBLE.match(line)
    if not preamble or preamble.end() <= PREAMBLE_CHARACTERS:
        return line
    text = line[preamble.end() :]
    return text if any(map(str.isalpha, text)) else line  # else the words were among what looks like a preamble


def _error_field(fields: dict[str, object]) -> str:
    """Return the first line of the first of ERROR_FIELDS that holds an error, or "" if none does."""
    for error in map(fields.get, ERROR_FIELDS):
        text = error.get("message") if isinstance(error, dict) else error
        if isinstance(text, str) and text.strip() not in _NO_ERRORS:
            return without_colours(text).strip().partition("\n")[0]
    return ""
