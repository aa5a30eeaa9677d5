"""Validates the exceptions and the breadcrumbs of an event, so that their readers can rely on the type of each member.

The results have the protocol's own structure and names. Unknown members, and those of a wrong type, are left out.
"""

from typing import Any

from common.query.error_tracking.sentry_fields import DEBUG_ID, MAP_PROBLEM, MINIFIED
from facade.error_tracking.stored_events.lenient_value_readers import (
    as_entries,
    as_list,
    as_object,
    as_text,
    without_empty,
)
from facade.ingest.cooperative_yielding import checkpoint

Json = dict[str, Any]

_EXCEPTION_TEXTS = ("type", "module", "value")
_FRAME_TEXTS = ("filename", "abs_path", "module", "function", "context_line")
_BREADCRUMB_TEXTS = ("type", "category", "level", "message")
_MECHANISM_TYPES = {
    "type": str,
    "source": str,
    "handled": bool,
    "synthetic": bool,
    "is_exception_group": bool,
    "exception_id": int,
    "parent_id": int,
}
_FRAME_TYPES = {"lineno": int, "colno": int, "in_app": bool, "vars": dict}
_FRAME_TYPES |= dict.fromkeys((MINIFIED, DEBUG_ID, MAP_PROBLEM), str)  # These are ours, from source maps.


def exceptions_of(event: Json) -> list[Json]:
    """Return the exceptions of an event. The root cause comes first, and the one that was raised last comes last.

    Some SDKs put the stack trace beside the exception or the message, in the event itself or in one of its threads.
    A message with such a trace gets an exception that has only frames.
    """
    as_sent = event.get("exception")
    # SDKs send a list, or `{"values": [...]}`. Their predecessor, Raven, may send a single exception instead.
    is_single = isinstance(as_sent, dict) and "values" not in as_sent
    exceptions = valid_exceptions([as_object(as_sent)] if is_single else as_entries(as_sent))
    if exceptions and "stacktrace" in exceptions[-1]:
        return exceptions

    # The last exception has no stack trace, or there is no exception. Attach the trace that was sent separately.
    last = exceptions.pop() if exceptions else {}
    last_with_trace = {**last, "stacktrace": _separate_stacktrace(event)}
    return exceptions + valid_exceptions([last_with_trace])  # It is dropped if it is still empty.


def valid_exceptions(exceptions: list[Json]) -> list[Json]:
    """Reduce each exception to its known members with the right types, and drop those of which nothing remains."""
    return [valid for exception in exceptions if (valid := _valid_exception(exception))]


def valid_breadcrumbs(breadcrumbs: list[Json]) -> list[Json]:
    """Reduce each breadcrumb to its known members with the right types, and drop those of which nothing remains."""
    return [valid for breadcrumb in breadcrumbs if (valid := _valid_breadcrumb(breadcrumb))]


def frames_of(exception: Json) -> list[Json]:
    """Return the frames of an exception, the outermost first."""
    return as_entries(as_object(exception.get("stacktrace")).get("frames"))


def _separate_stacktrace(event: Json) -> object:
    """Find the stack trace of the event itself, or else that of the thread that has crashed or has sent the event."""
    threads = as_entries(event.get("threads"))
    crashed = [thread for thread in threads if thread.get("crashed")]
    current = [thread for thread in threads if thread.get("current")]
    return next((owner["stacktrace"] for owner in (event, *crashed, *current) if frames_of(owner)), None)


def _valid_exception(exception: Json) -> Json:
    """Copy an SDK's exception, keeping only the known members that are not empty, with their expected types."""
    # Let other requests run during a large event.
    checkpoint()
    frames = [valid for frame in frames_of(exception) if (valid := _valid_frame(frame))]
    return without_empty(
        {
            **_members_as_text(exception, _EXCEPTION_TEXTS),
            "mechanism": _members_of_expected_type(as_object(exception.get("mechanism")), _MECHANISM_TYPES),
            "stacktrace": without_empty({"frames": frames}),
        }
    )


def _valid_frame(frame: Json) -> Json:
    """Copy a stack frame, keeping only the known members that are not empty, with their expected types."""
    # Let other requests run during a long trace.
    checkpoint()
    return without_empty(
        {
            **_members_as_text(frame, _FRAME_TEXTS),
            **_members_of_expected_type(frame, _FRAME_TYPES),
            "pre_context": [as_text(line) for line in as_list(frame.get("pre_context"))],
            "post_context": [as_text(line) for line in as_list(frame.get("post_context"))],
        }
    )


def _valid_breadcrumb(breadcrumb: Json) -> Json:
    """Copy a breadcrumb (something that happened before the event), keeping only known members that are not empty."""
    # Let other requests run during a large event.
    checkpoint()
    timestamp = breadcrumb.get("timestamp")  # either seconds since 1970, or RFC 3339
    return without_empty(
        {
            "timestamp": timestamp if type(timestamp) in (str, int, float) else None,
            **_members_as_text(breadcrumb, _BREADCRUMB_TEXTS),
            "data": as_object(breadcrumb.get("data")),
        }
    )


def _members_as_text(members: Json, names: tuple[str, ...]) -> dict[str, str]:
    """Select the named members as text. One that is missing, or is not a string or a number, becomes empty."""
    return {name: as_text(members.get(name)) for name in names}


def _members_of_expected_type(members: Json, types: dict[str, type]) -> Json:
    """Select the members that have exactly the type that is listed for their name."""
    return {name: members[name] for name, wanted in types.items() if type(members.get(name)) is wanted}
