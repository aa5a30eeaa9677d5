"""Parses the access logs of web servers, such as nginx, Apache and Envoy, into fields like `path` and `status`.

Queries also use it to recognise such lines, because a word like "error" in a visitor's URL must not set the level.
"""

import re
from contextlib import suppress
from functools import lru_cache
from typing import Any

from common.formats.key_value_pairs import LINE_CHARACTERS, QUOTED, pairs_among_words
from common.formats.lines.format_schema import BuiltinDescription, FormatExample
from common.text import times
from common.text.lazy_regex import lazy_regex

MARKER = '] "'  # stands between the time and the request
CACHED_CHARACTERS = 256  # limit on the further columns of a line whose pairs are cached
_EMPTY_USER = '"" ['  # as Apache writes it before the time
# A closer test, from the start of a line: its first quote belongs to one of these markers.
FIRST_QUOTE_MARKERS = (MARKER, _EMPTY_USER)
UP_TO_MARKER = rf'[^"]*+(?:"(?<={re.escape(MARKER)})|{re.escape(_EMPTY_USER)})'
TEXT_FIELDS = ("vhost", "client", "user", "method", "path", "referer", "agent", "request_id", "upstream")  # for masks

DESCRIPTION = BuiltinDescription(
    summary="the common, combined and vhost access logs of nginx, Apache and others; Django, Envoy and Istio",
    mark=re.escape(MARKER),
    examples=(
        FormatExample(
            '192.0.2.7 - ann [04/Nov/2025:09:00:00 +0100] "GET /error?id=7 HTTP/1.1" 503 12 "-" "curl/8" rt=0.031',
            {"client": "192.0.2.7", "user": "ann", "path": "/error", "status": 503, "agent": "curl/8", "rt": 0.031},
            "2025-11-04T08:00:00Z",
        ),
        FormatExample(
            '[2025-11-04T08:00:00.000Z] "GET /pay HTTP/2" 503 UF 0 12 31 - "192.0.2.7" "curl/8" "a1" "shop" "-"',
            {"status": 503, "flags": "UF", "duration_ms": 31, "request_id": "a1"},
            "2025-11-04T08:00:00Z",
        ),
    ),
)

_REQUEST = rf'"(?:(?P<method>[A-Z][A-Z_-]*+) (?P<path>[^"\\? ]*+(?:\\.[^"\\? ]*+)*+))?{QUOTED}"'
_ACCESS = lazy_regex(
    r"(?:(?:(?P<vhost>[\w.:*\[\]-]++) (?!- ))?(?P<client>[\w.:%-]++|\[[\w.:%]++\])"
    r"(?>(?:, ?[\w.:]++)*) (?:-|\w++(?= \S+ \[)) "  # X-Forwarded-For lists proxies after the client
    r'(?P<user>-|""|[^"]{1,256}?) '  # the visitor chooses it, but cannot write a quote: the last time is the server's
    r")??"  # Django starts with the time
    r"\[(?:(?P<minute>\d\d/\w{3}/\d{4}:\d\d:\d\d):(?P<second>[0-5]\d)(?P<offset> [+-]\d{4})"
    r"|(?P<time>\d[\w/:.,+ -]{15,40}))\] "
    rf"{_REQUEST} (?P<status>\d{{3}}) (?P<bytes>\d{{1,15}}|-|\d{{1,3}}(?:,\d{{3}}){{1,4}})"
    rf'(?: "(?P<referer>{QUOTED})" "(?P<agent>{QUOTED})")?'
    # Servers append columns to these formats. But after a time alone, further columns are those of another format.
    r"(?P<rest>(?(client)|(?(agent)|(?=\s++(?:[\w.-]++=|$))))[ \t].*)?",
    re.ASCII,
)
_ENVOY = lazy_regex(  # its default format, and that of Istio, which has details after the flags and more at the end
    rf"\[(?P<time>\d[\w:.+-]{{15,40}})\] {_REQUEST} (?P<status>\d{{1,3}}) (?P<flags>-|[A-Z][A-Za-z,]*+) "
    rf'(?:(?P<details>\S++) \S++ "{QUOTED}" )?(?P<bytes_received>\d{{1,15}}) (?P<bytes>\d{{1,15}}) '
    r'(?P<duration_ms>\d{1,15}|-) (?:\d++|-) "(?P<client>[^",]*+)[^"]*+" "(?P<agent>.*?)" '  # it escapes no quotes
    r'"(?P<request_id>[^"]*+)" "(?P<vhost>[^"]*+)" "(?P<upstream>[^"]*+)"(?P<rest> [^"]*+)?',
    re.ASCII,
)
_ENVOY_NUMBERS = ("status", "bytes_received", "bytes", "duration_ms")
_LEVEL_NAME = lazy_regex("level|lvl|severity|priority|@l|^(?:s|at)$", re.IGNORECASE)


def access_line(line: str) -> tuple[dict[str, Any], int | str] | None:
    """The fields and the time of a line in the common, combined, vhost, Django or Envoy format; otherwise None.

    The time is in nanoseconds since 1970 if it is written like 24/Nov/2026:08:00:00 +0000, and "" if that date is
    invalid. In any other format it is returned as text. `path` has no query string.
    """
    if MARKER not in line or len(line) > LINE_CHARACTERS:
        return None
    match = _ACCESS.fullmatch(line)
    if not match:
        return _envoy_line(line)
    vhost, client, user, minute, second, offset, time, method, path, status, size, referer, agent, rest = match.groups()

    # Servers write "-" for a missing value. It becomes None, which is not stored. The name stays in the dict, because
    # lines that all have the same names are encoded faster.
    client = None if client in (None, "-") else client.strip("[]")  # an IPv6 address may have brackets
    if user in ("-", '""'):
        user = None
    if referer in ("-", ""):
        referer = None
    if agent in ("-", ""):
        agent = None
    if size == "-":
        size = "0"
    elif "," in size:  # between the thousands
        size = size.replace(",", "")
    fields: dict[str, Any] = {
        "vhost": vhost,
        "client": client,
        "user": user,
        "method": method,
        "path": path or None,
        "status": int(status),
        "bytes": int(size),
        "referer": referer,
        "agent": agent,
    }
    if rest:
        _add_further_columns(fields, rest)
    if minute:
        minute_ns = _minute_ns(minute, offset)  # cached, because consecutive lines share their minute
        time = minute_ns + int(second) * 10**9 if minute_ns else ""
    return fields, time


def _add_further_columns(fields: dict[str, Any], rest: str) -> None:
    """Add to `fields` the `name=value` pairs that follow the standard columns of an access line.

    `rest` may contain unquoted request headers, which the visitor controls. So a pair never sets a level, and never
    overwrites a field: a different value is stored as `NAME_2`.
    """
    for name, value in _cached_pairs(rest) if len(rest) <= CACHED_CHARACTERS else _further_pairs(rest):
        if name not in fields:
            fields[name] = value
        elif value != fields[name]:
            fields.setdefault(f"{name}_2", value)


def _further_pairs(rest: str) -> list[tuple[str, Any]]:
    pairs = pairs_among_words(rest).items()
    return [(name, value) for name, value in pairs if value != "-" and not _is_level_name(name)]


_cached_pairs = lru_cache(maxsize=512)(_further_pairs)  # These columns are mostly short durations, which repeat.


def _envoy_line(line: str) -> tuple[dict[str, Any], str] | None:
    """Parse an access line of Envoy or Istio into its fields and its time as text. Return None for any other line."""
    match = _ENVOY.fullmatch(line)
    if not match:
        return None
    fields: dict[str, Any] = {name: None if text in ("", "-") else text for name, text in match.groupdict().items()}
    time = fields.pop("time")
    rest = fields.pop("rest")
    fields |= {name: int(fields[name]) for name in _ENVOY_NUMBERS if fields[name]}
    if rest:
        _add_further_columns(fields, rest)
    return fields, time


@lru_cache(maxsize=256)
def _is_level_name(name: str) -> bool:
    return bool(_LEVEL_NAME.search(re.sub("[._-]", "", name)))


@lru_cache(maxsize=64)
def _minute_ns(minute: str, offset: str) -> int:
    """Convert a minute such as `24/Nov/2026:08:00` with its UTC offset to nanoseconds since 1970.

    The result is 0 for a date that does not exist, or that comes from a clock that was never set.
    """
    day, hours, minutes = minute.split(":")
    if hours < "24" and minutes < "60" and (midnight_ns := _parsed_ns(f"{day}:00:00", offset)):
        # Parsing a date is slow. In a quiet log most minutes are new, so only midnight is parsed, and that is cached.
        return midnight_ns + (int(hours) * 60 + int(minutes)) * 60 * 10**9
    return _parsed_ns(minute, offset)


@lru_cache(maxsize=64)
def _parsed_ns(minute: str, offset: str) -> int:
    with suppress(ValueError, OverflowError):
        if (time_ns := times.ns_of_text(f"{minute}:00{offset}")) >= 10**17:
            return time_ns
    return 0
