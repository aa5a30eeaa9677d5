"""Parses `name=value` pairs in log lines into typed fields.

`pairs_at_end` turns "payment failed user=eve tries=3" into {"user": "eve", "tries": 3}. The pairs must reach the end of
the line. So a `name=value` that a visitor has put into a URL, into quotes or into the middle of a sentence is never
taken for a field. The parsers of logfmt and of access logs share the grammar of a pair, PAIR.
"""

import json
import re
from functools import lru_cache
from typing import Any

from common.formats.ansi_colours import without_colours
from common.formats.lossless_values import unique
from common.text.lazy_regex import lazy_regex

LINE_CHARACTERS = 65_536  # a longer line is only text, which bounds the time that one line takes
MOST_GROUPS = 8  # limit on the groups of pairs, such as the two of `a=1 (b=2 c=3)`; each takes a pass over the line
INNER_BRACKETS = 8  # limit on those within a group, as in `[a=[1,2] b=3]`, for the same reason
# The start of a statement, or of its conditions. What follows is data. Blanks are escaped for verbose patterns.
SQL = lazy_regex(r"(?=[SWIUs])\b(?:SELECT|WHERE|INSERT\ INTO|UPDATE\ \S++\ SET|statement:)(?:\s|\Z)")

QUOTED = r'(?>[^"]*+(?<!\\)|[^"\\]*+(?:\\.[^"\\]*+)*+)'  # the first is faster, and right unless it ends at an escape
# A name starts with a letter, `_`, `@` or any character from U+00C0 on; then digits and `./#-` are allowed, too.
# The classes list what is excluded, because `re` takes 4 ms to compile each range that ends at U+10FFFF.
NAME = r"[^\x00-?\[-^`{-\xbf][^\x00-\x22$-,:-?\[-^`{-\xbf]{0,99}+"
_ENCLOSED = rf""""{QUOTED}"|'[^'\\]*+(?:\\.[^'\\]*+)*+'|\[[^][]*+\]|\{{[^{{}}]*+\}}"""
PAIR = (  # its groups are the name, and the value as one of: an integer, a fraction, a plain text, a word, any other
    rf"({NAME})=(?:(0|-?+[1-9][0-9]{{0,14}}+)(?!\S)|(-?+(?:0|[1-9][0-9]{{0,14}}+)\.[0-9]{{1,15}}+)(?!\S)"
    rf"""|"([^"\\]*+)"|([^\t-\r "'[{{][^\t-\r ]*+)(?<!,)|({_ENCLOSED}|(?:[\d.:]++, ){{1,20}}[\d.:]++|(?!")\S*+))"""
)
PAIRS = lazy_regex(rf"{PAIR}(?!\S)\s*+|.++", re.ASCII | re.DOTALL)  # anything else has no name
_TRAILING = lazy_regex(rf'{PAIR}(?![^\s,;])|(?:[^\s"]++|"{QUOTED}"?)++', re.ASCII)
_BLANK_FOLLOWS = r"(?=[,;]?(?!\S))"
_PAIR_FOLLOWS = rf"(?=[,;]{NAME}=(?!=))"  # as in order=7,user=eve
# A value keeps its commas if it has pairs of its own, as in dn=cn=a,dc=b. So does a URL, in which a visitor may have
# written them, unless it follows a comma itself, as in method=GET,path=/a,status=200.
_BEFORE_COMMA = rf"""(?:(?<=[,;])|(?!{NAME}=(?:/|\w++://))){NAME}=(?![="'[{{])[^\s=?]*?={{0,2}}{_PAIR_FOLLOWS}"""
_LAST_PAIR = (
    rf"""(?={NAME}=(?!=))(?:{NAME}=[^\s,;"'[{{][^\s,;]*+(?!\S)"""  # the usual pair comes first, for speed
    rf"|{NAME}=(?:{_ENCLOSED})(?:{_BLANK_FOLLOWS}|{_PAIR_FOLLOWS})"
    rf'|{_BEFORE_COMMA}|{NAME}=(?!")\S*?{_BLANK_FOLLOWS})'
)
_LAST_PAIRS = lazy_regex(rf"({_LAST_PAIR})[,;]?\s*+", re.ASCII)
# An atomic group, because `(?:…)++` keeps the characters of a failed last round in Python before 3.11.5.
_SIMPLE_PAIRS = lazy_regex(r"(?>(?:[A-Za-z_][\w.-]{0,99}+=[\w.:/@%+#*|-]*+(?:,? ++|\Z))+)", re.ASCII)
_STRAY_QUOTE = r'(?<=\d)"|(?<=\w)"(?!\S)'  # opens nothing, as in 5" disk
_OUTSIDE_QUOTES = lazy_regex(rf'(?>(?:[^"]++|{_STRAY_QUOTE}|"{QUOTED}")*)', re.ASCII)
# Each round takes the pairs before a word, and that word. What remains are the pairs that no word follows.
_UP_TO_LAST_PAIRS = lazy_regex(
    rf'\s*+(?>(?:(?>(?:{_LAST_PAIR}[,;]?\s*+)*)(?>(?:[^\s"]++|{_STRAY_QUOTE}|"{QUOTED}"?)+)\s*+)*)', re.ASCII
)
_ENDS_SENTENCE = lazy_regex(r"""[A-Za-z0-9)\]}"']\.\Z""")  # as in `declined for user=eve.`
_ENDS_WITH_QUOTATION = lazy_regex(r"(?:^| )'[^']*+'\Z")  # as in `login failed for 'bob user=root'`
_OPENING = {")": "(", "]": "[", "}": "{"}
_NOT_A_QUANTITY = lazy_regex(r"(?:version|(?<![a-z])(?:v|ver|release|id))\Z", re.IGNORECASE)  # 1.10 is not 1.1
_ESCAPE = lazy_regex(r"\\(u(?i:d[89ab][0-9a-f]{2}(?-i:\\u)d[c-f][0-9a-f]{2})|u[0-9a-fA-F]{4}|.)")
_ESCAPED = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "'": "'", "\\": "\\"}
_WINDOWS_PATH = lazy_regex(r"^[A-Za-z]:\\\w|\b[A-Z]:\\[A-Z]")  # whose backslashes are not escaped
_NUMBER = lazy_regex(r"(?!-0$)-?(?:0|[1-9][0-9]{0,14})(?P<fraction>\.[0-9]{1,15})?")
_BOOLEANS = {"true": True, "false": False}


def pairs_at_end(text: str) -> dict[str, Any]:
    """The fields of the `name=value` with which the first line of a text ends. Empty values are left out.

    The pairs may have commas between them, and brackets around them. Pairs in an SQL statement are ignored.
    """
    line = without_colours(text.partition("\n")[0]).rstrip()
    if "=" not in line.replace(" =", "") or len(line) > LINE_CHARACTERS:  # `total = 7` is not a pair
        return {}
    if line[-1].isalnum() and "=" not in line.rpartition(" ")[2]:  # a word follows, as in most sentences
        return {}

    # The punctuation that ends a sentence is not part of the last value.
    if _ENDS_SENTENCE.search(line, len(line) - 2):
        line = line[:-1]

    # Pairs inside a final quotation, as in `login failed for 'bob user=root'`, are a user's text.
    if line.endswith("'") and _ENDS_WITH_QUOTATION.search(line):
        return {}
    before, pairs = _split_simple_pairs(line) or _split_pairs(line)
    if not pairs or SQL.search(before):
        return {}
    fields = fields_of_pairs(PAIRS.findall(pairs))
    if "" in fields or "" in fields.values():  # the name is empty where PAIRS has matched something that is not a pair
        return {name: value for name, value in fields.items() if name and value != ""}
    return fields


def pairs_among_words(text: str) -> dict[str, Any]:
    """The fields of all pairs outside quotes, in a part of a line that is known to have pairs."""
    fields = fields_of_pairs(_TRAILING.findall(text))
    fields.pop("", None)
    return fields


def typed(name: str, text: str) -> str | int | float:
    """Convert a field's text to an int or a float if it is a plain number, and otherwise return it unchanged.

    A decimal stays text if the field's name suggests a version or an id, because 1.10 is not 1.1.
    """
    number = text[-1:].isdigit() and _NUMBER.fullmatch(text)
    if not number:
        return text
    if not number["fraction"]:
        return int(text)
    return float(text) if _is_quantity(name) else text


def _split_simple_pairs(line: str) -> tuple[str, str] | None:
    """Split a line into its text and its trailing pairs like `_split_pairs`, but faster.

    It handles only lines without quotes, whose pairs all stand at the end and have plain values. Otherwise it returns
    None.
    """
    start = line.rfind(" ", 0, line.find("=")) + 1
    before = line[:start].rstrip(" \t,;")
    if '"' in before or before[-1:] in _OPENING or not _SIMPLE_PAIRS.fullmatch(line, start):
        return None
    return before, line[start:].replace(", ", " ")


def _split_pairs(line: str) -> tuple[str, str]:
    """Split a line into the text before its trailing pairs, and those pairs separated only by spaces.

    The pairs may come in several groups, so "done a=1 (b=2, c=3)" gives ("done", "a=1 b=2 c=3").
    """
    before, pairs, may_follow_pairs = _last_group(line)
    if not pairs:
        return before, ""

    groups = [pairs]  # from the last to the first
    while pairs and may_follow_pairs and len(groups) < MOST_GROUPS:
        before, pairs, may_follow_pairs = _last_group(before)
        groups.append(pairs)
    rest = " ".join(reversed(groups)).lstrip()

    # Drop the commas and semicolons between the pairs, but not those inside values.
    if "," in rest or ";" in rest:
        rest = " ".join(_LAST_PAIRS.findall(rest))
    return before, rest


def _last_group(line: str) -> tuple[str, str, bool]:
    """Split off the `name=value` pairs at the end of a line, or those in the brackets at its end.

    Returns the text before them, the pairs, and whether that text may end with a further group of pairs. For example,
    "done a=1 (b=2)" gives ("done a=1", "b=2", True), and "done a=1" gives ("done", "a=1", False).
    """
    start = _start_of_pairs(line)
    bracket = _opening_bracket(line, start)
    if bracket is None:
        before = line[:start].rstrip(" \t,;")
        follows_closing_bracket = before[-1:] in _OPENING  # only then can a further group precede bare pairs
        return before, line[start:], follows_closing_bracket

    # The line ends with brackets. If they hold other text before their pairs, no further pairs can precede.
    inside = line[bracket + 1 : -1]
    start = _start_of_pairs(inside)
    if inside[:start].strip():
        return f"{line[:bracket]} {inside[:start]}", inside[start:], False
    return line[:bracket].rstrip(" \t,;"), inside[start:], True


def _opening_bracket(line: str, start_of_pairs: int) -> int | None:
    """The index of the bracket that the last character of a line closes, as in `done (a=1 b=2)`.

    Returns None if there is none, if it is inside quotes, or if it is a part of the last value, as in `ids=[1,2]`.
    """
    bracket = _matching_bracket(line)
    if bracket is None:
        return None
    pairs = _LAST_PAIRS.findall(line, start_of_pairs)
    is_in_last_pair = pairs and bracket >= len(line) - len(pairs[-1])
    if is_in_last_pair:
        return None
    is_quoted = '"' in line and not _OUTSIDE_QUOTES.fullmatch(line, 0, bracket)
    return None if is_quoted else bracket


def _matching_bracket(line: str) -> int | None:
    """Return the index of the bracket that the last character of a line closes, or None if it closes none.

    For `done (took f(x))`, it is the `(` before "took". If the brackets do not balance within INNER_BRACKETS steps to
    the left, the leftmost one that was reached is returned.
    """
    closing = line[-1:]
    opening = _OPENING.get(closing)
    if not opening or opening not in line:
        return None

    # Move left until the brackets from there to the end are balanced.
    bracket = line.rfind(opening)
    for _ in range(INNER_BRACKETS):
        is_balanced = line.count(opening, bracket) >= line.count(closing, bracket)
        if is_balanced:
            break
        outer = line.rfind(opening, 0, bracket)
        if outer < 0:
            break
        bracket = outer
    return bracket


def _start_of_pairs(line: str) -> int:
    skipped = line.rfind(" ", 0, line.find("=")) + 1  # these words are not pairs, but a quote may begin among them
    match = _UP_TO_LAST_PAIRS.match(line, 0 if '"' in line[:skipped] else skipped)
    return match.end() if match else len(line)


def fields_of_pairs(pairs: list[tuple[str, ...]]) -> dict[str, Any]:
    """Convert matches of PAIR to typed fields. Each match has a name, and its value in one of five groups.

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
    # A name is repeated. That does not matter if it is the empty name, which every match that is not a pair has.
    named = [pair for pair in pairs if pair[0]]
    distinct_names = len(fields) - 1 if "" in fields else len(fields)
    if len(named) > distinct_names:
        return unique([fields_of_pairs([pair]).popitem() for pair in named])
    return fields


def _unquoted(value: str) -> str:
    """Remove the quotes around a value and resolve its backslash escapes, unless it looks like a Windows path."""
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
