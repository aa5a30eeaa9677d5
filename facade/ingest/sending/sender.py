"""Sends the messages of one upload to the logging nodes, in chunks and topic by topic."""

import itertools
from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from common.errors import OutcomeUnknownError, RequestError, ServiceError
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed
from common.telemetry import request_context
from common.telemetry.metrics import Timing
from common.topics import key_prefix
from facade.client.client import Client
from facade.client.write_outcomes import Acknowledgement, Acknowledgements, KeyTakenError, Outcome, acknowledged
from facade.ingest.memory_limits import MEDIUM_BYTES
from facade.ingest.sending.idempotency_key_conflicts import Reconcile, same_record
from facade.ingest.sending.outgoing_batch import NOT_SENT, BatchOutcome, PreparedBatch

CHUNKS_AT_ONCE = 3  # of one topic of an upload; the client limits those of all uploads
TOPICS_AT_ONCE = 4  # of one upload
THROTTLED_SHARE = 0.25  # of a full chunk; a single post behind it takes about three times as long as usual


class UploadSender:
    """Sends the messages of one upload.

    Args:
        client: of the logging nodes.
        timing: collects the time that the upload waits for nodes.
        reconcile: decides whether a message whose key is taken is the retry of one that is stored with other bytes.
    """

    def __init__(self, client: Client, timing: Timing, reconcile: Reconcile = same_record) -> None:
        self._client = client
        self._timing = timing
        self._reconcile = reconcile
        self._has_failed = False  # nothing more is sent then, because each attempt would take a whole deadline

    def send_one(self, message: Message) -> Acknowledgement:
        """Send a single message. Raises as `Posts.append`."""
        outcome = self._client.posts.outcome_of(message, self._timing)
        if isinstance(outcome, RequestError):
            outcome = self._after_refusal(message, outcome)
        return acknowledged(outcome)

    def send(self, batch: PreparedBatch) -> BatchOutcome:
        """Send a batch to the nodes, and return the outcome of each of its items."""
        chunks = self._send_columns(batch)
        if batch.later_parts:
            chunks = [self._send_later_parts(batch, [*itertools.chain.from_iterable(chunks)])]
        return BatchOutcome(batch, chunks)

    def _send_later_parts(self, batch: PreparedBatch, outcomes: list[Outcome]) -> list[Outcome]:
        """Send the rest of each long record whose first part is stored. Return the outcomes of the whole records.

        The keys of the later parts are made of the id under which the first one is stored. So whatever recognises the
        retry of a first part, an idempotency key or a repeated request, covers all parts, and a refused record leaves
        none of them behind.
        """
        later = PreparedBatch()
        rows = []  # for each later part, the row of its first part
        for row, parts in batch.later_parts.items():
            if isinstance(first := outcomes[row], Acknowledgement):
                prefix = key_prefix(parts.topic) if parts.topic else ""
                later.add(parts._replace(keys=[f"{prefix}{first.id}.{index + 2}" for index in range(len(parts.ids))]))
                rows += [row] * len(parts.ids)

        for row, outcome in zip(rows, itertools.chain.from_iterable(self._send_columns(later)), strict=True):
            if isinstance(outcome, Acknowledgement) or not isinstance(first := outcomes[row], Acknowledgement):
                continue
            # Some of the record is stored, so the sender must not hear that nothing is.
            is_unconfirmed = isinstance(outcome, ServiceError)
            outcomes[row] = OutcomeUnknownError(first.id, f"a part of it: {outcome}") if is_unconfirmed else outcome
        return outcomes

    def _send_columns(self, batch: PreparedBatch) -> list[Iterable[Outcome]]:
        """Send the messages of a batch, and return their outcomes in order, in several lists.

        Several topics are sent concurrently. The topic `default` comes last, and gets nothing if another topic fails.
        """
        if not batch.has_several_topics:
            return self._send_topic(batch)
        batches = batch.by_topic()
        context = request_context.current()
        outcomes: dict[str, Iterator[Outcome]] = {}

        def send_topics(topics: Iterable[str]) -> None:
            with request_context.use(context):
                for topic in topics:
                    outcomes[topic] = itertools.chain.from_iterable(self._send_topic(batches[topic]))

        # `filter` leaves out the topic `default`, whose stored name is "". The greenlets share that one iterator, so
        # each topic is sent by exactly one of them. The last call sends `default`, if the batch has it.
        named_topics = filter(None, batches)
        self._client.scheduler.all([partial(send_topics, named_topics)] * TOPICS_AT_ONCE)
        send_topics(batches.keys() & {""})
        return [batch.in_order(outcomes)]

    def _send_topic(self, batch: PreparedBatch) -> list[Iterable[Outcome]]:
        """Send the messages of one topic in chunks, and return the outcomes of each chunk in order.

        Usually CHUNKS_AT_ONCE are under way. While single posts wait, a large batch is throttled to one small chunk at
        a time, so that it does not delay them. After a failure, the remaining messages get the outcome NOT_SENT.
        """
        # Most uploads fit into one chunk, which is one request to a node.
        if batch.is_small and not self._has_failed:
            return [self._send_chunk(batch.chunk(start=0, share=1), batch)]
        outcomes: list[Iterable[Outcome]] = []
        count = len(batch.columns.ids)
        is_large = batch.memory_bytes > MEDIUM_BYTES
        context = request_context.current()
        sent = 0

        def must_throttle() -> bool:
            return is_large and self._client.posts.has_single_posts()

        def send_chunks(*, throttled: bool) -> None:
            """Send one chunk after another, until none is left or the other mode is needed."""
            nonlocal sent
            with request_context.use(context):
                while sent < count and not self._has_failed and throttled == must_throttle():
                    chunk = batch.chunk(sent, THROTTLED_SHARE if throttled else 1)
                    sent += len(chunk)
                    # The chunk reserves its place, because other greenlets append theirs while this one waits.
                    index = len(outcomes)
                    outcomes.append(())
                    outcomes[index] = self._send_chunk(chunk, batch)

        # Switch between the two modes as single posts come and go.
        while sent < count and not self._has_failed:
            if must_throttle():
                send_chunks(throttled=True)
            else:
                self._client.scheduler.all([partial(send_chunks, throttled=False)] * CHUNKS_AT_ONCE)
        return [*outcomes, [NOT_SENT] * (count - sent)]

    def _send_chunk(self, chunk: Sequence[Message], batch: PreparedBatch) -> Iterable[Outcome]:
        """Send one chunk to a node, and return the final outcome of each of its messages.

        If all of them fail with a ServiceError, the upload counts as failed, and nothing more is sent.
        """
        batches = self._client.batches
        timing = self._timing

        # A small upload shares its request to a node with concurrent uploads. A batch is `fresh` if its ids are new, so
        # that the node need not look for them among those that it has stored.
        if batch.is_small and isinstance(chunk, Packed):
            outcomes = batches.outcomes_of_small(chunk, batch.size_bytes, timing)
        else:
            outcomes = batches.outcomes_of(chunk, timing, fresh=batch.is_fresh)
        if isinstance(outcomes, Acknowledgements):  # all are stored
            return outcomes
        if all(isinstance(outcome, ServiceError) for outcome in outcomes):
            self._has_failed = True
        return [
            self._after_refusal(message, outcome) if isinstance(outcome, RequestError) else outcome
            for message, outcome in zip(chunk, outcomes, strict=True)
        ]

    def _after_refusal(self, message: Message, outcome: Outcome) -> Outcome:
        """Handle a message that a node has refused, and return its final outcome.

        If its key belongs to the same record, stored with other bytes, it is sent again with those bytes, so that the
        node acknowledges it as a duplicate. Any other refusal stands.
        """
        if self._has_failed:
            return NOT_SENT

        if isinstance(outcome, KeyTakenError):
            timing = self._timing
            try:
                stored, _ = self._client.find(outcome.message_id, timing)  # the message that has this key
                retry = self._reconcile(message, stored)
                if retry:
                    outcome = self._client.posts.outcome_of(retry, timing)
            except ServiceError as error:
                outcome = error
            if isinstance(outcome, ServiceError):
                self._has_failed = True
        return outcome
