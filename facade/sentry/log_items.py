"""Makes the drafts of records from a `log` item, which is a batch of the lines that a program has logged."""

from itertools import islice

from common.errors import RequestError, TooLargeError
from common.query.error_tracking import sentry_fields as names
from common.query.levels.log_level_from_fields import ERROR, FATAL, INFO
from facade.error_tracking.stored_events.lenient_value_readers import as_level, as_object, as_text
from facade.ingest import json_decoding
from facade.ingest.json_decoding import Raw
from facade.sentry.draft_to_record import RecordDraft
from facade.sentry.payload_decoding import Payload, refuse_huge_invalid_json

MAX_LOGS = 10_000  # in one item; SDKs send at most 1,000
NO_TEXT = "log without a message"

# These attributes get the fields that they have in an event, so that one query finds both.
_FIELD_OF_ATTRIBUTE = {
    "server.address": names.HOST,
    "sentry.server.address": names.HOST,  # as Go's SDK names it
    "sentry.release": names.RELEASE,
    "sentry.environment": names.ENVIRONMENT,
    "sentry.trace.parent_span_id": names.SPAN_ID,
    "logger.name": names.LOGGER,
    "user.id": names.USER_ID,
    "user.email": names.USER_EMAIL,
    "user.name": names.USER_NAME,
}


def split_logs(payload: Raw) -> list[Raw]:
    """Split the payload of a `log` item into the JSON of each log. Raises RequestError if it is malformed."""
    refuse_huge_invalid_json(payload, "a log item")
    logs = json_decoding.members(payload, "items").get("items", b"")
    # `kind` gives the first character of a JSON value, without decoding it.
    if json_decoding.kind(logs) != b"[":
        raise RequestError('a log item must look like {"items":[{"body":"disk full"}]}')
    first_logs = list(islice(json_decoding.each_item(logs), MAX_LOGS + 1))
    if len(first_logs) > MAX_LOGS:
        raise TooLargeError(f"a log item is over the limit of {MAX_LOGS} logs")
    return first_logs


def log_draft(payload: Payload) -> RecordDraft:
    """Make the draft of a record from one entry of a Sentry `log` item."""
    log = payload.members
    attributes = {name: _value_of(attribute) for name, attribute in as_object(log.get("attributes")).items()}
    # Well-known attributes move into fields of their own. The rest stay in `attributes`.
    fields = {field: as_text(attributes.pop(name)) for name, field in _FIELD_OF_ATTRIBUTE.items() if name in attributes}
    sdk_name = as_text(attributes.pop("sentry.sdk.name", None))
    sdk_version = as_text(attributes.pop("sentry.sdk.version", None))
    level = as_level(log.get("level"), default=INFO)
    if level in (ERROR, FATAL):  # The SDK may send an event for the same call, and both must have the same kind.
        fields[names.TEMPLATE] = as_text(attributes.get("sentry.message.template"))
    return RecordDraft(
        text=as_text(log.get("body")).rstrip() or NO_TEXT,
        level=level,
        timestamp=log.get("timestamp"),
        fields={
            **fields,
            names.TRACE_ID: as_text(log.get("trace_id")),
            names.SPAN_ID: as_text(log.get("span_id")) or fields.get(names.SPAN_ID),
            names.SDK: f"{sdk_name} {sdk_version}".strip(),
            names.ATTRIBUTES: attributes,
        },
        # `pruned` names the members that lost something during decoding.
        shortened=frozenset(payload.pruned & {"body", "attributes"}),
    )


def _value_of(attribute: object) -> object:
    """Unwrap an attribute, which is sent like {"value": 7, "type": "integer"}."""
    return attribute.get("value") if isinstance(attribute, dict) else attribute
