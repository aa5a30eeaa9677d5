"""Finds the line of source code at which a Sentry event has failed, if a source map has supplied that."""

from collections.abc import Mapping

import msgspec

from common.formats import sentry_fields as names
from common.formats.exceptions.sentry_events import COMPONENT_STACK, is_event


class _Frame(msgspec.Struct):
    filename: str = ""
    lineno: int = 0
    in_app: bool = False
    context_line: str = ""
    minified: str = ""


class _Stack(msgspec.Struct):
    frames: list[_Frame] = []


class _Exception(msgspec.Struct):
    type: str = ""
    stacktrace: _Stack = msgspec.field(default_factory=_Stack)


def mapped_source_line(fields: Mapping[str, object]) -> str:
    """Return the application's innermost line of the root cause, as in `src/cart.ts:5: return item.price;`, or ""."""
    if not is_event(fields):
        return ""
    try:
        exceptions = msgspec.json.decode(str(fields.get(names.EXCEPTION, "[]")), type=list[_Exception])
    except (msgspec.DecodeError, UnicodeError, RecursionError):  # Any writer can store a field of this name.
        return ""
    stacks = (exception.stacktrace for exception in exceptions if not exception.type.startswith(COMPONENT_STACK))
    frame = next((frame for stack in stacks for frame in reversed(stack.frames) if frame.in_app), None)
    if not (frame and frame.minified and frame.context_line):
        return ""
    return f"{frame.filename}:{frame.lineno}: {frame.context_line.strip()}"
