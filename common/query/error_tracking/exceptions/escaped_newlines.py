r"""Reads a stack trace that was logged as one line, with `\n` or `#012` in place of its line breaks.

Apache and rsyslog escape line breaks like that, and so does JSON at the end of a line.
"""

from common.query.error_tracking.exceptions import from_fields, from_text
from common.query.error_tracking.exceptions.from_text import Raised
from common.text.lazy_regex import lazy_regex

ESCAPINGS = 2  # JSON in Apache's log is escaped twice.

_BACKSLASH_ESCAPE = lazy_regex(r'\\[nrt"\\]')
_OCTAL_ESCAPE = lazy_regex("#01[125]")
_CHARACTERS = {"\\n": "\n", "\\r": "", "\\t": "\t", '\\"': '"', "\\\\": "\\", "#012": "\n", "#015": "", "#011": "\t"}

Trace = tuple[Raised, str]  # a root cause, and the text in which it was found


def trace_in(text: str) -> Trace | None:
    """Find a stack trace in a text, undoing escaped line breaks if necessary.

    Returns: the root cause and the (possibly unescaped) text that it was read from, or None if the text has no frames.
    """
    if text.startswith(('["', "[{")) and (raised := from_fields.in_array(text, from_text.in_trace)):
        return raised, text
    raised = from_text.in_trace(text)
    trace = text
    if raised and "\n" in text:  # Its escapes are part of a message or of source code.
        return raised, trace

    # Undo up to two levels of escaping, as for JSON inside Apache's log. The result replaces the first reading only if
    # it is more complete, because a Windows path such as `C:\new` merely looks escaped.
    for _ in range(ESCAPINGS):
        if "#012" not in text and "\\n" not in text:
            break
        escape = _OCTAL_ESCAPE if text.count("#012") >= text.count("\\n") else _BACKSLASH_ESCAPE
        text = escape.sub(lambda match: _CHARACTERS[match[0]], text)
        unescaped = from_text.in_trace(text) if "\n" in text else None
        if unescaped and (not raised or _completeness(unescaped, text) > _completeness(raised, trace)):
            return unescaped, text
    return (raised, trace) if raised else None


def _completeness(raised: Raised, text: str) -> tuple[bool, int, bool]:
    """Return a sort key that is higher the more of a stack trace was parsed from `text` into `raised`."""
    has_several_breaks = text.count("\n") > 1  # One may come from wrongly unescaping the class `App\news\Gone`.
    return bool(raised.type), len(raised.frames), has_several_breaks
