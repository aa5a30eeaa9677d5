"""Decides for each item of an envelope whether it is stored, declined or over the rate limit.

The protocol has one way to decline a kind of item: a rate limit for its *category*, in the header X-Sentry-Rate-Limits.
The SDK then discards such items for the given time, and still sends those of all other categories.
"""

from collections import Counter
from collections.abc import Iterator

from common.errors import RequestError
from facade.api.sentry_sender_auth import EventSender
from facade.auth.sentry_rate_limits import DataCategory, QuotaError
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.json_decoding import Raw
from facade.ingest.sentry.cron_check_ins import check_in_draft
from facade.ingest.sentry.draft_to_record import RecordDraft
from facade.ingest.sentry.envelopes import EnvelopeItem, SentryEnvelope
from facade.ingest.sentry.event_to_draft import event_draft
from facade.ingest.sentry.lenient_value_readers import as_uuid
from facade.ingest.sentry.log_items import log_draft, split_logs
from facade.ingest.sentry.payload_decoding import decode_payload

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
    """What becomes of the items of one envelope. Creating it charges them to the sender's rate limit.

    Raises:
        RequestError: an item that would be stored is malformed.
        QuotaError: the event is over the rate limit, or else all other items that would be stored are.

    Attributes:
        event: the draft of the envelope's event, if it has one.
        declined: the number of declined items, by the kind that Sources shows.
    """

    def __init__(self, envelope: SentryEnvelope, sender: EventSender) -> None:
        self.event: RecordDraft | None = None
        self.declined: Counter[str] = Counter()
        self._sender = sender
        self._check_ins: list[RecordDraft] = []
        self._logs: list[Raw] = []
        self._declined_categories: set[str] = set()
        self._refusals: dict[DataCategory, QuotaError] = {}

        for item in envelope.items:
            if item.type == "event":
                self._add_event(item, as_uuid(envelope.headers.get("event_id")))
            elif item.type == "log":
                self._add_logs(item)
            elif item.type == "check_in" and not sender.is_for_web:
                self._add_check_in(item)
            else:
                self._decline(item)

        # If the rate limits have left nothing to store, refuse the whole request with the first of their errors.
        stores_something = self.event or self._logs or self._check_ins
        if self._refusals and not stores_something:
            raise next(iter(self._refusals.values()))

    def drafts(self) -> Iterator[RecordDraft]:
        """Yield the drafts of all records. Logs are decoded only now, one at a time, which may raise RequestError."""
        if self.event:
            yield self.event
        yield from self._check_ins
        for log in self._logs:
            checkpoint()
            yield log_draft(decode_payload(log, "a log"))

    @property
    def rate_limits(self) -> str:
        """The value of X-Sentry-Rate-Limits, such as `3600:session;transaction:key`, or "" if nothing is limited."""
        limits = [refusal.rate_limits for refusal in self._refusals.values()]
        if self._declined_categories:  # An empty list would mean all categories.
            limits.append(f"{DECLINE_S}:{';'.join(sorted(self._declined_categories))}:key")
        return ",".join(limits)

    def _add_event(self, item: EnvelopeItem, envelope_id: str) -> None:
        """Charge the event to the sender's rate limit, and decode it. Raises QuotaError if it is over the limit.

        `envelope_id` is the `event_id` from the envelope's headers, or "" if they have none.
        """
        if self.event:
            raise RequestError("an envelope may have only one event; send each event in an envelope of its own")
        if not self._sender.take(1):
            raise self._sender.refusal()
        self.event = event_draft(decode_payload(item.payload, "the event"), envelope_id)

    def _add_logs(self, item: EnvelopeItem) -> None:
        """Keep the logs of an item, still undecoded, if the sender's rate limit allows all of them."""
        logs = split_logs(item.payload)
        if logs and self._try_charge_rate_limit(len(logs), DataCategory.LOG):
            self._logs += logs

    def _add_check_in(self, item: EnvelopeItem) -> None:
        if self._try_charge_rate_limit(1, DataCategory.CHECK_IN):
            self._check_ins.append(check_in_draft(decode_payload(item.payload, "a check-in")))

    def _try_charge_rate_limit(self, records: int, category: DataCategory) -> bool:
        """Charge records to the rate limit. If they exceed it, remember the refusal and return False."""
        if self._sender.take(records, category):
            return True
        self._refusals[category] = self._sender.refusal(category, records)
        return False

    def _decline(self, item: EnvelopeItem) -> None:
        """Count an item that is not stored, and note its category, so that the response tells the SDK to pause it."""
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
