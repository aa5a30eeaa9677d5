r"""Finds the message inside a line that wraps it: in JSON, behind the prefix of a container runtime, or in logfmt.

For example, the message of `{"log": "level=warn msg=\"disk full\""}` is "disk full". That line has two *layers*: JSON,
and logfmt inside it. The function `layers` is the parser. Ingestion takes fields and times from its result, and
`unwrapped` takes the message. Scans work on whole columns, so the end of this module also describes the usual wrappers
as RE2 expressions.
"""

import enum
import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from msgspec import Struct

from common.formats.ansi_colours import ESCAPE, without_colours
from common.formats.journalctl_output import ENTRY_MARKERS, decoded_field
from common.formats.line_prefixes import NO_HOSTS, PREFIX, WITHOUT_COLON, Hosts, split_prefix
from common.formats.lines.builtin.logfmt import logfmt_line
from common.text.bytes_to_text import AS_WINDOWS_1252
from common.text.lazy_regex import lazy_regex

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
# These may as well date an invoice or an account, so they count only in a record that has no other time.
BUSINESS_TIME_NAMES = frozenset(("date", "DATE", "Date", "created"))
LOGFMT_TIME_NAMES = tuple(name for name in TIME_NAMES if name != "created")  # there it is that of a file or an order
# Applications log what their visitors have sent under these names, so such a text is not read as a line of a log.
DATA_NAMES = frozenset(("text", "body", "@mt", "MessageTemplate"))
HOISTED_NAMES = ("fields", "MESSAGE", *ENTRY_MARKERS)  # `hoisted` changes only an object with one of these
LAYERS = 4  # limit on the wrappers around a message, such as a shipper's, Docker's and the application's

# A pattern, also for RE2, that finds at least the lines that `unwrapped` changes.
_ANY_PREFIX = re.sub(r"\?P<\w+>", "?:", f"(?:{PREFIX.pattern}|{WITHOUT_COLON.pattern})")
MAY_WRAP = "^" + _ANY_PREFIX + r"(?:\s*\{|std(?:out|err) |(?:[^\s=]+=.*)?(?:msg|message)=)"
WRAPPER_MARKERS = (b"{", b"stdout ", b"stderr ", b"msg=", b"message=")  # each line that MAY_WRAP finds has one of these
_MAY_WRAP = lazy_regex(MAY_WRAP, re.ASCII)
_decode = json.JSONDecoder(strict=False).decode


class Syntax(enum.Enum):
    """How a layer of a line is written."""

    CRI = enum.auto()  # the prefix of a container runtime, before any other line
    JSON = enum.auto()
    LOGFMT = enum.auto()  # only its first line; a stack trace may follow
    PLAIN = enum.auto()  # it wraps nothing


class Layer(Struct, gc=False):
    """One wrapper of a line, or the plain text at its core.

    Attributes:
        prefix: the parts of its PREFIX, by name.
        source: the text that follows the prefix.
        members: what the source holds besides its message.
        message: the text inside; "" if there is none.
    """

    syntax: Syntax
    prefix: dict[str, str]
    source: str
    members: dict[str, Any]
    message: str


CRI, JSON, LOGFMT, PLAIN = Syntax


def layers(
    line: str, decode_json: Callable[[str], object], hosts: Hosts = NO_HOSTS, *, skips_colours: bool = False
) -> list[Layer]:
    """Take a line apart, and return its layers from the outside in: at least one, and at most LAYERS.

    Args:
        line: the line, perhaps followed by a stack trace.
        decode_json: returns a dict if a text is a JSON object.
        hosts: the known machines, which are recognised even in a syslog prefix without a colon.
        skips_colours: remove colour codes before a layer is parsed. The message of a JSON layer still has them,
            because it may be stored in place of the line.
    """
    result = []
    for _ in range(LAYERS):  # each round reads one layer, and leaves the text inside it in `line`
        if skips_colours and ESCAPE in line and not line.lstrip().startswith("{"):
            line = without_colours(line)
        source, prefix = split_prefix(line, hosts)

        if "stream" in prefix and source.strip():  # only a container runtime writes stdout or stderr into its prefix
            result.append(Layer(CRI, prefix, source, {}, source))
            line = source
            continue

        # In a JSON object, the member with the message is taken out, and is read as the next layer.
        members = decode_json(source) if "{" in source else None
        if isinstance(members, dict):
            name = text_name(hoisted(members))
            line = ""
            if name and members[name].strip():
                line = members.pop(name).removesuffix("\n").removesuffix("\r")
            result.append(Layer(JSON, prefix, source, members, line))
            # A member such as `body` holds a visitor's data, which must not be parsed as a log line.
            if not line or name in DATA_NAMES:
                break
            continue

        # Logfmt and plain text are always the last layer.
        pairs = logfmt_line(source.partition("\n")[0]) if "=" in source else None
        if pairs:
            result.append(Layer(LOGFMT, prefix, source, pairs, pop_logfmt_text(pairs)))
        else:
            result.append(Layer(PLAIN, prefix, source, {}, ""))
        break
    return result


def unwrapped(line: str) -> tuple[str, dict[str, Any]]:
    """Return the innermost message of a line, and the other members of the JSON or logfmt around it.

    `{"msg": "disk full", "user": "ann"}` gives "disk full" and {"user": "ann"}. A plain line is its own message.
    """
    if not _MAY_WRAP.match(line):
        return line, {}
    others: dict[str, Any] = {}
    for layer in layers(line, _object_in):
        if not layer.message:
            break
        line = layer.message

        # Logfmt takes only the first line, so keep any stack trace below it.
        if layer.syntax is LOGFMT:
            _, newline, trace = layer.source.partition("\n")
            line += newline + trace

        # A container runtime's prefix (CRI) adds no fields. If two layers have the same name, the outer one wins.
        if layer.syntax is not CRI:
            others = layer.prefix | layer.members | others
    return as_unicode(line), others  # JSON may escape half of a surrogate pair


def text_name(members: Mapping[str, object]) -> str:
    """The name of the member that holds the text; "" if there is none."""
    for name in TEXT_NAMES:
        if isinstance(members.get(name), str):
            return name
    return ""


def pop_logfmt_text(pairs: dict[str, Any]) -> str:
    """Remove and return the text of logfmt, or "". There, names like `line` and `event` have other meanings."""
    for name in ("msg", "message"):
        if isinstance(text := pairs.get(name), str) and text.strip():
            del pairs[name]
            return text
    return ""


def hoisted(members: dict[str, Any]) -> dict[str, Any]:
    """Move the members of a nested object `fields` to the top, and decode the journal's lists of bytes.

    The object is changed in place and returned. Its text and its fields are then where most loggers have them.
    """
    if isinstance(fields := members.get("fields"), dict) and members.keys().isdisjoint(fields):
        members |= members.pop("fields")  # as in Threefold's own messages, Filebeat and Rust's tracing

    # ENTRY_MARKERS are names that only systemd's journal has. It writes a text that is not printable as a list of
    # bytes.
    if not members.keys().isdisjoint(ENTRY_MARKERS):
        for name, value in members.items():
            if type(value) is list and name.isupper():  # A shipper has added any name in lower case.
                members[name] = decoded_field(value)
    elif isinstance(codes := members.get("MESSAGE"), list):  # A shipper may have dropped the ENTRY_MARKERS.
        with suppress(TypeError, ValueError):
            members["MESSAGE"] = bytes(codes).decode(errors=AS_WINDOWS_1252)
    return members


def as_unicode(text: str) -> str:
    """The text with a replacement character for each lone surrogate, which UTF-8 cannot encode."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
    return text


def _object_in(text: str) -> dict[str, Any] | None:
    """Decode a text that is a JSON object. Return None for any other text, also for invalid JSON."""
    if (text := text.strip()).startswith("{") and text.endswith("}"):
        with suppress(ValueError, RecursionError):
            members: dict[str, Any] = _decode(text)
            return members
    return None


# Expressions for whole columns

_STRING = r'"(?:[^"\\\n]|\\["\\/nrt])*"'
_TEXT = r'[!#-\[\]-~][^"\\\r\n]*'  # not blank, and without escapes
_MEMBER = rf'"[^"\\]*": ?(?:{_STRING}|-?(?:0|[1-9]\d{{0,19}})(?:\.\d+)?|true|false|null)'
_TEXT_MEMBER = f'"(?:{"|".join(TEXT_NAMES)})":'
_PAIR = rf"[A-Za-z_@][\w.@/-]{{0,40}}=(?:{_STRING}|[!#-&(-Z^-z][!#-~]*|)"


class PlainWrapper(NamedTuple):
    """RE2 expressions: `text` finds the message in a line that matches `line`, but not `unless`."""

    line: str
    unless: str
    text: str


# The plainest JSON and logfmt. For these lines, the expressions give the same message as `unwrapped`, at least
# twice as fast.
PLAIN_WRAPPERS = (
    PlainWrapper(
        rf"^\{{{_MEMBER}(?:, ?{_MEMBER})*\}}$",
        f"(?s){_TEXT_MEMBER}.*{_TEXT_MEMBER}",
        rf'[{{,] ?{_TEXT_MEMBER} ?"(?P<text>{_TEXT})(?:\\n)?"',
    ),
    PlainWrapper(
        f'^(?:{_PAIR} +)*msg="{_TEXT}"(?: +{_PAIR})*$', 'msg=.*msg=|^msg="[^"]*"$', f'msg="(?P<text>{_TEXT})"'
    ),
)

# Patterns are computed from the normalised texts in an index: texts in lower case, with 0 for each number. `layers`
# cannot read those, because their times and escapes are no longer valid. Saved `@pattern=` queries depend on these
# expressions.
NORMALISED_CRI_PREFIX = r"^0-0-0t[0:.+z-]+ std(?:out|err) [fp] "
NORMALISED_BEFORE_MESSAGE = (  # each ends before the quoted message
    r'\s*\{(?:\s*|.*?,\s*)"log"\s*:\s*',  # Docker's, which may have one of the others inside
    r'\s*\{(?:\s*|.*?,\s*)"(?:[@_]?message|_?msg|renderedmessage|@mt?)"\s*:\s*',
    r'\s*\{(?:\s*|.*?,\s*)"(?:event|body|text)"\s*:\s*',
    r'(?:[\w.-]+=(?:"(?:[^"\\]|\\.)*"|[^\s"]*) +)*(?:msg|message)=',
)
