"""Reads a stack trace that a logger has written as a JSON array.

The array may hold the lines of a printed trace, Monolog's `file.php:12` places, frames as objects, or the exceptions
that structlog writes. `common.query.error_tracking.exceptions.from_fields` recognises the same forms for kinds.
"""

import json
import re
from typing import Any

from common.query.error_tracking.exceptions.from_text import Raised
from common.text.lazy_regex import lazy_regex
from facade.error_tracking.error_page.schema import StackFrame
from facade.error_tracking.error_page.stack_traces import parse_printed_traces
from facade.error_tracking.error_page.stack_traces.exception_sections import (
    LINE_NUMBER,
    TraceSection,
    build_frame,
    parse_frame,
    text_only_frame,
)

PHP_PLACE = lazy_regex(rf"(?P<path>\S+\.php):{LINE_NUMBER}$")

_PATH_NAMES = ("filename", "file", "fileName", "source")
_CLASS_NAMES = ("class", "className")
_FUNCTION_NAMES = ("function", "method", "methodName", "func", "name")
_LINE_NAMES = ("line", "lineno", "lineNumber")


def sections_of(text: str, raised: Raised) -> list[TraceSection] | None:
    """Divide a stack trace that is a JSON array into one section for each exception. Return None for any other text.

    `raised` is the root cause that has already been found in `text`. Only its language is needed to choose a parser.
    """
    if not text.startswith(('["', "[{")):
        return None
    try:
        items = json.loads(text)
    except (ValueError, RecursionError):
        return None

    # Strings are the lines of a printed trace, or, if no language was recognised, Monolog's places such as
    # `cart.php:12`.
    if all(isinstance(item, str) for item in items):
        if raised.language:
            return parse_printed_traces.sections_of("\n".join(items), raised)
        frames = [parse_frame(item, [PHP_PLACE], "php") or text_only_frame(item) for item in items]
        return [TraceSection(frames=frames)]

    # structlog writes an object for each exception, with the root cause last.
    if all(isinstance(item, dict) and "exc_type" in item for item in items):
        return [
            TraceSection(str(item["exc_type"]), str(item.get("exc_value", "")), frames=_frames(item.get("frames")))
            for item in reversed(items)
        ]

    # Any other array is taken as the frames of a single exception.
    return [TraceSection(frames=_frames(items))]


def _frames(items: Any) -> list[StackFrame]:
    """Convert a list of JSON objects to frames, the innermost first. Python's frames are reversed to get that order."""
    if not isinstance(items, list):
        return []
    frames = [_frame(item) for item in items]
    is_python = any(frame.path and frame.path.endswith(".py") for frame in frames)
    return frames[::-1] if is_python else frames


def _frame(item: Any) -> StackFrame:
    """Convert an item such as {"file": "cart.py", "function": "pay", "line": 12} to a frame.

    Loggers name these keys differently, so several names are tried for each. An item with neither a path nor a function
    becomes a *remark*, a frame that has only a text.
    """
    text = json.dumps(item, ensure_ascii=False)
    if not isinstance(item, dict):
        return text_only_frame(text)
    path = _first_value(item, _PATH_NAMES)
    function = ".".join(filter(None, (_first_value(item, _CLASS_NAMES), _first_value(item, _FUNCTION_NAMES))))
    line = _first_value(item, _LINE_NAMES)
    is_line_number = re.fullmatch(LINE_NUMBER, line)
    if not path and not function:
        return text_only_frame(text)
    return build_frame(path, function, line if is_line_number else None, text, language="")


def _first_value(item: dict[str, object], names: tuple[str, ...]) -> str:
    """Return as text the first string or integer that `item` has under one of `names`, or an empty text."""
    return next((str(value) for value in map(item.get, names) if isinstance(value, str | int)), "")
