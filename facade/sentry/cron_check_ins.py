"""Makes the draft of a record from a check-in, by which a cron job says that it has started, succeeded or failed."""

import json
import math
from collections.abc import Mapping
from contextlib import suppress

from common.errors import RequestError
from common.query.error_tracking import sentry_fields as names
from common.query.levels.log_level_from_fields import ERROR, INFO
from facade.error_tracking.stored_events.lenient_value_readers import as_object, as_text, as_uuid
from facade.sentry.draft_to_record import RecordDraft
from facade.sentry.envelopes import EnvelopeItem, SentryEnvelope
from facade.sentry.payload_decoding import Payload, decode_payload

_VERB_OF_STATUS = {"in_progress": "started", "ok": "succeeded", "error": "failed"}
_PARAMETERS = ("status", "check_in_id", "environment", "release")


def parse_url_check_in(monitor: str, parameters: Mapping[str, str], body: bytes) -> SentryEnvelope:
    """Wrap a request to `/cron/MONITOR/KEY/` in an envelope. Its values are in the query, or in a body of JSON.

    Raises RequestError if the body or the status is invalid.
    """
    check_in: dict[str, object] = {name: parameters[name] for name in _PARAMETERS if name in parameters}
    with suppress(ValueError):  # As in an envelope, an unusable duration counts as missing.
        if math.isfinite(duration := float(parameters.get("duration", ""))):
            check_in["duration"] = duration
    if body.lstrip().startswith(b"{"):  # Any other body, such as the output of the job, is ignored.
        check_in |= decode_payload(body, "the check-in").members
    if as_text(check_in.get("status")) not in _VERB_OF_STATUS:
        raise RequestError("a check-in needs the status in_progress, ok or error; end its URL with ?status=ok")
    payload = json.dumps(check_in | {"monitor_slug": monitor}).encode()
    return SentryEnvelope({}, [EnvelopeItem("check_in", memoryview(payload))])


def check_in_draft(payload: Payload) -> RecordDraft:
    """Describe a cron job's report to Sentry (a *check-in*) as a record, such as "cron job backup failed".

    Raises RequestError if it lacks the job's name (`monitor_slug`) or a known status.
    """
    check_in = payload.members
    monitor = as_text(check_in.get("monitor_slug"))
    status = as_text(check_in.get("status"))
    if not monitor or status not in _VERB_OF_STATUS:
        raise RequestError("a check-in needs a monitor_slug, and the status in_progress, ok or error")

    check_in_id = as_uuid(check_in.get("check_in_id"))
    # The start and the end of one run have the same id, so the key needs the status to tell them apart.
    idempotency_key = f"sentry-check-in-{check_in_id}-{status}" if check_in_id else ""
    duration = check_in.get("duration")
    trace = as_object(as_object(check_in.get("contexts")).get("trace"))
    return RecordDraft(
        text=f"cron job {monitor} {_VERB_OF_STATUS[status]}",
        level=ERROR if status == "error" else INFO,
        timestamp=None,
        fields={
            names.MONITOR: monitor,
            names.CHECK_IN_STATUS: status,
            names.CHECK_IN_ID: check_in_id,
            names.CHECK_IN_DURATION: duration if type(duration) in (int, float) else None,
            names.RELEASE: as_text(check_in.get("release")),
            names.ENVIRONMENT: as_text(check_in.get("environment")),
            names.TRACE_ID: as_text(trace.get("trace_id")),
        },
        key=idempotency_key,
    )
