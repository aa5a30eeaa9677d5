"""Reads the literals of LogQL: strings, durations, JSON paths and templates. Each function raises RequestError."""

import re

from common.errors import RequestError
from common.query.loki.logql_syntax_tree import Placeholder, Template
from common.text import durations
from facade.loki.logql.metric_syntax_tree import UnsupportedError

MAX_PLACEHOLDERS = 200  # One template has at most this many.

_MAX_YEARS = 200  # A duration is at most this long.
_ESCAPE = re.compile(rb"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-7]{3}|.)")
_CHARACTER_ESCAPES = dict(zip('abfnrtv\\"', '\a\b\f\n\r\t\v\\"', strict=True))
_PATH_STEP = re.compile(r'(?:^|\.)([^.\[\]"\s]+)|\[\s*"([^"]+)"\s*\]')
_WHITESPACE = " \t\r\n"


def unquoted(literal: str) -> str:
    """The value of a string in backticks, or in quotes with the escapes of Go."""
    try:
        content = literal[1:-1].encode()
        return (content if literal[0] == "`" else _ESCAPE.sub(_unescaped, content)).decode()
    except (ValueError, OverflowError) as error:
        raise RequestError(
            rf'the string {literal[:100]} has an invalid escape; write a backslash as in "\\d+" or `\d+`'
        ) from error


def duration_ms(text: str) -> int:
    """The milliseconds of a duration such as `1h30m`."""
    nanoseconds = durations.typed_ns(text)
    if nanoseconds is None:
        raise RequestError(f"expected a duration such as 500ms, 5m or 1h30m, not {text[:100]!r}")
    milliseconds, remainder_ns = divmod(nanoseconds, durations.NS_PER_MS)
    if remainder_ns or nanoseconds > _MAX_YEARS * durations.TYPED_NANOSECONDS["y"]:
        raise UnsupportedError(f"the duration {text[:100]}", f"use whole milliseconds, up to {_MAX_YEARS} years")
    return milliseconds


def keys_of_path(path: str) -> tuple[str, ...]:
    """The keys in a JSON path such as `request.headers["User-Agent"]`."""
    rest = _PATH_STEP.sub("", path)  # whatever is not a key
    if re.search(r"\[\s*[0-9]+\s*\]", rest):
        raise UnsupportedError(f"the array index in the json path {path[:100]!r}", "an array is one field")
    if rest or not path:
        raise RequestError(f'expected a json path such as request.headers["User-Agent"], not {path[:100]!r}')
    return tuple(plain or quoted for plain, quoted in _PATH_STEP.findall(path))


def template_of(text: str) -> Template:
    """Parse a Go template such as `{{.user}} paid` into its literal texts and its placeholders.

    Only `{{.name}}` and `{{__line__}}` are supported. `{{- ` and ` -}}` remove the white space beside them.
    """
    # Each piece after a {{ is an action, its }}, and the literal text up to the next action.
    literal, *pieces = text.split("{{")
    if len(pieces) > MAX_PLACEHOLDERS:
        raise RequestError(f"a template is over the limit of {MAX_PLACEHOLDERS} placeholders")
    parts: list[str | Placeholder] = []
    for piece in pieces:
        action, closing, following = piece.partition("}}")
        if not closing:
            raise RequestError("a template has {{ without }}; write a label as {{.name}}")

        # A hyphen at either end of the action trims the literal text on that side.
        if re.match(r"-\s", action):
            literal = literal.rstrip(_WHITESPACE)
            action = action[1:]
        if re.search(r"\s-\Z", action):
            following = following.lstrip(_WHITESPACE)
            action = action[:-1]

        placeholder = re.fullmatch(r"\.(?P<label>[A-Za-z_]\w*)|__line__", action.strip(), re.ASCII)
        if not placeholder:
            raise UnsupportedError(
                "the template function or action {{" + action[:100] + "}}", "use {{.name}} or {{__line__}}"
            )
        parts += literal, Placeholder(placeholder["label"])  # For __line__, the label is None.
        literal = following
    return tuple(part for part in (*parts, literal) if part != "")


def _unescaped(escape: re.Match[bytes]) -> bytes:
    r"""The bytes that one of Go's escapes stands for, such as \n, \u00e9, \xff or \377; raises ValueError."""
    code = escape[1].decode()
    if code in _CHARACTER_ESCAPES:
        return _CHARACTER_ESCAPES[code].encode()
    if len(code) == 1:
        raise ValueError("unknown escape")
    if code[0] in "uU":
        return chr(int(code[1:], 16)).encode()
    if code[0] == "x":
        return bytes([int(code[1:], 16)])
    return bytes([int(code, 8)])
