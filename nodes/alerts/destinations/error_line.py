"""Finds the words of a message that say what went wrong, for the one line that a phone shows. Pure."""

import re

from common.formats.causes import cause_of
from common.formats.colours import without_colours
from common.formats.lines.builtin.logfmt import logfmt_line
from common.formats.prefixes import split_prefix
from common.formats.timestamps import without_timestamp
from common.formats.wrappers import unwrapped
from common.protocol.content import Message
from common.query.masking import ERROR_FIELDS
from common.query.text import fields_of

PREAMBLE_CHARACTERS = 24  # a longer one is left out; a shorter one is hardly more than the level
LEAD_CHARACTERS = 50  # The text before a cause is cut to this length, so that the cause is seen too.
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


def error_line(message: Message) -> str:
    """The first line of a message without its wrappers and its time, and its root cause or its error field."""
    text, members = unwrapped(without_colours(message.msg))
    first = without_colours(text).lstrip().partition("\n")[0]
    record = fields_of(first) or logfmt_line(first) or {}  # JSON or logfmt without a text
    fields = record | members | fields_of(message.fields)
    line = _without_preamble(first[:READ_CHARACTERS])
    cause = cause_of(message.msg, fields) or _error_field(fields)
    if cause and (record or not line or line.startswith("Traceback")):
        return cause
    if cause in first:  # also if there is no cause
        return line
    if len(line) > LEAD_CHARACTERS:
        line = line[:LEAD_CHARACTERS].rstrip() + "…"
    return f"{line.rstrip(':')}: {cause}"


def _without_preamble(line: str) -> str:
    if line.startswith("<"):  # without the priority of syslog, what looks like a host and a program may be prose
        line = split_prefix(line)[0]
    line = without_timestamp(line).strip()
    preamble = _PREAMBLE.match(line)
    if not preamble or preamble.end() <= PREAMBLE_CHARACTERS:
        return line
    text = line[preamble.end() :]
    return text if any(map(str.isalpha, text)) else line  # else the words were among what looks like a preamble


def _error_field(fields: dict[str, object]) -> str:
    for error in map(fields.get, ERROR_FIELDS):
        text = error.get("message") if isinstance(error, dict) else error
        if isinstance(text, str) and text.strip() not in _NO_ERRORS:
            return without_colours(text).strip().partition("\n")[0]
    return ""
