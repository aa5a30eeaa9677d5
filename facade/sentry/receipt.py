"""Decides for each item of an envelope whether it is stored, declined, invalid or over the rate limit.

The protocol has one way to decline a kind of item: a rate limit for its *category*, in the header X-Sentry-Rate-Limits.
The SDK then discards such items for the given time, and still sends those of all other categories.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator

from common.errors import RequestError, ServiceError, TooLargeError
from common.query.error_tracking import sentry_fields
from facade.client.write_outcomes import KeyTakenError
from facade.error_tracking.stored_events.exception_validation import Json
from facade.error_tracking.stored_events.lenient_value_readers import as_uuid
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.sending.outgoing_batch import BatchOutcome
from facade.sentry.cron_check_ins import check_in_draft
from facade.sentry.draft_to_record import RecordDraft
from facade.sentry.envelopes import EnvelopeItem, SentryEnvelope
from facade.sentry.event_to_draft import event_draft
from facade.sentry.log_items import log_draft, split_logs
from facade.sentry.payload_decoding import decode_payload
from facade.sentry.rate_limits import DataCategory, QuotaError
from facade.sentry.sender_auth import EventSender

DECLINE_S = 3_600  # After this time an SDK tries again, so Sources keeps showing that it has the feature turned on.
UNKNOWN_KIND = "unknown item"  # A sender must not be able to fill Sources with names of its own.

# The categories of the items that are declined. An SDK counts a `user_report` as `default`, which includes some errors,
# so that one cannot be paused.
_CATEGORY_OF_TYPE = {
    "transaction": "transaction",
    "span": "span",
    "session": "session",
    "sessions": "session",
    "attachment": "attachment",
    "profile": "profile",
    "profile_chunk": "profile_chunk",
    "replay_event": "replay",
    "replay_recording": "replay",
    "replay_video": "replay",
    "feedback": "feedback",
    "statsd": "metric_bucket",
    "trace_metric": "trace_metric",
    "check_in": "monitor",  # only from a web page
    "user_report": "",
}
# These are not counted: an SDK's statistics about itself, and the second half of each segment of a replay.
_UNCOUNTED_TYPES = ("client_report", "replay_recording")
_DISPLAY_NAMES = {"sessions": "session", "replay_event": "replay", "replay_video": "replay", "check_in": "check-in"}


class EnvelopeReceipt:
    """Stores the items of one envelope, within the sender's rate limit, and tells what has become of them.

    An invalid item costs only itself, because SDKs do not send an envelope again after an error.

    Args:
        store: stores the records of some drafts, and waits until they are on disk.
        map_frames: applies source maps in place, given an event and its exceptions.

    Attributes:
        event_id: the id of the stored event, or "".
        batches: the outcomes of `store`.
        declined: the number of items that are not stored, by the kind that Sources shows.
        first_error: why the first invalid or oversized item is not stored, or None.
    """

    def __init__(
        self,
        sender: EventSender,
        store: Callable[[Iterable[RecordDraft]], BatchOutcome],
        map_frames: Callable[[Json, list[Json]], None] = lambda _event, _exceptions: None,
    ) -> None:
        self.event_id = ""
        self.batches: list[BatchOutcome] = []
        self.declined: Counter[str] = Counter()
        self.first_error: RequestError | None = None
        self._sender = sender
        self._store = store
        self._map_frames = map_frames
        self._accepted_records = 0
        self._event_error: RequestError | None = None
        self._declined_categories: set[str] = set()
        self._refusals: dict[DataCategory, QuotaError] = {}

    def receive(self, envelope: SentryEnvelope) -> None:
        """Store the event, the logs and the check-ins of an envelope, and decline its other items.

        Raises:
            RequestError: an event is invalid, or another item is invalid and nothing was stored.
            QuotaError: the event is over the rate limit, or else all other items that would be stored are.
            ServiceError: the nodes have failed.
        """
        storable_items = [item for item in envelope.items if self._admit(item)]
        events = [item for item in storable_items if item.type == "event"]
        others = [item for item in storable_items if item.type != "event"]

        # The event is stored first and alone, because the other items together may exceed a limit of the request.
        if events:
            self._store_event(events[0], as_uuid(envelope.headers.get("event_id")))
        if len(events) > 1:
            reason = "an envelope may have only one event; send each event in an envelope of its own"
            self._reject("event", RequestError(reason))
        if others:
            try:
                self._store_drafts(self._drafts_of(others), "log")  # Only a log has a time that may be too old.
            except RequestError as error:
                self._reject("", error)

        if self._event_error:
            raise self._event_error
        if not self._accepted_records and (failure := next(iter(self._refusals.values()), self.first_error)):
            raise failure

    @property
    def rate_limits(self) -> str:
        """The value of X-Sentry-Rate-Limits, such as `3600:session;transaction:key`, or "" if nothing is limited."""
        limits = [refusal.rate_limits for refusal in self._refusals.values()]
        if self._declined_categories:  # An empty list would mean all categories.
            limits.append(f"{DECLINE_S}:{';'.join(sorted(self._declined_categories))}:key")
        return ",".join(limits)

    def _admit(self, item: EnvelopeItem) -> bool:
        """Return True for an item that may be stored. Decline or reject any other."""
        has_stored_type = item.type in ("event", "log") or (item.type == "check_in" and not self._sender.is_for_web)
        if item.error and (has_stored_type or not item.type):
            self._reject(item.type, item.error)
        elif not has_stored_type:
            self._decline(item)
        return has_stored_type and not item.error

    def _store_event(self, item: EnvelopeItem, envelope_id: str) -> None:
        """Charge the event to the sender's rate limit, and store it. Raises QuotaError if it is over the limit.

        `envelope_id` is the `event_id` from the envelope's headers, or "" if they have none.
        """
        if not self._sender.take(1):
            raise self._sender.refusal()
        try:
            payload = decode_payload(item.payload, "the event")
            draft = event_draft(payload, envelope_id)
        except RequestError as error:
            self._reject("event", error)
            return
        self._map_frames(payload.members, draft.fields[sentry_fields.EXCEPTION])
        self._store_drafts([draft], "event")
        self.event_id = draft.event_id

    def _store_drafts(self, drafts: Iterable[RecordDraft], item_type: str) -> None:
        """Store records, and reject those that are refused, such as one that is older than retention."""
        batch = self._store(drafts)
        if isinstance(batch.error, ServiceError):
            raise batch.error
        self.batches.append(batch)
        self._accepted_records += batch.count
        for index, reason in batch.refused.items():
            # KeyTakenError means that this record was stored earlier, even if it has been erased since.
            if not isinstance(batch.outcomes[index], KeyTakenError):
                self._accepted_records -= 1
                self._reject(item_type, RequestError(reason))

    def _drafts_of(self, items: list[EnvelopeItem]) -> Iterator[RecordDraft]:
        """Yield the drafts of the valid logs and check-ins that the rate limit allows, decoding one at a time."""
        for item in items:
            try:
                if item.type == "log":
                    yield from self._log_drafts(item)
                elif self._try_charge_rate_limit(1, DataCategory.CHECK_IN):
                    yield check_in_draft(decode_payload(item.payload, "a check-in"))
            except RequestError as error:
                self._reject(item.type, error)

    def _log_drafts(self, item: EnvelopeItem) -> Iterator[RecordDraft]:
        """Yield the drafts of an item's valid logs, if the rate limit allows all. Raises as `split_logs`."""
        logs = split_logs(item.payload)
        if not logs or not self._try_charge_rate_limit(len(logs), DataCategory.LOG):
            return
        for index, log in enumerate(logs):
            try:
                checkpoint()
                yield log_draft(decode_payload(log, "a log"))
            except TooLargeError as error:  # The request has used up a limit, so the remaining logs would fail too.
                self._reject("log", error, len(logs) - index)
                return
            except RequestError as error:
                self._reject("log", error)

    def _reject(self, item_type: str, error: RequestError, count: int = 1) -> None:
        """Count items that are invalid or too large. `item_type` is "" if it is unknown."""
        fault = "oversized" if isinstance(error, TooLargeError) else "invalid"
        self.declined[f"{fault} {_DISPLAY_NAMES.get(item_type, item_type or 'item')}"] += count
        self.first_error = self.first_error or error
        if item_type == "event":
            self._event_error = self._event_error or error

    def _try_charge_rate_limit(self, records: int, category: DataCategory) -> bool:
        """Charge records to the rate limit. If they exceed it, remember the refusal and return False."""
        if self._sender.take(records, category):
            return True
        self._refusals[category] = self._sender.refusal(category, records)
        return False

    def _decline(self, item: EnvelopeItem) -> None:
        """Count an item that is not stored, and note its category, so that the response tells the SDK to pause it."""
        self.first_error = self.first_error or item.error
        if category := _CATEGORY_OF_TYPE.get(item.type):
            self._declined_categories.add(category)
        if item.type in _UNCOUNTED_TYPES:  # the SDK's own statistics, or the second half of a replay's segment
            return
        if item.type in _CATEGORY_OF_TYPE:
            display_name = _DISPLAY_NAMES.get(item.type, item.type.replace("_", " "))
            self.declined[display_name] += item.entries
        else:
            # Unknown types share one name, so that a sender cannot fill the page Sources with names of its own.
            self.declined[UNKNOWN_KIND] += item.entries
