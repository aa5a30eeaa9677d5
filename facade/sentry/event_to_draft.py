"""Makes the draft of a record from a Sentry event, which is an exception or a message with its circumstances."""

import itertools
import re
import uuid
from typing import Any

from common.query.error_tracking import sentry_fields as names
from common.query.levels.log_level_from_fields import ERROR
from facade.error_tracking.stored_events.exception_validation import Json, exceptions_of, valid_breadcrumbs
from facade.error_tracking.stored_events.lenient_value_readers import (
    as_entries,
    as_level,
    as_list,
    as_mapping,
    as_object,
    as_text,
    as_uuid,
)
from facade.ingest.encoding.fields import json_of
from facade.sentry.draft_to_record import GIVEN_FINGERPRINT, RecordDraft
from facade.sentry.payload_decoding import Payload

NO_TEXT = "event without a message"

# The members that are stored, in whole or in part. Nobody misses the others, such as `modules`, if they are pruned.
_STORED_MEMBERS = {
    *("message", "logentry", "exception", "stacktrace", "threads", "breadcrumbs", "fingerprint", "transaction"),
    *("user", "tags", "request", "extra", "contexts", "release", "environment", "logger", "server_name"),
}
_PLACEHOLDER = re.compile(r"%(?:\((?P<name>\w+)\))?[sdrf]|\{(?P<index>\d*)\}")  # `%s`, `%(name)s`, `{}` or `{0}`
_INFER_ADDRESS = "{{auto}}"  # asks the server to use the sender's address, which we do not store


def event_draft(payload: Payload, envelope_id: str = "") -> RecordDraft:
    """Make the draft of an event. `envelope_id` is the event id in the envelope's headers, which takes precedence."""
    event = payload.members
    event_id = envelope_id or as_uuid(event.get("event_id")) or uuid.uuid4().hex
    exceptions = exceptions_of(event)
    raised = exceptions[-1] if exceptions else {}  # The earlier ones are its causes.
    trace = as_object(as_object(event.get("contexts")).get("trace"))

    # The order matters: if the plain fields are too large even after truncation, the last ones are dropped.
    fields = {
        names.HOST: as_text(event.get("server_name")),
        names.EXCEPTION_TYPE: raised.get("type"),
        names.EXCEPTION_MESSAGE: raised.get("value") if "type" in raised else None,
        names.PLATFORM: as_text(event.get("platform")),
        names.TEMPLATE: "" if "type" in raised else _template_of(event),
        names.RELEASE: as_text(event.get("release")),
        names.ENVIRONMENT: as_text(event.get("environment")),
        names.TRACE_ID: as_text(trace.get("trace_id")),
        names.SPAN_ID: as_text(trace.get("span_id")),
        names.LOGGER: as_text(event.get("logger")),
        names.TRANSACTION: as_text(event.get("transaction") or event.get("culprit")),
        names.SDK: _sdk_of(event),
        names.USER: _user_of(event),
        names.REQUEST: _request_of(event),
        names.TAGS: as_mapping(event.get("tags")),
        names.EXTRA: as_object(event.get("extra")),
        names.CONTEXTS: _contexts_of(event),
        names.EXCEPTION: exceptions,
        names.BREADCRUMBS: valid_breadcrumbs(as_entries(event.get("breadcrumbs"))),
        # This one is only used to group the event, and is not stored.
        GIVEN_FINGERPRINT: [as_text(part) for part in as_list(event.get("fingerprint"))],
    }
    return RecordDraft(
        text=_message_of(event) or _summary_of(raised) or NO_TEXT,
        level=as_level(event.get("level"), default=ERROR),
        timestamp=event.get("timestamp"),
        fields=fields,
        # With this idempotency key, an event that is sent again is stored only once.
        key=f"sentry-event-{event_id}",
        event_id=event_id,
        shortened=frozenset(payload.pruned & _STORED_MEMBERS),
    )


def _summary_of(exception: Json) -> str:
    """Return `Type: value`, or whichever of the two the exception has."""
    return ": ".join(exception[name] for name in ("type", "value") if name in exception)


def _message_of(event: Json) -> str:
    """Return the message of an event, or "". It is a string, or an object with a template and its parameters."""
    message = event.get("logentry") or event.get("message")
    if not isinstance(message, dict):
        return as_text(message).strip()
    formatted = as_text(message.get("formatted"))
    return (formatted or _interpolated(as_text(message.get("message")), message.get("params"))).strip()


def _template_of(event: Json) -> str:
    """Return the template of a logger's call, such as "cannot sync %s", or "" if the message has no parameters."""
    message = as_object(event.get("logentry") or event.get("message"))
    template = as_text(message.get("message")).strip()
    return template if template != _message_of(event) else ""


def _interpolated(template: str, parameters: object) -> str:
    """Replace the placeholders of a template with its parameters, which are a list or an object.

    For example, "user %s" with ["ann"] gives "user ann", and so does "user %(name)s" with {"name": "ann"}. A
    placeholder such as `{1}` names an index in the list.

    Each parameter is used at most once, so that a small event cannot make a huge text. For the same reason this avoids
    Python's own formatting, in which `%999999999s` takes a gigabyte.
    """
    unused = {str(index): value for index, value in enumerate(as_list(parameters))} | as_object(parameters)
    next_indexes = map(str, itertools.count())

    def replacement(placeholder: re.Match[str]) -> str:
        """Use up the parameter for a placeholder. If none is left, the placeholder stays as it is."""
        key = placeholder["name"] or placeholder["index"] or next(next_indexes)
        value = unused.pop(key, placeholder[0])
        return value if isinstance(value, str) else json_of(value)

    return _PLACEHOLDER.sub(replacement, template)


def _sdk_of(event: Json) -> str:
    """Return the name and version of the SDK that has sent the event, such as `sentry.python 2.19.0`."""
    sdk = as_object(event.get("sdk"))
    return f"{as_text(sdk.get('name'))} {as_text(sdk.get('version'))}".strip()


def _user_of(event: Json) -> Json:
    """Return the event's user, without an `ip_address` that only asks the server to fill in the sender's address."""
    user = as_object(event.get("user"))
    return {name: value for name, value in user.items() if (name, value) != ("ip_address", _INFER_ADDRESS)}


def _request_of(event: Json) -> dict[str, Any]:
    """Return the event's description of the HTTP request, with its method and URL first.

    Headers, cookies and query parameters that were sent as pairs become objects: `[["a", "1"]]` gives `{"a": "1"}`.
    """
    # The two None values only reserve the first places, because the last fields are dropped if there are too many.
    request = {"method": None, "url": None, **as_object(event.get("request"))}
    for name in ("headers", "cookies", "query_string"):
        if isinstance(request.get(name), list):
            request[name] = as_mapping(request[name])
    return request


def _contexts_of(event: Json) -> Json:
    """Return the contexts, such as the browser or the runtime, except `trace`, whose ids get fields of their own."""
    return {name: context for name, context in as_object(event.get("contexts")).items() if name != "trace"}
