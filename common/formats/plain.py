"""The formats of log lines that have fields without being JSON: access logs of web servers, and logfmt.

A line must fit a format from its start to its end. So a `name=value` that a visitor has put into a URL, a header or a
sentence is never taken for a field.
"""

import re
from contextlib import suppress
from functools import lru_cache
from typing import Any

from common import times

LINE_CHARACTERS = 65_536  # a longer line is only text, which bounds the time that one line takes
# The start of a statement, or of its conditions. What follows is data. Blanks are escaped for verbose patterns.
SQL = re.compile(r"(?=[SWIUs])\b(?:SELECT|WHERE|INSERT\ INTO|UPDATE\ \S++\ SET|statement:)(?:\s|\Z)")

_QUOTED = r'[^"\\]*+(?:\\.[^"\\]*+)*+'
_ACCESS = re.compile(
    r"(?:(?:(?P<vhost>[\w.:*\[\]-]++) (?!- ))?(?P<client>[\w.:%-]++|\[[\w.:%]++\])"
    r"(?>(?:, ?[\w.:]++)*) (?:-|\w++(?= \S+ \[)) "  # X-Forwarded-For lists proxies after the client
    r'(?P<user>-|""|[^"]{1,256}?) '  # the visitor chooses it, but cannot write a quote: the last time is the server's
    r")??"  # Django starts with the time
    r"\[(?:(?P<minute>\d\d/\w{3}/\d{4}:\d\d:\d\d):(?P<second>[0-5]\d)(?P<offset> [+-]\d{4})"
    r"|(?P<time>\d[\w/:.,+ -]{15,40}))\] "
    rf'"(?:(?P<method>[A-Z][A-Z_-]*+) (?P<path>[^"\\? ]*+(?:\\.[^"\\? ]*+)*+))?{_QUOTED}" '
    r"(?P<status>\d{3}) (?P<bytes>\d{1,15}|-)"
    rf'(?: "(?P<referer>{_QUOTED})" "(?P<agent>{_QUOTED})")?(?P<rest>[ \t].*)?',
    re.ASCII,
)
# A name starts with a letter, `_`, `@` or any character from U+00C0 on; then digits and `./#-` are allowed, too.
# The classes list what is excluded, because `re` takes 4 ms to compile each range that ends at U+10FFFF.
_NAME = r"[^\x00-?\[-^`{-\xbf][^\x00-\x22$-,:-?\[-^`{-\xbf]{0,99}+"
_PAIR = (  # its groups are the name, and the value as one of: an integer, a fraction, a plain text, a word, any text
    rf"({_NAME})=(?:(0|-?[1-9]\d{{0,14}}+)(?!\S)|(-?(?:0|[1-9]\d{{0,14}}+)\.\d{{1,15}}+)(?!\S)"
    rf'|"([^"\\]*+)"|(?!")(\S*+)|"({_QUOTED})")'
)
_PAIRS = re.compile(rf"{_PAIR}(?:\s++|\Z)|.++", re.ASCII | re.DOTALL)  # anything else has no name
_PAIRS_AND_FLAGS = re.compile(rf"(?:{_PAIR}|({_NAME}))(?:\s++|\Z)|.++", re.ASCII | re.DOTALL)
_TRAILING = re.compile(rf'{_PAIR}|(?:[^\s"]++|"{_QUOTED}"?)++', re.ASCII)
STARTS_WITH_PAIR = re.compile(rf'{_NAME}=(?![^\s"]*+(?<=,))', re.ASCII)  # a=1, b=2 is rather SQL or a sentence
_NOT_A_QUANTITY = re.compile(r"(?:version|(?<![a-z])(?:v|ver|release|id))\Z", re.IGNORECASE)  # 1.10 is not 1.1
_LEVEL_NAME = re.compile("level|lvl|severity|priority|@l|^(?:s|at)$", re.IGNORECASE)
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)")
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\"}
_BOOLEANS = {"true": True, "false": False}


def access_line(line: str) -> tuple[dict[str, Any], int | str] | None:
    """The fields and the time of a line in the common, combined, vhost or Django format; None for any other line.

    The time is in nanoseconds since 1970, or a text if its format is unusual. `path` has no query string.
    """
    if '] "' not in line or len(line) > LINE_CHARACTERS or not (match := _ACCESS.fullmatch(line)):
        return None
    vhost, client, user, minute, second, offset, time, method, path, status, size, referer, agent, rest = match.groups()
    fields: dict[str, Any] = {  # None is not stored; lines that have the same names are encoded faster
        "vhost": vhost,
        "client": None if client in (None, "-") else client.strip("[]"),
        "user": None if user in ("-", '""') else user,
        "method": method,
        "path": path or None,
        "status": int(status),
        "bytes": 0 if size == "-" else int(size),
        "referer": None if referer == "-" else referer or None,
        "agent": None if agent == "-" else agent or None,
    }
    if rest:
        for name, value in _fields_of(_TRAILING.findall(rest)).items():
            # A server may log a header without quotes, so a pair neither replaces a field nor sets the level.
            if name and name not in fields and value != "-" and not _is_level_name(name):
                fields[name] = value
    if minute:
        time = start_ns + int(second) * 10**9 if (start_ns := _minute_ns(minute, offset)) else ""
    return fields, time


def logfmt_line(line: str) -> dict[str, Any] | None:
    """The fields of a line that consists of two or more `name=value`; None for any other line.

    A name without a value is true, but only beside a quoted `msg`. Elsewhere it is rather a word of a sentence.
    """
    if len(line) > LINE_CHARACTERS or not STARTS_WITH_PAIR.match(line):
        return None
    pairs = _PAIRS.findall(line)
    if pairs[-1][0]:
        return _fields_of(pairs) if len(pairs) > 1 else None
    if 'msg="' not in line or not any((parts := _PAIRS_AND_FLAGS.findall(line))[-1]):
        return None
    return _fields_of([(flag, "", "", "", "true", "") if flag else tuple(pair) for *pair, flag in parts])


def _fields_of(pairs: list[tuple[str, ...]]) -> dict[str, Any]:
    """Convert logfmt pairs. The first duplicate wins, because a later one may be part of an unquoted value."""
    fields: dict[str, Any] = {}
    for name, integer, fraction, plain, word, escaped in pairs:
        if name in fields:
            continue
        if word:
            fields[name] = _BOOLEANS.get(word, word)
        elif integer:
            fields[name] = int(integer)
        elif fraction:
            fields[name] = float(fraction) if _is_quantity(name) else fraction
        else:
            fields[name] = _ESCAPE.sub(_unescaped, escaped) if escaped else plain
    return fields


def _unescaped(escape: re.Match[str]) -> str:
    if len(code := escape[1]) > 1:
        return escape[0] if "d800" <= code[1:].lower() <= "dfff" else chr(int(code[1:], 16))
    return _ESCAPED.get(code, escape[0])


@lru_cache(maxsize=256)
def _is_quantity(name: str) -> bool:
    return not _NOT_A_QUANTITY.search(name)


@lru_cache(maxsize=256)
def _is_level_name(name: str) -> bool:
    return bool(_LEVEL_NAME.search(re.sub("[._-]", "", name)))


@lru_cache(maxsize=64)
def _minute_ns(minute: str, offset: str) -> int:
    """0 for a date that does not exist, or that comes from a clock that was never set."""
    with suppress(ValueError, OverflowError):
        if (time_ns := times.ns_of_text(f"{minute}:00{offset}")) >= 10**17:
            return time_ns
    return 0
