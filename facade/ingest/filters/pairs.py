"""Finds the values of some names in a text of any syntax: `name=value`, `name: value`, `--name value`, `<name>value`.

Where a value ends is a guess. In doubt it is too long, because a part of a secret must not remain.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache

from common.regex import lazy_regex

SCHEME = lazy_regex(r"(?i:bearer|basic|digest|token|negotiate|ntlm|apikey)[ +]++")  # before the credentials in a header

_CLOSERS = ",;)]}\"'\\"  # at the end of an unquoted value, they belong to the text around it
_PAIR = r"[\w.-]{1,64}=[^\s=]"
_SIGN = r"[ \t]*+(?:=>|:=|[!=]={1,2}(?=[ \"'])|=|:(?!:))[ \t]*+"
_QUOTED = lazy_regex(
    r"""[buNE]?(?P<quote>["'`])  # the letters are prefixes of Python and SQL
    (?P<value>(?>(?:
        [^"'`\\]++ | \\.? | (?!(?P=quote)).
        | (?P=quote){2}(?![\s,;)\]}]|\Z)  # doubled, as in SQL; but not the end of two nested strings
        | (?P=quote)\w  # a quote that the program has not escaped
    )*))""",
    re.DOTALL | re.VERBOSE,
)
_BRACKET = lazy_regex(r"""[\[{]|[\]}]|"(?>(?:[^"\\]++|\\.)*)"?""", re.DOTALL)
_WORD = lazy_regex(  # it ends before the next pair of a URL or a list, or the next string of JSON
    rf"""(?:{SCHEME.pattern})?(?>(?:(?![&,;][\w.%\[\]-]{{1,64}}=|\\{{0,8}}",\\{{0,8}}")\S)*)"""
)
_ATTRIBUTE = lazy_regex(r"[^=\r\n]{1,256}?(?=, [\w.-]{1,64}=|[)\]}](?![^\s,]))")  # in `User(a=some words, b=1)`
_MEMBER = lazy_regex(r"[^\s,\]}]*+")  # after a quoted name
# After `name: `, a value may have blanks. A pair after a comma or a semicolon is a part of it, as in a cookie.
_END_OF_PHRASE = rf"[,;]? [\w-]{{1,64}}: |(?<![,;]) {_PAIR}"
_PHRASE = lazy_regex(rf"(?>(?:(?!{_END_OF_PHRASE})[^\r\n])*)")
_PHRASE_IN_QUOTES = lazy_regex(rf"(?>(?:(?!{_END_OF_PHRASE}|' )[^\r\n])*)")  # as in curl -H 'Name: value' URL
_FIRST_WORD = lazy_regex(r"[\w-]++ ++")
_YAML_BLOCK = lazy_regex(r"[|>][-+]?(?:[\r\n]++[ \t][^\r\n]*+)++")
_ELEMENT = lazy_regex(r"<!\[CDATA\[.*?(?:\]\]>|\Z)|[^<]*+", re.DOTALL)
_NEXT_PAIR = lazy_regex(_PAIR)
# The source of a line looks like a name: `TIME HOST program[pid]: ` of syslog, and `[thread] a.Class : ` of Spring.
_SOURCE_OF_LINE = lazy_regex(r"(?::\d\d\S*+ \S++ [\w./-]++\[\d{2,}\]|\] (?:\w++\.)++[A-Z]\w*+ ++): ++\Z")
_PREFIX_CHARACTERS = 200  # of a line, in which that is searched


def name_expression(name: str) -> str:
    """The regular expression, also for RE2, that matches the spellings of a name that shippers make of it."""
    spellings = {"*": r"[\w-]{0,64}", "-": "[-_]?", "_": "[-_]?", ".": r"(?:[._]|\]?\[)"}
    return "".join(spellings.get(character) or re.escape(character) for character in name)


class Names:
    """The names of masked fields. Case is ignored, and a name also stands for the members of nested objects."""

    def __init__(self, names: Sequence[str]) -> None:
        choices = "|".join(map(name_expression, names)) or "(?!)"
        name = rf"(?:{choices})(?:_\d++|_extracted){{0,8}}"  # we add these suffixes to a repeated name
        self._in_path = re.compile(rf"(?:\A|[.\[]){name}(?:\Z|[.\[\]])", re.IGNORECASE)
        in_text = (
            rf"""{name}(?:\[\d*+\]|\])?(?P<quote>["'`])?(?P<sign>{_SIGN})""",
            rf"--{name}[ \t]++(?!-)",
            rf"""{name} (?=["'][^\s,)\]}}])""",  # PASSWORD 'x' of SQL
            rf"(?<=[<:]){name}(?P<element>(?: [\w:-]++=\"[^\"<>]*+\")*+>)",
        )
        self._in_text = re.compile(rf"(?<!\w)(?<!\w-)(?:{'|'.join(in_text)})", re.IGNORECASE)
        # Here a name is a string itself. A match begins before that string, and ends where the value begins.
        in_list = (
            rf"""[\[(]\s*+b?["']{name}["'],\s*+(?=b?(?:"[^"]*+"|'[^']*+')\s*+[\])])""",  # ("name", "value")
            rf"""[\[,]\s*+["']{name}["'],\s*+(?=["']{SCHEME.pattern})""",  # [..., "name", "Bearer value", ...]
            rf"""[\[,]\s*+["']--{name}["'],\s*+(?=["'][^-])""",  # ["--name", "value"]
            rf"""[{{, ]["']?(?:name|key)["']?{_SIGN}["']{name}["'],?\s*+["']?value["']?{_SIGN}(?=["'])""",
        )
        self._in_list = re.compile("|".join(in_list), re.IGNORECASE)
        self._nested = [_nested(*name.split(".", 1)) for name in names if "." in name]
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
        for name in self._in_list.finditer(text):
            if (quoted := _QUOTED.match(text, name.end())) and quoted["value"]:
                yield name.start(), *quoted.span("value")
        for parent, members in self._nested:
            position = 0
            while name := parent.search(text, position):
                opening = name.end()
                position = _end_of_brackets(text, opening)
                for _, start, end in members.values_in(text[opening:position]):
                    yield name.start(), opening + start, opening + end


def _nested(parent: str, member: str) -> tuple[re.Pattern[str], Names]:
    """For an object that is not JSON, such as `'user': {'email': 'x'}`: what precedes its brace, and its names."""
    return re.compile(rf"""(?<!\w){name_expression(parent)}["']?{_SIGN}(?=[\[{{])""", re.IGNORECASE), Names([member])


def _value_after(name: re.Match[str], text: str) -> tuple[int, int]:
    start, sign = name.end(), name["sign"] or ""
    if name["element"]:
        return start, _end(_ELEMENT, text, start)
    if quoted := _QUOTED.match(text, start):
        return quoted.span("value")
    is_escaped = text.startswith(('\\"', "\\'", "\\\\"), start) and text[start : start + 9].lstrip("\\")[:1] in "\"'"
    if is_escaped:  # it is found in the decoded text
        return start, start
    is_empty = sign.startswith("= ") and _NEXT_PAIR.match(text, start)
    is_source = ":" in sign and _SOURCE_OF_LINE.search(text, max(start - _PREFIX_CHARACTERS, 0), start)
    if is_empty or is_source:
        return start, start
    closed = _end_of_brackets(text, start) if text.startswith(("[", "{"), start) else start
    if name["quote"]:
        return start, _end(_MEMBER, text, closed)
    before = text[max(name.start() - 2, 0) : name.start()]
    if sign.strip() == ":" and sign.endswith((" ", "\t")):
        end = _end_of_phrase(name, text, closed, before)
    else:
        end = _end(_WORD, text, closed)
        if before.endswith((", ", "(", "{")):
            end = max(end, _end(_ATTRIBUTE, text, closed))
    return start, max(closed + len(text[closed:end].rstrip(_CLOSERS)), min(start + 1, end))


def _end_of_phrase(name: re.Match[str], text: str, start: int, before: str) -> int:
    """The end of a value after `name: `. `before` are the characters before that name."""
    if block := _YAML_BLOCK.match(text, start):
        return block.end()
    if "auth" in name[0].lower():  # the pair after a scheme belongs to it, as in `Digest username="a"`
        start = _end(_FIRST_WORD, text, start)
    return _end(_PHRASE_IN_QUOTES if before.endswith("'") else _PHRASE, text, start)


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
