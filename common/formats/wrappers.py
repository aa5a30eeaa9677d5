"""Finds the message inside a line that wraps it: in JSON, behind the prefix of a container runtime, or in logfmt."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from common.formats.plain import logfmt_line

# The usual names of the member with the text, in the order of precedence.
TEXT_NAMES = (
    *("message", "msg", "_msg", "log", "MESSAGE", "Message", "MSG", "Msg", "@message", "RenderedMessage", "@m"),
    *("short_message", "textPayload", "text", "line", "event", "body", "Body", "@mt", "MessageTemplate"),
)
# The same for the time.
TIME_NAMES = (
    *("@timestamp", "timestamp", "time", "ts", "_time", "Timestamp", "TimeStamp", "TIMESTAMP", "Time", "TIME", "@t"),
    *("timereported", "__REALTIME_TIMESTAMP", "ISODATE", "timeMillis", "eventTime", "time_iso8601", "time_local"),
    *("instant", "datetime", "date", "DATE", "Date", "created", "asctime", "dt", "t", "T"),
)
LOGFMT_TIME_NAMES = tuple(name for name in TIME_NAMES if name != "created")  # there it is that of a file or an order
# Applications log what their visitors have sent under these names, so such a text is not read as a line of a log.
DATA_NAMES = frozenset(("text", "body", "@mt", "MessageTemplate"))
LAYERS = 4  # limit on the wrappers around a message, such as a shipper's, Docker's and the application's

_TIME = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{1,9})?(?:Z|[+-]\d\d:\d\d)"
_SYSLOG_TIME = r"[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d(?:\.\d+)?|\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-][\d:]+)"
# What is put before a line.
PREFIX = re.compile(
    r"(?:<(?P<priority>\d{1,3})>(?:1 \S+ (?P<host_>[\w.-]+) (?P<program_>[\w./-]+) \S+ \S+ - )?)?"  # on syslog's wire
    rf"(?:(?:{_SYSLOG_TIME}) (?:(?P<host>[\w.-]+) (?P<program>[\w./-]+)(?:\[\d+\])?"  # by syslog and journalctl
    r"|(?:heroku|app)\[(?P<process>[\w.-]+)\]): "  # by Heroku
    r"|(?P<container>[\w.-]+) +\| )?"  # by Docker Compose
    rf"(?:(?P<time>{_TIME}) (?:(?P<stream>stdout|stderr) [FP] )?"  # by CRI runtimes, or `logs --timestamps`
    r"|\d{4}[-/]\d\d[-/]\d\d \d\d:\d\d:\d\d(?:[.,]\d+)? )?",  # by simple loggers, such as Go's
    re.ASCII,
)
_SEVERITIES = 8  # the priority of syslog is its facility times this, plus its severity
_LEVELS = frozenset(("trace", "debug", "info", "notice", "warn", "warning", "error", "critical", "fatal"))
# A pattern, also for RE2, that finds at least the lines that `unwrapped` changes.
MAY_WRAP = (
    r"^" + re.sub(r"\?P<\w+>", "?:", PREFIX.pattern) + r"(?:\s*\{|std(?:out|err) |(?:[^\s=]+=.*)?(?:msg|message)=)"
)
_may_wrap = re.compile(MAY_WRAP, re.ASCII).match
_decode = json.JSONDecoder(strict=False).decode


def unwrapped(line: str) -> tuple[str, dict[str, Any]]:
    """The innermost message of a line, and the other members of its wrappers. Any other line is its own message."""
    if not _may_wrap(line):
        return line, {}
    text, others = line, dict[str, Any]()
    for _ in range(LAYERS):
        rest, prefix = split_prefix(text)
        if "stream" in prefix and rest.strip():
            text = rest
        elif members := _object_in(rest):
            name = text_name(members := hoisted(members))
            if not name or not members[name].strip():
                break
            text = members.pop(name).removesuffix("\n").removesuffix("\r")
            others = prefix | members | others
            if name in DATA_NAMES:
                break
        else:
            first, newline, trace = rest.partition("\n")
            if (pairs := logfmt_line(first)) and (name := logfmt_text_name(pairs)):
                text, others = pairs.pop(name) + newline + trace, prefix | pairs | others
            break
    return _encodable(text), others


def split_prefix(line: str) -> tuple[str, dict[str, str]]:
    """A line without its PREFIX, and the parts of that by name. A level, as in `ERROR | x`, is part of no prefix."""
    if line[:1] == "{" or not (match := PREFIX.match(line)) or not match.end():
        return line, {}
    parts = {name.rstrip("_"): part for name, part in match.groupdict().items() if part and part != "-"}
    if priority := parts.pop("priority", ""):
        parts["syslog.severity"] = str(int(priority) % _SEVERITIES)
    return (line[match.end() :], parts) if _LEVELS.isdisjoint(map(str.lower, parts.values())) else (line, {})


def text_name(members: Mapping[str, object]) -> str:
    """The name of the member that holds the text; "" if there is none."""
    for name in TEXT_NAMES:
        if isinstance(members.get(name), str):
            return name
    return ""


def logfmt_text_name(pairs: Mapping[str, object]) -> str:
    """The same for logfmt, where names like `line` and `event` have other meanings."""
    for name in ("msg", "message"):
        if isinstance(text := pairs.get(name), str) and text.strip():
            return name
    return ""


def hoisted(members: dict[str, Any]) -> dict[str, Any]:
    """The same object, changed so that its text and its fields are members like those of most loggers."""
    if isinstance(fields := members.get("fields"), dict) and members.keys().isdisjoint(fields):
        members |= members.pop("fields")  # as in Threefold's own messages, Filebeat and Rust's tracing
    if isinstance(codes := members.get("MESSAGE"), list):  # systemd's journal, if the text has control characters
        with suppress(TypeError, ValueError):
            members["MESSAGE"] = bytes(codes).decode(errors="replace")
    return members


def _encodable(text: str) -> str:
    """JSON may escape half of a surrogate pair, which no response or terminal can encode."""
    return text if text.isascii() else text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def _object_in(text: str) -> dict[str, Any] | None:
    if (text := text.strip()).startswith("{") and text.endswith("}"):
        with suppress(ValueError, RecursionError):
            members: dict[str, Any] = _decode(text)
            return members
    return None
