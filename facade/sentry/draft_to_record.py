"""Turns the draft of an event, a log or a check-in into a record that fits into a message.

The steps are: mask, derive the fields that group an event, and shorten. Masking comes first, because it could not
recognise a truncated secret, and because the derived fields must not reveal one.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from common.config import Limits
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import sentry_fields as names
from common.query.records.service_and_host import DENIALS, name_in_text
from common.query.values.text_normalisation import HOST_NOTE
from facade.error_tracking.stored_events.exception_validation import (
    Json,
    frames_of,
    valid_breadcrumbs,
    valid_exceptions,
)
from facade.error_tracking.stored_events.lenient_value_readers import as_list, without_empty
from facade.ingest.encoding.fields import truncated
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import LogRecord, Reading
from facade.sentry.grouping_fields import grouping_of
from facade.sentry.sensitive_names import masked_by_name
from facade.sentry.truncating_fields import EventContent, fitted_fields

GIVEN_FINGERPRINT = "sentry.given_fingerprint"  # This field of a draft is masked and used for grouping, but not stored.
TOLERATED_DRIFT_NS = 60 * 10**9  # A smaller difference between two clocks may be only the time in transit.

_TEXT = "msg"
# These parts have names that the sender has chosen. So do the variables of frames.
_DATA_PARTS = (names.USER, names.REQUEST, names.TAGS, names.EXTRA, names.CONTEXTS, names.BREADCRUMBS, names.ATTRIBUTES)


class RecordDraft(NamedTuple):
    """A record as its sender has described it.

    Attributes:
        level: one of our own levels.
        timestamp: any JSON value, by the sender's clock.
        fields: by their stored names. They may be nested or empty.
        key: its idempotency key, or "".
        event_id: "" unless it is an event.
        shortened: the parts that have already lost something.
    """

    text: str
    level: str
    timestamp: object
    fields: dict[str, Any]
    key: str = ""
    event_id: str = ""
    shortened: frozenset[str] = frozenset()


@dataclass(frozen=True, kw_only=True)
class RecordMaker:
    """Makes the records of one envelope.

    Attributes:
        service: that of the sender's key.
        trusts_host: the sender may name its host. A web page may not, because anybody can use its key.
        mask: returns a copy of nested fields, with the topic's masks and the built-in ones applied.
        is_exempt: True for a name that the user has excepted from the built-in masks.
        received_ns: when the envelope arrived.
        sent_ns: when it was sent, by the sender's clock. It is not positive if that is unknown.
    """

    service: str
    trusts_host: bool
    mask: Callable[[Json], Json]
    is_exempt: Callable[[str], bool]
    limits: Limits
    received_ns: int
    sent_ns: int

    def record(self, draft: RecordDraft, stacktrace: str = "") -> LogRecord:
        """Turn what a Sentry SDK has sent into a record: mask secrets, group errors, and shorten it to the limits.

        For a log, `stacktrace` may be the trace of the event that reported the same error, already masked. For an event
        it is ignored, because the trace is printed from the event's own exceptions.
        """
        # The text is masked as one more field, and then taken out again.
        masked = self.mask(without_empty({_TEXT: draft.text, **draft.fields}))
        self._mask_sensitive_names(masked)
        whole_text = masked.pop(_TEXT)
        text = truncated(whole_text, self.limits.message_bytes)
        # `shortened` names the parts that have lost something, which the record tells its readers.
        shortened = draft.shortened if text == whole_text else draft.shortened | {"message"}

        # The *trusted* fields are always kept, however many others the sender has added.
        trusted = {names.SERVICE: self.service, names.LEVEL: draft.level, names.EVENT_ID: draft.event_id}
        trusted |= self._host_fields(masked.pop(names.HOST, ""), text)

        # A mask may have replaced a number with a string, so the types are checked again.
        exceptions = valid_exceptions(as_list(masked.pop(names.EXCEPTION, None)))
        breadcrumbs = valid_breadcrumbs(as_list(masked.pop(names.BREADCRUMBS, None)))
        if draft.event_id:  # Only events have an id, and only they are grouped into kinds of errors.
            fingerprint = masked.pop(GIVEN_FINGERPRINT, [])
            grouping = grouping_of(text, draft.level, masked, exceptions, fingerprint)
            trusted |= grouping.fields
            stacktrace = grouping.stacktrace

        content = EventContent(masked, stacktrace, exceptions, breadcrumbs)
        fields = fitted_fields(without_empty(trusted), content, shortened, self.limits)
        return LogRecord(text, fields, self._time_ns(draft.timestamp), key=draft.key, reading=Reading.VERBATIM)

    def _mask_sensitive_names(self, fields: Json) -> None:
        """Mask, in place, the values with sensitive names in the sender's data and in the variables of stack frames.

        Messages and source lines stay, because errors are grouped by them.
        """
        for part in fields.keys() & _DATA_PARTS:
            fields[part] = masked_by_name(fields[part], "", self.is_exempt)
        for exception in as_list(fields.get(names.EXCEPTION)):
            for frame in frames_of(exception):
                if "vars" in frame:
                    frame["vars"] = masked_by_name(frame["vars"], "", self.is_exempt)

    def _host_fields(self, claimed_host: str, text: str) -> dict[str, str]:
        """Return the fields that decide the record's `@host`. `claimed_host` is the host that the sender names.

        That name is used if the sender is trusted. Otherwise `@host` could be derived from a `text` that looks like
        syslog, with which anybody could claim any host. Such a record gets a hidden field that prevents this.
        """
        if self.trusts_host and claimed_host:
            return {names.HOST: claimed_host}
        return {HOST_NOTE: DENIALS[HOST_NOTE]} if name_in_text(Builtin.HOST, text) else {}

    def _time_ns(self, timestamp: object) -> int:
        """Convert the sender's time to our clock. A time that is missing or in the future becomes that of arrival."""
        time_ns = ns_of(timestamp)
        if time_ns <= 0:
            return self.received_ns
        # `sent_ns` is when the request was sent by the sender's clock, if known. A large difference from the arrival
        # means that this clock is wrong, so the time is shifted by as much.
        drift_ns = self.received_ns - self.sent_ns
        if self.sent_ns > 0 and abs(drift_ns) > TOLERATED_DRIFT_NS:
            time_ns += drift_ns
        return time_ns if 0 < time_ns <= self.received_ns else self.received_ns
