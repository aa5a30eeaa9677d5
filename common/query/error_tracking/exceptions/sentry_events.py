"""Reads the exception and the fingerprint of a record that was an event of a Sentry SDK.

An event has many fields that mention other errors, such as its breadcrumbs and its tags. None of them may decide its
kind, so only those in FIELDS are read. `facade.sentry.grouping_fields` has derived them when the event arrived.
"""

from collections.abc import Mapping

from common.formats.stack_trace_languages.parsing_helpers import PANIC
from common.query.error_tracking import sentry_fields as names
from common.query.error_tracking.exceptions import from_text
from common.query.error_tracking.exceptions.from_text import LINE_CHARACTERS, Raised

FIELDS = (names.FINGERPRINT, names.FRAME, names.PLATFORM, names.STACKTRACE, names.TEMPLATE)
DEFAULT = "{{ default }}"  # In a fingerprint, this stands for the kind that the event would have without one.
# React's SDK lists the components around an error as a cause, whose type begins like this.
COMPONENT_STACK = "React ErrorBoundary "
BEFORE_EFFECT = "Which led to: "  # precedes each exception but the root cause, in traces that begin with that
KIND_CHARACTERS = 399  # A kind is cut to this length, and a fingerprint must survive that.

# SDKs name their platform. These are our names for the languages of the platforms.
LANGUAGE_OF_PLATFORM = {
    **{name: name for name in ("python", "node", "java", "go", "php", "ruby", "elixir")},
    "javascript": "node",
    "csharp": "dotnet",
}
# The traces of these languages are printed as their runtimes do it. Of Go's, only those of panics are.
_PRINTED_NATIVELY = ("python", "node", "java")


def is_event(fields: Mapping[str, object]) -> bool:
    """True for the fields of an event. Each event has a fingerprint, even if that is only DEFAULT."""
    return names.FINGERPRINT in fields


def raised_in(trace: str, platform: str) -> Raised:
    """Return the original exception in the stack trace of a Sentry event. `platform` is the SDK's, such as "python".

    For some languages, the trace is laid out as their runtime would print it. It is then parsed like a logged trace, so
    that the same bug is grouped together whichever way it arrives. Any other trace names the exception in its first
    line, as in "TypeError: no fee".
    """
    language = LANGUAGE_OF_PLATFORM.get(platform, "")
    is_go_panic = language == "go" and trace.startswith(f"{PANIC}: ")
    has_layout_of_runtime = language in _PRINTED_NATIVELY or is_go_panic
    raised = from_text.in_trace(trace) if has_layout_of_runtime else None
    if raised and raised.type:
        return raised

    line = _exception_line(trace)
    name, _, message = line.partition(": ")
    frames = raised.frames if raised else ()
    has_renamed_frames = bool(raised and raised.has_renamed_frames)
    return Raised(name, message, line, frames, language=language, has_renamed_frames=has_renamed_frames)


def _exception_line(trace: str) -> str:
    """Return the line of a stack trace that names the exception, such as "TypeError: no fee", or "" if there is none.

    That is the first line with any text, apart from the title and the indented frames that Python prints above it.
    """
    for whole_line in trace.split("\n"):
        line = whole_line[:LINE_CHARACTERS]
        if line.strip() and not line.startswith((" ", "Traceback (")):
            return line
    return ""


def outer_message(trace: str) -> str:
    """Return the message of the exception that was raised last, if the trace lists it below its causes; else ""."""
    _, separator, rest = trace.rpartition(f"\n{BEFORE_EFFECT}")
    return rest[:LINE_CHARACTERS].partition("\n")[0].partition(": ")[2] if separator else ""


def custom_fingerprint(fields: Mapping[str, object]) -> str:
    """Return the fingerprint that a program has chosen for an event, or "" if it has left the grouping to us.

    A fingerprint of only "{{ default }}" (DEFAULT) asks for the usual grouping, so it counts as none.
    """
    fingerprint = " ".join(str(fields.get(names.FINGERPRINT, "")).split())
    return "" if fingerprint == DEFAULT else fingerprint


def custom_kind(fingerprint: str, default_kind: str) -> str:
    """Return the text by which Sentry events are grouped (their *kind*) if the program has set a fingerprint.

    The fingerprint "bank, timeout" gives `[bank, timeout]`. The part "{{ default }}" stands for `default_kind`, the
    kind without a fingerprint, so "{{ default }}, eu" may give `KeyError at a.py:f [eu]`. The brackets keep the result
    apart from the kinds of other records.
    """
    parts = fingerprint.split(", ")
    bracketed = f"[{', '.join(part for part in parts if part != DEFAULT)}]"[:KIND_CHARACTERS]
    if DEFAULT not in parts:
        return bracketed
    room = max(KIND_CHARACTERS - len(bracketed) - 1, 0)
    return f"{default_kind[:room]} {bracketed}".lstrip()
