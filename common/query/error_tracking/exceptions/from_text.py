"""Reads an exception that is printed in a text, by trying the reader of each programming language.

`in_trace` reads a whole stack trace. `mentioned_in` finds an exception that is only named, without frames.
"""

from common.formats.stack_trace_languages.builtin.php import PLACE_CHARACTERS
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import Raised
from common.formats.stack_trace_languages.parsing_helpers import EXCEPTION_NAME, MENTIONED, PANIC

__all__ = ["EXCEPTION_NAME", "LINE_CHARACTERS", "PANIC", "PLACE_CHARACTERS", "Raised", "in_trace", "mentioned_in"]

LINE_CHARACTERS = 600  # Only the start of a longer line is read, which bounds the time that a pattern takes

_IN_ORDER = sorted(LANGUAGES.items(), key=lambda item: not item[1].quotes_others)


def in_trace(text: str) -> Raised | None:
    """Return the root cause of the stack trace in a text, or None if no language finds any frames.

    A language is tried only if the text contains one of its markers. The first result with both frames and an exception
    type wins. Otherwise the first one with frames is used.
    """
    # Long lines are truncated to bound the time of the patterns. That is done once for all languages, except those that
    # need more than the start of a line, and so have their own `shorten`.
    truncated: list[str] = []
    untyped = None
    for name, language in _IN_ORDER:
        if not any(map(text.__contains__, language.marks)):
            continue
        if shorten := language.shorten:
            lines = [line.rstrip() for line in text.split("\n")]
            lines = [shorten(line, LINE_CHARACTERS) if len(line) > LINE_CHARACTERS else line for line in lines]
        else:
            truncated = truncated or [line[:LINE_CHARACTERS].rstrip() for line in text.split("\n")]
            lines = truncated
        raised = language.read(lines)
        if raised.frames and raised.type:
            return _completed(raised, name)
        if raised.frames:
            untyped = untyped or _completed(raised, name)
    return untyped


def mentioned_in(text: str) -> Raised | None:
    """Return the exception that the first three lines of a text name without frames, or None.

    An example is `cannot pay: KeyError: 'total'`.
    """
    lines = [line[:LINE_CHARACTERS].rstrip() for line in text.split("\n", 3)[:3]]
    for line in lines:
        may_name_exception = "Error" in line or "Exception" in line  # This spares most lines the slow pattern.
        if may_name_exception and (match := MENTIONED.search(line)):
            return Raised(match["type"], match["message"] or "", match[0])
    for name, language in _IN_ORDER:
        if language.read_without_frames and (raised := language.read_without_frames(lines)):
            return _completed(raised, name)
    return None


def _completed(raised: Raised, language: str) -> Raised:
    """Fill in `language` and `line`. Without a message `line` stays empty, so that the caller searches the fields."""
    line = raised.line
    if raised.message and not line:
        line = f"{raised.type}: {raised.message}" if raised.type else raised.message
    return raised._replace(line=line, language=language)
