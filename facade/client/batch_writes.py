"""Stores batches of messages from uploads and imports, and the cluster's own records.

Small batches of concurrent uploads share a request, even if their topics differ. Large ones wait for their turn in a
`batch_backpressure`, so that they cannot crowd out single posts. Every request finally goes through `Posts`.

A `Packed` batch holds its messages column by column, which is cheaper to send than a list of messages. The *outcome* of
a message is its acknowledgement or its error. A topic is *flooded* while it is written faster than retention frees
space.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import chain, islice

import structlog
from msgspec import structs

from common import ids
from common.client.discovery import LOGGING
from common.client.log_client import RetryPolicy
from common.errors import PeerError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.packed_batch import WORTH_PACKING, Packed, wire_fields
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES, Append, Appended
from common.telemetry import logs
from common.telemetry.metrics import Timing
from facade.client.batch_backpressure import Throttle
from facade.client.group_commit import Batcher, BatchLimits, Submission
from facade.client.single_message_writes import Posts, log_fields
from facade.client.write_outcomes import Acknowledgements, Outcome, acknowledged
from facade.greenlet_scheduler import Scheduler

log = structlog.get_logger()

# With their ids, 2,500 messages stay far below PACKED_BYTES, and a facade parses them in about 25 ms.
SMALL_BATCHES = BatchLimits(messages=2_500, in_flight=1, idle_s=0.025, hold_s=0.1)
KEYED_BATCHES = SMALL_BATCHES._replace(messages=PAGE_MESSAGES)  # A request has at most PAGE_MESSAGES keys.
BATCH_SHARE = 0.8  # One attempt with a batch may take this share of the deadline.
# Batches and `Client.reusing_lookups` reuse a lookup for this long, because it costs as much as five lines. A node that
# is not in sync refuses their requests.
LOOKUP_AGE_S = 1.0
FLOOD_S = 60.0  # how long a topic counts as flooded after a node has said so


class Batches:
    """Stores batches for all requests of a facade. `posts` sends them; `policy` and `clock` are as in `Posts`."""

    def __init__(self, scheduler: Scheduler, posts: Posts, policy: RetryPolicy, clock: Callable[[], float]) -> None:
        self._scheduler = scheduler
        self._posts = posts
        self._clock = clock
        # A slow node keeps a batch, because the next node would repeat the same work. A node that hangs or is cut
        # off loses it long before this timeout: its connection breaks, or it is no longer listed.
        batch_timeout_s = max(policy.attempt_timeout_s, BATCH_SHARE * policy.deadline_s)
        self._policy = structs.replace(policy, attempt_timeout_s=batch_timeout_s, lookup_age_s=LOOKUP_AGE_S)
        # The queues of small batches. Most share the one under None. Batches with idempotency keys, and those of a
        # flooded topic, have a queue for each (topic, has keys).
        self._small_batches: dict[tuple[str, bool] | None, Batcher[Packed, Iterable[Outcome]]] = {}

        # Nodes may delay the batches of a flooded topic, so those have their own throttle, and hold up no others.
        self._throttle = Throttle(scheduler, policy.deadline_s, clock)
        self._flood_throttle = Throttle(scheduler, policy.deadline_s, clock)
        self._flood_ends_s: dict[str, float] = {}  # by topic

    def is_flooded(self, topic: str) -> bool:
        """Check whether a node recently reported that it may delay this topic's batches until retention catches up.

        Batches of other topics must not queue behind those.
        """
        return topic in self._flood_ends_s and self._clock() < self._flood_ends_s[topic]

    def append_all_urgent(self, topic: str, texts: Sequence[str]) -> None:
        """Store up to PAGE_MESSAGES short texts in one request, and raise the first error if any is not stored.

        `topic` must be one of the URGENT_TOPICS, whose messages may use the reserved space of a full disk.
        """
        entries = [Message(ids.new_id(), text, topic=topic) for text in texts]
        for outcome in self.outcomes_of(entries, Timing(), fresh=True):
            acknowledged(outcome)

    def append_all(self, entries: Sequence[Message], timing: Timing | None = None) -> list[Outcome]:
        """Import messages at any logging node as one request; a message whose id is already stored is ignored.

        At most PAGE_MESSAGES messages, with at most LIST_BYTES of texts and fields. Returns the outcome of each: an
        acknowledgement, or the error that `Posts.append` would raise for it. After an OutcomeUnknownError all may be
        sent again.
        """
        return list(self.outcomes_of(entries, timing or Timing(), fresh=False))

    def outcomes_of(self, entries: Sequence[Message], timing: Timing, *, fresh: bool) -> Iterable[Outcome]:
        """Store messages in one request, and return an acknowledgement or an error for each.

        `fresh` says that this process has just generated all the ids, so none can be stored already. If one node has
        stored everything, the result is a compact `Acknowledgements` object.

        A `Packed` batch is sent column by column if it has at least WORTH_PACKING messages. Anything else is sent as a
        list, and must be within the limits that `append_all` states.
        """
        # `arrived_ms` tells the node from when to remember idempotency keys, so it depends only on messages with a key.
        if type(entries) is Packed and len(entries) >= WORTH_PACKING:
            arrived_ms = self._posts.arrived_ms(entries.columns.ids if entries.keys else ())
            request = Append(entries=(), arrived_ms=arrived_ms, fresh=fresh, **wire_fields(entries))
        else:
            entries = tuple(entries)
            arrived_ms = self._posts.arrived_ms([entry.id for entry in entries if entry.key])
            request = Append(entries=entries, arrived_ms=arrived_ms, fresh=fresh)
        return self._posts.store(request, self._clock(), timing, self._send)

    def outcomes_of_small(self, batch: Packed, size_bytes: int, timing: Timing) -> Iterable[Outcome]:
        """Store a small batch of new messages together with those of concurrent requests, and return its outcomes.

        A batch that nodes might refuse for its timestamps is sent alone, because they refuse a request as a whole.
        """
        if self._posts.clock_skew.may_be_refused(max(batch.columns.ids)):  # Ids sort by time.
            return self.outcomes_of(batch, timing, fresh=True)
        # Most batches share the queue with the key None. Two kinds may be slow, and get queues of their own so that
        # they delay no others: batches with idempotency keys, which a particular node must check, and batches for a
        # *flooded* topic, which is written faster than retention frees space.
        queue_key = (batch.topic, bool(batch.keys)) if batch.keys or self.is_flooded(batch.topic) else None
        if queue_key not in self._small_batches:
            limits = KEYED_BATCHES if batch.keys else SMALL_BATCHES
            self._small_batches[queue_key] = Batcher(self._scheduler, self._store_small_batches, limits, self._clock)
        return self._small_batches[queue_key].submit(batch, len(batch), size_bytes, timing)

    def _store_small_batches(self, posts: Sequence[Submission[Packed]], timing: Timing) -> list[Iterable[Outcome]]:
        """Merge the submitted batches into one request, grouped by topic, and return the outcomes of each batch."""
        if len(posts) == 1:
            return [self.outcomes_of(posts[0].item, timing, fresh=True)]

        # Put the batches of each topic next to each other, and store them all as one.
        topics = [*dict.fromkeys(post.item.topic for post in posts)]
        ordered = sorted(posts, key=lambda post: topics.index(post.item.topic))
        joined = _concatenate([post.item for post in ordered])
        outcomes = self.outcomes_of(joined, timing, fresh=True)
        if logs.shows_writes():  # The node can log only the first of these requests, so list them all here.
            log.info("sent together", messages=len(joined), **log_fields([post.context for post in posts]))

        # Give each post its own slice of the outcomes, in the order in which the posts were submitted.
        starts = {}  # the index of each post's first message in the joined batch
        start = 0
        for post in ordered:
            starts[post] = start
            start += len(post.item)
        return [_slice_outcomes(starts[post], post.item, outcomes) for post in posts]

    def _send(self, request: Append, began_s: float, failures: list[PeerError], timing: Timing) -> Appended:
        """Send an append request to a node, and remember which topics the reply reports as flooded.

        A large request (`is_batch`) first waits for its turn in a throttle, and gets a longer timeout. A topic is
        *flooded* if it is written faster than retention frees space; such writes have their own throttle. `began_s` is
        when the write began, and failed attempts are added to `failures`.
        """
        if request.is_batch:
            throttle = self._flood_throttle if any(map(self.is_flooded, request.topics_written)) else self._throttle
            try:
                with throttle.turn(_relative_size(request)):
                    appended = self._posts.send(
                        request, began_s, failures, timing, policy=self._policy, progress=throttle.progress
                    )
            except TimeoutError as error:
                raise UnavailableError(LOGGING, "earlier batches are still waiting for a logging node") from error
        else:
            appended = self._posts.send(request, began_s, failures, timing)
        for topic in appended.flooded:
            self._flood_ends_s[topic] = self._clock() + FLOOD_S
        return appended


def _slice_outcomes(start: int, batch: Packed, outcomes: Iterable[Outcome]) -> Iterable[Outcome]:
    """Return the outcomes that belong to `batch`, which was stored as part of a larger, merged request.

    `outcomes` has an acknowledgement or an error for each message of that request, and the batch begins at index
    `start`. For example, a batch of 3 messages at index 10 gets the outcomes 10, 11 and 12.
    """
    # `Acknowledgements` is a compact form that says "all were stored", and the result keeps that form. Its `stored_as`
    # lists the id under which each message was stored, or is empty if every message kept its own id.
    if isinstance(outcomes, Acknowledgements):
        stored_as = outcomes.appended.stored_as[start : start + len(batch)]
        return Acknowledgements(batch, structs.replace(outcomes.appended, stored_as=stored_as))
    return list(islice(outcomes, start, start + len(batch)))


def _concatenate(batches: Sequence[Packed]) -> Packed:
    """Concatenate batches into one. Those of one topic must be adjacent, because topics are recorded as run lengths.

    Either no batch has idempotency keys, or all have keys and the same topic.
    """
    # Concatenate the batches column by column, with their keys as the last column.
    columns_by_batch = ((*batch.columns, batch.keys) for batch in batches)
    pieces_by_column = zip(*columns_by_batch, strict=True)
    joined_columns = [list(chain.from_iterable(pieces)) for pieces in pieces_by_column]
    joined = Packed.of(*joined_columns)

    topic_counts: Counter[str] = Counter()  # the number of consecutive messages in each topic
    for batch in batches:
        topic_counts[batch.topic] += len(batch)
    if len(topic_counts) == 1:
        return joined.in_topic(batches[0].topic)

    # A batch of several topics has no topic of its own, but a list such as (("web", 20), ("db", 5)).
    return joined.in_topic("", tuple(topic_counts.items()))


def _relative_size(request: Append) -> float:
    """Return the size of a request relative to a full one, which has PAGE_MESSAGES messages or LIST_BYTES of text.

    The larger of the two ratios counts. A packed request can exceed 1. The throttle for batches weighs requests by it.
    """
    if request.packed:
        return max(len(request.packed) / PAGE_MESSAGES, request.packed.content_bytes / LIST_BYTES)
    if len(request.entries) == PAGE_MESSAGES:  # It is full, so its text need not be measured.
        return 1.0
    characters = sum(len(entry.msg) + len(entry.fields) for entry in request.entries)
    return max(len(request.entries) / PAGE_MESSAGES, characters / LIST_BYTES)
