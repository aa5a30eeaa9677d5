"""Implements LogQL's parsers `json`, `logfmt` and `pattern`, which extract labels from one line.

Ingestion has other parsers (`common.formats`). The ones here differ because they must give Loki's results: they keep
what precedes a syntax error in JSON, take pairs from the middle of a sentence, and never convert a value.
"""

import enum
import functools
import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from common.formats.unwrap_inner_message import as_unicode

DEEPEST = 100  # limit on the objects around a member

# The reasons that Loki gives in the label `__error_details__`. Programs compare them.
NO_OBJECT = "Value looks like object, but can't find closing '}' symbol"
_NO_ARRAY = "Value is array, but can't find closing ']' symbol"
_NO_STRING = "Value is string, but can't find closing '\"' symbol"
_NO_JSON = "Malformed JSON error"
_NO_VALUE = "Unknown value type"
_NO_KEY = "Encountered an invalid escape sequence in a string"

_QUOTED = r'"((?:[^"\\]++|\\.)*+)"'
_STRING = re.compile(_QUOTED, re.DOTALL)
_BLANKS = re.compile(r"[ \n\r\t]*+")
_BARE_VALUE = re.compile(r"[^ \n\r\t,}\]]*+")
_BRACKET_OR_STRING = re.compile(rf'{_QUOTED}|["\[\]{{}}]', re.DOTALL)
_PAIR = re.compile(
    rf'([^\0- ="]++)=(?:{_QUOTED}|([^\0- ="]*+)(?![^\0- ]))'
    r'|[^\0- ="]++=".*'  # a quote that is never closed takes the rest of the line
    r'|([^\0- ="]++)(?![^\0- ])'  # a key without a value
    r"|[^\0- ]++",  # any other word
    re.DOTALL,
)
_CAPTURE = re.compile("<([A-Za-z_][A-Za-z0-9_]*)>")
_decode = json.JSONDecoder(strict=False).decode


class JsonType(enum.Enum):
    """The type of a JSON value."""

    STRING = enum.auto()
    SCALAR = enum.auto()  # a number or a boolean
    NULL = enum.auto()
    ARRAY = enum.auto()
    OBJECT = enum.auto()
    INVALID = enum.auto()  # its `source` is the reason


class JsonMember(NamedTuple):
    """A member of a JSON object at any depth. `source` is its value as it is written, a string without its quotes."""

    path: tuple[str, ...]
    kind: JsonType
    source: str


class ParsedJson(NamedTuple):
    """The members of a line in their order, up to its first mistake. `error` names that, or is ""."""

    members: list[JsonMember]
    error: str


class _JsonSyntaxError(Exception):
    """Raised with the reason where JSON cannot be read further.

    Attributes:
        outermost: if that is inside a member which is an object, its start and the number of members before it.
    """

    outermost: tuple[int, int] | None = None


def parse_json(line: str) -> ParsedJson:
    """The members of the object with which a line begins, as `| json` finds them."""
    members, error = _read_line(line)
    for index, member in enumerate(members):
        if member.kind is JsonType.INVALID:
            return ParsedJson(members[:index], member.source)
    return ParsedJson(members, error)


def members_by_path(line: str) -> dict[tuple[str, ...], JsonMember]:
    """The first member at each path, as `| json name="path"` finds them. It also looks beyond an invalid value."""
    members, _ = _read_line(line, checks_ends=False)
    return {member.path: member for member in reversed(members)}


def members_by_label(members: Iterable[JsonMember]) -> dict[str, JsonMember]:
    """The member from which `| json` makes each label: the first with its name. It skips arrays and null."""
    by_label: dict[str, JsonMember] = {}
    for member in members:
        if member.kind in (JsonType.STRING, JsonType.SCALAR) and (name := name_of_path(member.path)):
            by_label.setdefault(name, member)
    return by_label


def value_of(member: JsonMember) -> str:
    """A member as the value of a label."""
    if member.kind is JsonType.NULL:
        return ""
    return member.source if member.kind is JsonType.OBJECT else label_value(member.source)


def label_value(source: str) -> str:
    """The value of a label, given the content of a JSON string. It is empty if an escape is invalid."""
    return valid_in_label(_unescaped(source) or "")


def valid_in_label(value: str) -> str:
    """A value without the replacement character, which Prometheus refuses."""
    return value.replace("\ufffd", " ")


@functools.lru_cache(maxsize=16_384)
def name_of_path(path: tuple[str, ...]) -> str:
    """The name of a member as a label: `{"http": {"user-agent": …}}` gives `http_user_agent`."""
    return sanitised("_".join(filter(None, map(str.strip, path))))


@functools.lru_cache(maxsize=16_384)
def sanitised(key: str) -> str:
    """A key as the name of a label: `k8s.pod` becomes `k8s_pod`, and `2xx` becomes `_2xx`."""
    return re.sub(r"[^A-Za-z0-9_]|^(?=[0-9])", "_", key)


def logfmt_pairs(line: str) -> Iterator[tuple[str, str]]:
    """The name and the value of each pair anywhere in a line. A word without `=` has an empty value."""
    for key_of_pair, quoted, bare, word in _PAIR.findall(line):
        key = key_of_pair or word
        if key and "\ufffd" not in key and (value := _unescaped(quoted) if quoted else bare) is not None:
            yield sanitised(key), valid_in_label(value)


class LinePattern(NamedTuple):
    """The argument of `| pattern`: its first text, and then each name with the text that follows it."""

    prefix: str
    captures: list[tuple[str, str]]

    @classmethod
    def of(cls, text: str) -> "LinePattern":
        prefix, *rest = _CAPTURE.split(text)
        return cls(prefix, list(zip(rest[::2], rest[1::2], strict=True)))

    def labels(self, line: str) -> Iterator[tuple[str, str]]:
        """Yield (name, value) for each capture in a line.

        One whose delimiter is missing takes the rest, and is last.
        """
        if not line or not line.startswith(self.prefix):
            return
        rest = line.removeprefix(self.prefix)
        for name, delimiter in self.captures:
            value, found, rest = rest.partition(delimiter) if delimiter else (rest, "", "")
            if name != "_":
                yield name, value
            if not found:
                return


def _read_line(line: str, *, checks_ends: bool = True) -> ParsedJson:
    """Parse the JSON object at the start of a line, and return its members up to the first syntax error.

    With `checks_ends`, a nested object that is never closed gives no members, because Loki looks for its end first.
    """
    members: list[JsonMember] = []
    start = _after_blanks(line, 0)
    if not line.startswith("{", start):
        return ParsedJson(members, NO_OBJECT)
    try:
        _read_object(line, start, (), members)
    except _JsonSyntaxError as error:
        if checks_ends and error.outermost:
            # The error lies inside a nested object. This is where the outermost such object begins, and how many
            # members came before it.
            object_start, members_before = error.outermost
            if _end_of_block(line, object_start, "}") is None:
                return ParsedJson(members[:members_before], NO_OBJECT)
        return ParsedJson(members, str(error))
    return ParsedJson(members, "")


def _read_object(line: str, start: int, path: tuple[str, ...], members: list[JsonMember]) -> int:
    """Add the members of the object at `start`, and return its end. As in Loki, it may end with a comma."""
    position = _after_blanks(line, start + 1)
    if position == len(line):
        raise _JsonSyntaxError(_NO_JSON)
    while line[position] != "}":
        key, position = _read_key(line, position)
        position = _after_blanks(line, _read_value(line, position, (*path, key), members))
        if line.startswith(",", position):
            position = _after_blanks(line, position + 1)
        elif position < len(line) and line[position] != "}":
            raise _JsonSyntaxError(NO_OBJECT)
        if position == len(line):
            raise _JsonSyntaxError(_NO_ARRAY)  # Loki gives this reason, although no array is involved.
    return position + 1


def _read_key(line: str, start: int) -> tuple[str, int]:
    """Parse the key and the colon at `start`, and return the key and the index at which its value begins."""
    if line[start] != '"':
        raise _JsonSyntaxError(NO_OBJECT)
    if not (quoted := _STRING.match(line, start)):
        raise _JsonSyntaxError(_NO_JSON)
    if (key := _unescaped(quoted[1])) is None:
        raise _JsonSyntaxError(_NO_KEY)
    colon = _after_blanks(line, quoted.end())
    value_start = _after_blanks(line, colon + 1)
    if not line.startswith(":", colon) or value_start >= len(line):
        raise _JsonSyntaxError(_NO_JSON)
    return key, value_start


def _read_value(line: str, start: int, path: tuple[str, ...], members: list[JsonMember]) -> int:
    """Add the JSON value at `start` to `members`, with its own members if it is an object, and return its end.

    A value that cannot be read is added as INVALID, with Loki's reason in place of its text.
    """
    if line[start] == "{":
        return _read_inner_object(line, start, path, members)

    if line[start] == '"':
        quoted = _STRING.match(line, start)
        if not quoted:
            members.append(JsonMember(path, JsonType.INVALID, _NO_STRING))
            return len(line)
        members.append(JsonMember(path, JsonType.STRING, quoted[1]))
        return quoted.end()

    if line[start] == "[":  # The elements of an array are not read.
        array_end = _end_of_block(line, start, "]")
        if array_end is None:
            members.append(JsonMember(path, JsonType.INVALID, _NO_ARRAY))
            return len(line)
        members.append(JsonMember(path, JsonType.ARRAY, line[start:array_end]))
        return array_end

    end = _BARE_VALUE.match(line, start).end()  # type: ignore[union-attr]
    word = line[start:end]
    if word == "null":
        members.append(JsonMember(path, JsonType.NULL, word))
    elif word in ("true", "false") or line[start] in "-0123456789":  # Only the first character of a number is checked.
        members.append(JsonMember(path, JsonType.SCALAR, word))
    else:
        members.append(JsonMember(path, JsonType.INVALID, _NO_VALUE))
    return end


def _read_inner_object(line: str, start: int, path: tuple[str, ...], members: list[JsonMember]) -> int:
    """Add the members of a nested object, and then the object itself, to `members`. Return the index after it.

    On a syntax error, it records where this object began, so that `_read_line` can drop its members.
    """
    if len(path) > DEEPEST:
        raise _JsonSyntaxError(NO_OBJECT)
    members_before = len(members)
    try:
        end = _read_object(line, start, path, members)
    except _JsonSyntaxError as error:
        error.outermost = start, members_before
        raise
    members.append(JsonMember(path, JsonType.OBJECT, line[start:end]))
    return end


def _end_of_block(line: str, start: int, closing: str) -> int | None:
    """The end of the array or the object at `start`, by counting its brackets; None if it has none."""
    depth = 0
    for token in _BRACKET_OR_STRING.finditer(line, start):
        if token[0] == '"':  # a string without an end
            break
        if token[0] == line[start]:
            depth += 1
        elif token[0] == closing:
            depth -= 1
            if not depth:
                return token.end()
    return None


def _after_blanks(line: str, position: int) -> int:
    return _BLANKS.match(line, position).end()  # type: ignore[union-attr]


def _unescaped(source: str) -> str | None:
    """The text of a JSON string, given without its quotes; None if an escape is invalid."""
    if "\\" not in source:
        return source
    if '"' in source:  # in an array, quotes are not escaped
        source = re.sub(r'\\.|"', lambda match: match[0] if len(match[0]) > 1 else '\\"', source)
    try:
        return as_unicode(_decode(f'"{source}"'))
    except ValueError:
        return None
