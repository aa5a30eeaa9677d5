"""The formats of log lines that have fields without being JSON: access logs, logfmt, and pairs after a text.

A line must fit a format up to its end. So a `name=value` that a visitor has put into a URL, into quotes or into the
middle of a sentence is never taken for a field.
"""

import json
import re
from contextlib import suppress
from functools import lru_cache
from typing import Any

from common import times
from common.formats.colours import without_colours
from common.formats.values import unique
from common.regex import lazy_regex

LINE_CHARACTERS = 65_536  # a longer line is only text, which bounds the time that one line takes
MOST_GROUPS = 8  # limit on the groups of pairs, such as the two of `a=1 (b=2 c=3)`; each takes a pass over the line
INNER_BRACKETS = 8  # limit on those within a group, as in `[a=[1,2] b=3]`, for the same reason
# The start of a statement, or of its conditions. What follows is data. Blanks are escaped for verbose patterns.
SQL = lazy_regex(r"(?=[SWIUs])\b(?:SELECT|WHERE|INSERT\ INTO|UPDATE\ \S++\ SET|statement:)(?:\s|\Z)")

_QUOTED = r'(?>[^"]*+(?<!\\)|[^"\\]*+(?:\\.[^"\\]*+)*+)'  # the first is faster, and right unless it ends at an escape
_REQUEST = rf'"(?:(?P<method>[A-Z][A-Z_-]*+) (?P<path>[^"\\? ]*+(?:\\.[^"\\? ]*+)*+))?{_QUOTED}"'
_ACCESS = lazy_regex(
    r"(?:(?:(?P<vhost>[\w.:*\[\]-]++) (?!- ))?(?P<client>[\w.:%-]++|\[[\w.:%]++\])"
    r"(?>(?:, ?[\w.:]++)*) (?:-|\w++(?= \S+ \[)) "  # X-Forwarded-For lists proxies after the client
    r'(?P<user>-|""|[^"]{1,256}?) '  # the visitor chooses it, but cannot write a quote: the last time is the server's
    r")??"  # Django starts with the time
    r"\[(?:(?P<minute>\d\d/\w{3}/\d{4}:\d\d:\d\d):(?P<second>[0-5]\d)(?P<offset> [+-]\d{4})"
    r"|(?P<time>\d[\w/:.,+ -]{15,40}))\] "
    rf"{_REQUEST} (?P<status>\d{{3}}) (?P<bytes>\d{{1,15}}|-|\d{{1,3}}(?:,\d{{3}}){{1,4}})"
    rf'(?: "(?P<referer>{_QUOTED})" "(?P<agent>{_QUOTED})")?'
    # Servers append columns to these formats. But after a time alone, further columns are those of another format.
    r"(?P<rest>(?(client)|(?(agent)|(?=\s++(?:[\w.-]++=|$))))[ \t].*)?",
    re.ASCII,
)
_ENVOY = lazy_regex(  # its default format, and that of Istio, which has details after the flags and more at the end
    rf"\[(?P<time>\d[\w:.+-]{{15,40}})\] {_REQUEST} (?P<status>\d{{1,3}}) (?P<flags>-|[A-Z][A-Za-z,]*+) "
    rf'(?:(?P<details>\S++) \S++ "{_QUOTED}" )?(?P<bytes_received>\d{{1,15}}) (?P<bytes>\d{{1,15}}) '
    r'(?P<duration_ms>\d{1,15}|-) (?:\d++|-) "(?P<client>[^",]*+)[^"]*+" "(?P<agent>.*?)" '  # it escapes no quotes
    r'"(?P<request_id>[^"]*+)" "(?P<vhost>[^"]*+)" "(?P<upstream>[^"]*+)"(?P<rest> [^"]*+)?',
    re.ASCII,
)
_ENVOY_NUMBERS = ("status", "bytes_received", "bytes", "duration_ms")
# A name starts with a letter, `_`, `@` or any character from U+00C0 on; then digits and `./#-` are allowed, too.
# The classes list what is excluded, because `re` takes 4 ms to compile each range that ends at U+10FFFF.
_NAME = r"[^\x00-?\[-^`{-\xbf][^\x00-\x22$-,:-?\[-^`{-\xbf]{0,99}+"
_ENCLOSED = rf""""{_QUOTED}"|'[^'\\]*+(?:\\.[^'\\]*+)*+'|\[[^][]*+\]|\{{[^{{}}]*+\}}"""
_PAIR = (  # its groups are the name, and the value as one of: an integer, a fraction, a plain text, a word, any other
    rf"({_NAME})=(?:(0|-?+[1-9][0-9]{{0,14}}+)(?!\S)|(-?+(?:0|[1-9][0-9]{{0,14}}+)\.[0-9]{{1,15}}+)(?!\S)"
    rf"""|"([^"\\]*+)"|([^\t-\r "'[{{][^\t-\r ]*+)(?<!,)|({_ENCLOSED}|(?:[\d.:]++, ){{1,20}}[\d.:]++|(?!")\S*+))"""
)
_PAIRS = lazy_regex(rf"{_PAIR}(?!\S)\s*+|.++", re.ASCII | re.DOTALL)  # anything else has no name
_PAIRS_AND_FLAGS = lazy_regex(rf"(?:{_PAIR}|({_NAME}))(?:\s++|\Z)|.++", re.ASCII | re.DOTALL)
_TRAILING = lazy_regex(rf'{_PAIR}(?![^\s,;])|(?:[^\s"]++|"{_QUOTED}"?)++', re.ASCII)
_BLANK_FOLLOWS = r"(?=[,;]?(?!\S))"
_PAIR_FOLLOWS = rf"(?=[,;]{_NAME}=(?!=))"  # as in order=7,user=eve
# A value keeps its commas if it has pairs of its own, as in dn=cn=a,dc=b. So does a URL, in which a visitor may have
# written them, unless it follows a comma itself, as in method=GET,path=/a,status=200.
_BEFORE_COMMA = rf"""(?:(?<=[,;])|(?!{_NAME}=(?:/|\w++://))){_NAME}=(?![="'[{{])[^\s=?]*?={{0,2}}{_PAIR_FOLLOWS}"""
_LAST_PAIR = (
    rf"""(?={_NAME}=(?!=))(?:{_NAME}=[^\s,;"'[{{][^\s,;]*+(?!\S)"""  # the usual pair comes first, for speed
    rf"|{_NAME}=(?:{_ENCLOSED})(?:{_BLANK_FOLLOWS}|{_PAIR_FOLLOWS})"
    rf'|{_BEFORE_COMMA}|{_NAME}=(?!")\S*?{_BLANK_FOLLOWS})'
)
_LAST_PAIRS = lazy_regex(rf"({_LAST_PAIR})[,;]?\s*+", re.ASCII)
# An atomic group, because `(?:…)++` keeps the characters of a failed last round in Python before 3.11.5.
_SIMPLE_PAIRS = lazy_regex(r"(?>(?:[A-Za-z_][\w.-]{0,99}+=[\w.:/@%+#*|-]*+(?:,? ++|\Z))+)", re.ASCII)
_STRAY_QUOTE = r'(?<=\d)"|(?<=\w)"(?!\S)'  # opens nothing, as in 5" disk
_OUTSIDE_QUOTES = lazy_regex(rf'(?>(?:[^"]++|{_STRAY_QUOTE}|"{_QUOTED}")*)', re.ASCII)
# Each round takes the pairs before a word, and that word. What remains are the pairs that no word follows.
_UP_TO_LAST_PAIRS = lazy_regex(
    rf'\s*+(?>(?:(?>(?:{_LAST_PAIR}[,;]?\s*+)*)(?>(?:[^\s"]++|{_STRAY_QUOTE}|"{_QUOTED}"?)+)\s*+)*)', re.ASCII
)
_ENDS_SENTENCE = lazy_regex(r"""[A-Za-z0-9)\]}"']\.\Z""")  # as in `declined for user=eve.`
_ENDS_WITH_QUOTATION = lazy_regex(r"(?:^| )'[^']*+'\Z")  # as in `login failed for 'bob user=root'`
_OPENING = {")": "(", "]": "[", "}": "{"}
STARTS_WITH_PAIR = lazy_regex(rf'{_NAME}=(?![^\s"]*+(?<=,))', re.ASCII)  # a=1, b=2 is rather SQL or a sentence
_NOT_A_QUANTITY = lazy_regex(r"(?:version|(?<![a-z])(?:v|ver|release|id))\Z", re.IGNORECASE)  # 1.10 is not 1.1
_LEVEL_NAME = lazy_regex("level|lvl|severity|priority|@l|^(?:s|at)$", re.IGNORECASE)
_ESCAPE = lazy_regex(r"\\(u(?i:d[89ab][0-9a-f]{2}(?-i:\\u)d[c-f][0-9a-f]{2})|u[0-9a-fA-F]{4}|.)")
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "'": "'", "\\": "\\"}
_WINDOWS_PATH = lazy_regex(r"^[A-Za-z]:\\\w|\b[A-Z]:\\[A-Z]")  # whose backslashes are not escaped
_BOOLEANS = {"true": True, "false": False}


def access_line(line: str) -> tuple[dict[str, Any], int | str] | None:
    """The fields and the time of a line in the common, combined, vhost, Django or Envoy format; otherwise None.

    The time is in nanoseconds since 1970 if it is written like 24/Nov/2026:08:00:00 +0000, and "" if that date is
    invalid. In any other format it is returned as text. `path` has no query string.
    """
    if '] "' not in line or len(line) > LINE_CHARACTERS:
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


def logfmt_line(line: str) -> dict[str, Any] | None:
    """The fields of a line that consists of two or more `name=value`; None for any other line.

    A name without a value is a flag, and gets the value true, but only in a line with a quoted `msg`. Elsewhere it is
    rather a word of a sentence.
    """
    if len(line) > LINE_CHARACTERS or not STARTS_WITH_PAIR.match(line):
        return None
    # Both expressions take the rest of the line as one last match with empty groups, as soon as something does not fit.
    pairs = _PAIRS.findall(line)
    last_name = pairs[-1][0]
    if last_name:
        return _fields_of(pairs) if len(pairs) > 1 else None
    if 'msg="' not in line:
        return None
    pairs_and_flags = _PAIRS_AND_FLAGS.findall(line)
    if not any(pairs_and_flags[-1]):
        return None
    flag_value = ("", "", "", "true", "")  # the groups that _PAIR has for the value in `name=true`
    return _fields_of([(flag, *flag_value) if flag else tuple(pair) for *pair, flag in pairs_and_flags])


def pairs_at_end(text: str) -> dict[str, Any]:
    """The fields of the `name=value` with which the first line of a text ends. Empty values are left out.

    The pairs may have commas between them, and brackets around them. Pairs in an SQL statement are ignored.
    """
    line = without_colours(text.partition("\n")[0]).rstrip()
    if "=" not in line.replace(" =", "") or len(line) > LINE_CHARACTERS:  # `total = 7` is no pair
        return {}
    if line[-1].isalnum() and "=" not in line.rpartition(" ")[2]:  # a word follows, as in most sentences
        return {}
    if _ENDS_SENTENCE.search(line, len(line) - 2):
        line = line[:-1]
    if line.endswith("'") and _ENDS_WITH_QUOTATION.search(line):
        return {}
    before, pairs = _split_simple_pairs(line) or _split_pairs(line)
    if not pairs or SQL.search(before):
        return {}
    fields = _fields_of(_PAIRS.findall(pairs))
    if "" in fields or "" in fields.values():  # the name is empty where _PAIRS has matched something that is no pair
        return {name: value for name, value in fields.items() if name and value != ""}
    return fields


def _split_simple_pairs(line: str) -> tuple[str, str] | None:
    """A shortcut of `_split_pairs` for a line without quotes, whose pairs are all at its end and have plain values."""
    start = line.rfind(" ", 0, line.find("=")) + 1
    before = line[:start].rstrip(" \t,;")
    if '"' in before or before[-1:] in _OPENING or not _SIMPLE_PAIRS.fullmatch(line, start):
        return None
    return before, line[start:].replace(", ", " ")


def _split_pairs(line: str) -> tuple[str, str]:
    """The text before the pairs at the end of a line, and these pairs with only blanks between them."""
    groups: list[str] = []  # from the last to the first
    before = line
    while len(groups) < MOST_GROUPS:
        before, pairs, may_follow_pairs = _last_group(before)
        groups.append(pairs)
        if not pairs or not may_follow_pairs:
            break
    rest = " ".join(reversed(groups)).lstrip() if groups[0] else ""
    if "," in rest or ";" in rest:
        rest = " ".join(_LAST_PAIRS.findall(rest))
    return before, rest


def _last_group(line: str) -> tuple[str, str, bool]:
    """Split off the pairs at the end of a line, or those in the brackets at its end.

    Returns the text before them, the pairs, and whether that text may end with further pairs.
    """
    start = _start_of_pairs(line)
    if (bracket := _opening_bracket(line, start)) < 0:
        before = line[:start].rstrip(" \t,;")
        return before, line[start:], before[-1:] in _OPENING
    inside = line[bracket + 1 : -1]
    start = _start_of_pairs(inside)
    if inside[:start].strip():
        return f"{line[:bracket]} {inside[:start]}", inside[start:], False
    return line[:bracket].rstrip(" \t,;"), inside[start:], True


def _opening_bracket(line: str, start_of_pairs: int) -> int:
    """The index of the bracket that the last character of a line closes, as in `done (a=1 b=2)`.

    Returns -1 if there is none, if it is inside quotes, or if it is a part of the last value, as in `ids=[1,2]`.
    """
    closing = line[-1:]
    opening = _OPENING.get(closing)
    if not opening:
        return -1
    bracket = line.rfind(opening)
    for _ in range(INNER_BRACKETS):  # move left until the brackets from here to the end are balanced
        if bracket <= 0 or line.count(opening, bracket) >= line.count(closing, bracket):
            break
        outer = line.rfind(opening, 0, bracket)
        if outer >= 0:
            bracket = outer
    if bracket < 0:
        return -1
    pairs = _LAST_PAIRS.findall(line, start_of_pairs)
    is_in_last_pair = pairs and bracket >= len(line) - len(pairs[-1])
    if is_in_last_pair:
        return -1
    is_quoted = '"' in line and not _OUTSIDE_QUOTES.fullmatch(line, 0, bracket)
    return -1 if is_quoted else bracket


def _start_of_pairs(line: str) -> int:
    skipped = line.rfind(" ", 0, line.find("=")) + 1  # these words are no pairs, but a quote may begin among them
    match = _UP_TO_LAST_PAIRS.match(line, 0 if '"' in line[:skipped] else skipped)
    return match.end() if match else len(line)


def _add_further_columns(fields: dict[str, Any], rest: str) -> None:
    """Add the pairs after an access line. It may have a header without quotes, so none replaces a field or a level."""
    for name, value in _fields_of(_TRAILING.findall(rest)).items():
        if name and value != "-" and not _is_level_name(name):
            if name not in fields:
                fields[name] = value
            elif value != fields[name]:
                fields.setdefault(f"{name}_2", value)


def _envoy_line(line: str) -> tuple[dict[str, Any], str] | None:
    """The fields and the written time of an access line of Envoy or Istio; None for any other line."""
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


def _fields_of(pairs: list[tuple[str, ...]]) -> dict[str, Any]:
    """Convert matches of _PAIR to typed fields. Each match has a name, and its value in one of five groups.

    Of a repeated name, the first value keeps the name, because a later one may be a part of an unquoted value. The
    others become NAME_2 and so on.
    """
    fields: dict[str, Any] = {}
    for name, integer, fraction, plain, word, other in pairs:
        if word:
            fields[name] = _BOOLEANS[word] if word in _BOOLEANS else word  # noqa: SIM401 (a call is slower)
        elif integer:
            fields[name] = int(integer)
        elif fraction:
            fields[name] = float(fraction) if _is_quantity(name) else fraction
        elif other:
            fields[name] = _unquoted(other)
        else:
            fields[name] = plain  # it was in quotes, and has no escapes
    if len(fields) == len(pairs):
        return fields
    # A name is repeated. That does not matter if it is the empty name, which every match that is no pair has.
    named = [pair for pair in pairs if pair[0]]
    distinct_names = len(fields) - 1 if "" in fields else len(fields)
    if len(named) > distinct_names:
        return unique([_fields_of([pair]).popitem() for pair in named])
    return fields


def _unquoted(value: str) -> str:
    if value[0] not in "\"'" or not value.endswith(value[0], 1):
        return value
    text = value[1:-1]
    return text if ":\\" in text and _WINDOWS_PATH.search(text) else _ESCAPE.sub(_unescaped, text)


def _unescaped(escape: re.Match[str]) -> str:
    """The character for a match of _ESCAPE. An unknown escape, or half of a surrogate pair, stays as it is written."""
    written = escape[0]
    code = escape[1]  # what follows the backslash
    if len(code) == 1:
        return _ESCAPED.get(code, written)
    character: str = json.loads(f'"{written}"')
    is_surrogate = "\ud800" <= character <= "\udfff"
    return written if is_surrogate else character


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
