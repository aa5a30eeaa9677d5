"""Finds the values of some names in a text of any syntax: `name=value`, `name: value`, `--name value`, `<name>value`.

Where a value ends is a guess. In doubt it is too long, because a part of a secret must not remain.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache

from common.regex import lazy_regex

_CLOSERS = ",;)]}\"'\\"  # at the end of an unquoted value, they belong to the text around it
_QUOTED = lazy_regex(r"""[bu]?(?:"((?>(?:[^"\\]++|\\.?)*))"?|'((?>(?:[^'\\]++|\\.?)*))'?)""", re.DOTALL)
_BRACKET = lazy_regex(r"""[\[{]|[\]}]|"(?>(?:[^"\\]++|\\.)*)"?""", re.DOTALL)
_WORD = lazy_regex(  # it ends before the next pair of a URL or a list, or the next string of JSON
    r"""(?i:(?:bearer|basic|digest|token) ++)?(?>(?:(?![&,;][\w.%\[\]-]{1,64}=|\\{0,8}",\\{0,8}")\S)*)"""
)
_MEMBER = lazy_regex(r"[^\s,\]}]*+")  # after a quoted name
_HEADER = lazy_regex(r"(?>(?:(?![,;]? [\w-]{1,64}: )[^\r\n])*)")  # after `name: `; it may have blanks
_ELEMENT = lazy_regex(r"<!\[CDATA\[.*?(?:\]\]>|\Z)|[^<]*+", re.DOTALL)
_NEXT_PAIR = lazy_regex(r"[\w.-]{1,64}=[^\s=]")


def name_expression(name: str) -> str:
    """The regular expression, also for RE2, that matches the spellings of a name that shippers make of it."""
    spellings = {"*": r"[\w-]{0,64}", "-": "[-_]?", "_": "[-_]?", ".": "[._]"}
    return "".join(spellings.get(character) or re.escape(character) for character in name)


class Names:
    """The names of masked fields. Case is ignored, and a name also stands for the members of nested objects."""

    def __init__(self, names: Sequence[str]) -> None:
        choices = "|".join(map(name_expression, names)) or "(?!)"
        name = rf"(?:{choices})(?:_\d++|_extracted){{0,8}}"  # we add these suffixes to a repeated name
        self._in_path = re.compile(rf"(?:\A|[.\[]){name}(?:\Z|[.\[\]])", re.IGNORECASE)
        self._in_text = re.compile(
            rf"""(?<!\w)(?<!\w-)(?:{name}(?:\[\d*+\]|\])?(?P<quote>["'])?(?P<sign>[ \t]*+(?:=>|:=|=|:(?!:))[ \t]*+)"""
            rf"|--{name}[ \t]++(?!-)|(?<=<){name}(?P<element>>))",
            re.IGNORECASE,
        )
        self.has = lru_cache(maxsize=1_024)(self._has)

    def _has(self, path: str) -> bool:
        """True if the field with a dotted name is masked."""
        return bool(self._in_path.search(path))

    def values_in(self, text: str) -> Iterator[tuple[int, int, int]]:
        """For each value of one of the names: where that name starts, and where the value starts and ends."""
        position = 0
        while name := self._in_text.search(text, position):
            start, end = _value_after(name, text)
            if start < end:
                yield max(name.start() - bool(name["quote"] or name["element"]), 0), start, end
            position = max(end, name.end())


def _value_after(name: re.Match[str], text: str) -> tuple[int, int]:
    start, sign = name.end(), name["sign"] or ""
    if name["element"]:
        return start, _end(_ELEMENT, text, start)
    if quoted := _QUOTED.match(text, start):
        return quoted.span(quoted.lastindex or 0)
    is_escaped = text.startswith(('\\"', "\\'", "\\\\"), start) and text[start : start + 9].lstrip("\\")[:1] in "\"'"
    is_empty = sign.startswith("= ") and _NEXT_PAIR.match(text, start)
    if is_escaped or is_empty:  # the first is found in the decoded text
        return start, start
    closed = _end_of_brackets(text, start) if text.startswith(("[", "{"), start) else start
    if name["quote"]:
        return start, _end(_MEMBER, text, closed)
    if sign.strip() == ":" and sign[-1] != ":":
        return start, _end(_HEADER, text, closed)
    end = _end(_WORD, text, closed)
    return start, max(closed + len(text[closed:end].rstrip(_CLOSERS)), min(start + 1, end))


def _end(pattern: re.Pattern[str], text: str, start: int) -> int:
    match = pattern.match(text, start)
    return match.end() if match else start


def _end_of_brackets(text: str, start: int) -> int:
    """The position after the bracket that closes the one at `start`, or else the end of the text."""
    depth = 0
    for token in _BRACKET.finditer(text, start):
        depth += (token[0] in "[{") - (token[0] in "]}")
        if not depth:
            return token.end()
    return len(text)
