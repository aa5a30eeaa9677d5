"""Reads an exception that a logger has divided into fields, such as `thrown.name` and `thrown.message`.

Loggers nest the exception under any name. So a field is recognised only by the last part of its name, and by whether
its value looks like a class. This module also reads exceptions and frames that were logged as a JSON array.
"""

import functools
import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from common.query.error_tracking.exceptions import from_text
from common.query.error_tracking.exceptions.from_text import Raised
from common.query.error_tracking.exceptions.identifying_stack_frame import Frame
from common.text.lazy_regex import lazy_regex

CACHED_NAMES = 2_048
DEPTH = 8  # limit on the nesting of objects that are flattened

_MEMBER = lazy_regex(
    r"(?is)(.*?)[._-]?(?:(?P<type>type|class(?:_?name)?|name|kind)|(?P<message>message|msg|value)|(?P<file>file))$"
)
_OWNER = lazy_regex(r"(?i)(?<![a-z])(?:err(?:or)?|exc(?:eption)?|throw(?:n|able))(?:\.(?:cause|previous))*$")
_NESTING = lazy_regex(r"(?i)cause|previous|inner")
_EXCEPTION_NAME = lazy_regex(from_text.EXCEPTION_NAME)
_CLASS_NAME = lazy_regex(r"(?=[^A-Z]*+[A-Z]|.*\.)(?=.*[a-z])\*?[\w$.:\\<>]{1,200}")  # unlike `timeout` or `ENOENT`
_PLACE = lazy_regex(r"(\S+\.php):\d+")
_PATH_NAMES = ("filename", "file", "fileName", "source")
_FUNCTION_NAMES = ("function", "method", "methodName", "func", "name")


class Declaration(NamedTuple):
    """An exception that is divided into fields, with the details that `Raised` leaves out.

    Attributes:
        type_field: the name of the field that has the type.
        whole_message: all lines of the message.
        place: the file and the line, such as `/app/Cart.php:12`, or "".
    """

    raised: Raised
    type_field: str
    whole_message: str
    place: str


@functools.lru_cache(CACHED_NAMES)
def member_of(name: str) -> tuple[str, str]:
    """Split a field's name into the object that it belongs to and its role, which is "type", "message" or "file".

    For example, `err.className` gives ("err", "type"). A name without such a role gives (name, "").
    """
    match = _MEMBER.match(name)
    return (match[1], match.lastgroup or "") if match else (name, "")


def declares_type(name: str) -> bool:
    """True for a field such as `exc_type`, whose class need not end in `Error`."""
    owner, role = member_of(name)
    return role == "type" and bool(_OWNER.search(owner))


def causes_first(fields: Mapping[str, str]) -> list[str]:
    """The names of the fields, with `err.cause.stack` before `err.stack`, whatever their stored order is."""
    return sorted(fields, key=lambda name: (-len(_NESTING.findall(name)), name))


def declared_in(fields: Mapping[str, str]) -> Raised | None:
    """Return only the exception of `declaration_in`, or None."""
    declaration = declaration_in(fields)
    return declaration.raised if declaration else None


def declaration_in(fields: Mapping[str, str]) -> Declaration | None:
    """Return the innermost exception whose type is in a field of its own, such as `err.type`, or None.

    Its message and its file are taken from the sibling fields, such as `err.message` and `err.file`.
    """
    # Key each field's name by its owner and its role, such as ("err", "type").
    names = {member_of(name): name for name in causes_first(fields)}
    members = {member: fields[name] for member, name in names.items()}
    for (owner, role), value in members.items():
        if role != "type":
            continue
        # Under an owner that is named like an error, any class name counts. Elsewhere it must look like an exception's.
        type_pattern = _CLASS_NAME if _OWNER.search(owner) else _EXCEPTION_NAME
        if not type_pattern.fullmatch(value):
            continue

        whole_message = (members.get((owner, "message")) or fields.get(owner, "")).removeprefix(f"{value}: ")
        message = whole_message.partition("\n")[0]
        line = f"{value}: {message}" if message else value
        place = _PLACE.fullmatch(members.get((owner, "file"), ""))  # Monolog leaves it out of the trace
        frames = [Frame(path=place[1], function="")] if place else []
        raised = Raised(value, message, line, frames)
        return Declaration(raised, names[owner, role], whole_message, place[0] if place else "")
    return None


def in_array(text: str, in_trace: Callable[[str], Raised | None] = from_text.in_trace) -> Raised | None:
    """Read an exception from a JSON array. Return None if the text is not such an array.

    The array may hold the lines of a trace, `file.php:12` locations, frames as objects, or the exceptions that
    structlog writes. `in_trace` parses the first of these forms.
    """
    try:
        items = json.loads(text)
    except (ValueError, RecursionError):
        return None
    if all(isinstance(item, str) for item in items):
        places = [Frame(place[1], "") for item in items if (place := _PLACE.fullmatch(item))]
        return Raised(frames=places) if places else in_trace("\n".join(items))
    if not all(isinstance(item, dict) for item in items):
        return None
    if "exc_type" in items[-1]:
        return _from_structlog(items)
    frames = _frames(items)
    return Raised(frames=frames) if frames else None


def _from_structlog(chain: list[dict[str, object]]) -> Raised:
    """Return the root cause of a chain of exceptions that structlog has logged as JSON objects.

    Each object is like `{"exc_type": "KeyError", "exc_value": "'vat'", "frames": [...]}`, and the last one is the root
    cause. The result has the frames of the whole chain, starting with those of the root cause.
    """
    frames: list[Frame] = []
    for exception in reversed(chain):
        frames += _frames(exception.get("frames"))
    cause = chain[-1]
    cause_fields = {name: str(cause.get(name, "")) for name in ("exc_type", "exc_value")}
    # `declared_in` reads these like a record's own fields, and gives None if the type does not look like a class.
    root = declared_in(cause_fields) or Raised()
    return root._replace(frames=frames)


def flattened(members: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, str]]:
    """Yield (name, text) for each value in nested objects, with dotted names such as `err.code`. Nulls are skipped."""
    for name, value in members.items():
        if isinstance(value, dict):
            if prefix.count(".") < DEPTH:
                yield from flattened(value, f"{prefix}{name}.")
        elif value is not None:
            yield prefix + name, value if isinstance(value, str) else json.dumps(value, default=str)


def _frames(items: Any) -> list[Frame]:
    """Convert a list of JSON objects with a file, a line and a function to frames, with the innermost first.

    Other items are skipped. Python lists its innermost frame last, so its order is reversed.
    """
    frames = []
    for item in items if isinstance(items, list) else ():
        if isinstance(item, dict) and not item.keys().isdisjoint(("line", "lineno", "lineNumber")):
            function = filter(None, (_first_string(item, ("class", "className")), _first_string(item, _FUNCTION_NAMES)))
            if path := _first_string(item, _PATH_NAMES):
                frames.append(Frame(path, ".".join(function)))
    is_python = any(frame.path.endswith(".py") for frame in frames)
    return frames[::-1] if is_python else frames


def _first_string(item: dict[str, object], names: tuple[str, ...]) -> str:
    return next((value for value in map(item.get, names) if isinstance(value, str)), "")
