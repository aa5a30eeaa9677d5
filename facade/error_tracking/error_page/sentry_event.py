"""Reads what only a Sentry event has: frames with source lines and variables, breadcrumbs, and what was shortened.

Any writer can store fields with these names, so their JSON is validated again, as when an event arrives.
"""

import json
from collections.abc import Mapping

from common import ids
from common.formats.stack_trace_languages.parsing_helpers import PANIC
from common.formats.unwrap_inner_message import as_unicode
from common.query.error_tracking import sentry_fields as names
from common.query.error_tracking.exceptions.sentry_events import LANGUAGE_OF_PLATFORM, is_event
from common.query.error_tracking.root_cause_exception import root_cause
from facade.error_tracking.error_page.schema import (
    Breadcrumb,
    NamedValue,
    RaisedException,
    SourceLine,
    StackFrame,
    StackTraceBody,
)
from facade.error_tracking.stored_events.chains_and_frames import as_panic, chain_of, is_in_app, place_of, type_of
from facade.error_tracking.stored_events.exception_validation import (
    Json,
    frames_of,
    valid_breadcrumbs,
    valid_exceptions,
)
from facade.error_tracking.stored_events.lenient_value_readers import as_entries
from facade.error_tracking.stored_events.minified_frames import source_map_notes
from facade.ingest.parsing.record_times import ns_of

LAST_LINE = 10**9  # Line numbers from this one on are treated as invalid.
LAST_TIME_MS = 7_258_118_400_000  # Times after the year 2199 are treated as invalid.


def event_stack_of(fields: Mapping[str, object]) -> StackTraceBody | None:
    """Return the stack trace of a Sentry event, or None if its fields have no exception.

    The chain of causes comes first, beginning with the root cause. Other exceptions, such as the further members of an
    exception group, follow it.
    """
    exceptions = valid_exceptions(_decode_array_field(fields, names.EXCEPTION))
    if not exceptions:
        return None
    language = LANGUAGE_OF_PLATFORM.get(str(fields.get(names.PLATFORM)), "")
    printed_trace = str(fields.get(names.STACKTRACE, ""))
    chain = chain_of(exceptions, language)
    # Compare by identity, because two exceptions may have equal contents.
    chain_ids = set(map(id, chain))
    outside_chain = [exception for exception in exceptions if id(exception) not in chain_ids]
    # A Go panic is shown as one exception, the outermost. If that has no message, the printed trace supplies it.
    if language == "go" and printed_trace.startswith(f"{PANIC}: "):
        panic_message = printed_trace.partition("\n")[0].removeprefix(f"{PANIC}: ")
        chain = [as_panic(chain[-1], panic_message)]

    raised = [_convert_exception(exception, language, is_outside_chain=False) for exception in chain]
    raised += [_convert_exception(exception, language, is_outside_chain=True) for exception in outside_chain]
    field = names.STACKTRACE if printed_trace else names.EXCEPTION
    return StackTraceBody(language=language or None, field=field, exceptions=raised, text=printed_trace)


def breadcrumbs_of(fields: Mapping[str, object]) -> list[Breadcrumb]:
    """Return what a program did before an event, the oldest first."""
    return [
        Breadcrumb(
            time=_time_of(entry.get("timestamp")),
            level=entry.get("level"),
            category=entry.get("category") or entry.get("type"),
            message=entry.get("message", ""),
            data=_named_values(entry.get("data", {})),
        )
        for entry in valid_breadcrumbs(_decode_array_field(fields, names.BREADCRUMBS))
    ]


def shortened_parts(fields: Mapping[str, object]) -> list[str]:
    """Name the parts of an event that were cut to fit into a message, such as "breadcrumbs"."""
    return [part for part in str(fields.get(names.SHORTENED, "")).split(",") if part]


def minification_notes(fields: Mapping[str, object]) -> list[str]:
    """Say which source maps an event has lacked, and warn if its minified frames may mix several bugs."""
    if LANGUAGE_OF_PLATFORM.get(str(fields.get(names.PLATFORM))) != "node":
        return []
    chain = chain_of(valid_exceptions(_decode_array_field(fields, names.EXCEPTION)), "node")
    cause = root_cause("", fields)
    return list(source_map_notes(chain, is_bundled=bool(cause and cause.is_minified and not cause.fingerprint)))


def _decode_array_field(fields: Mapping[str, object], name: str) -> list[Json]:
    """Decode the JSON array of objects in the field `name` of a Sentry event.

    Return [] if the record is not an event, or if that field is missing or invalid.
    """
    if not is_event(fields):
        return []
    try:
        # JSON can escape half a surrogate pair, which cannot be sent as UTF-8. Decoding and encoding it turns such
        # escapes into characters, which `as_unicode` then replaces.
        text = json.dumps(json.loads(str(fields.get(name, "[]"))), ensure_ascii=False)
        return as_entries(json.loads(as_unicode(text)))
    except (ValueError, RecursionError):
        return []


def _convert_exception(exception: Json, language: str, *, is_outside_chain: bool) -> RaisedException:
    """Convert an exception of a Sentry event to its form on the page, with the innermost frame first."""
    name = type_of(language, exception)
    message = exception.get("value", "")
    frames = [_convert_frame(frame, language) for frame in reversed(frames_of(exception))]
    text = ": ".join(filter(None, (name, message)))
    return RaisedException(name, message, frames, text, beside=is_outside_chain)


def _convert_frame(frame: Json, language: str) -> StackFrame:
    """Convert a stack frame of a Sentry event to its form on the page.

    Its `text` looks like "cart.py:12 in pay", followed by that line of source code if the event has it.
    """
    path, function = place_of(language, frame)
    # The sender can write any number. Treat an implausible one as unknown.
    line = frame["lineno"] if 0 < frame.get("lineno", 0) < LAST_LINE else None
    # A minified script has all its code in a few lines, so only the column tells its frames apart.
    column = frame["colno"] if line and language == "node" and 0 < frame.get("colno", 0) < LAST_LINE else None
    position = ":".join(str(part) for part in (path, line, column) if part) if path else ""
    text = " in ".join(filter(None, (position, function))) or "?"
    source_line = frame.get("context_line", "").strip()
    if source_line:
        text += f"\n    {source_line}"
    return StackFrame(
        path=path or None,
        function=function or None,
        line=line,
        in_app=is_in_app(frame, language),
        text=text,
        source=_source_lines(frame, line) if line and "context_line" in frame else [],
        variables=_named_values(frame.get("vars", {})),
        column=column,
        minified=frame.get(names.MINIFIED),
    )


def _source_lines(frame: Json, line_number: int) -> list[SourceLine]:
    """Number the lines of source code in a frame of a Sentry event.

    The frame has its own line (`context_line`), whose number is `line_number`, and perhaps some lines before and after
    it.
    """
    before = frame.get("pre_context", [])
    texts = [*before, frame["context_line"], *frame.get("post_context", [])]
    return [SourceLine(number, text) for number, text in enumerate(texts, start=line_number - len(before))]


def _named_values(values: Json) -> list[NamedValue]:
    """List variables or the data of a breadcrumb. A value that is not a string becomes its JSON."""
    return [
        NamedValue(name, value if isinstance(value, str) else json.dumps(value, ensure_ascii=False))
        for name, value in values.items()
    ]


def _time_of(timestamp: object) -> str | None:
    """Format the timestamp of a breadcrumb. Return None if it is missing or implausible."""
    time_ms = ns_of(timestamp) // 10**6
    return ids.text_of_ms(time_ms) if 0 < time_ms < LAST_TIME_MS else None
