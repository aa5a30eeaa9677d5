"""Stores messages at the logging nodes. Those that several clients post at the same time travel as one request.

A request costs three nodes about 3 ms of work, and each message in it another 0.05 ms; only a long one is stored as a
block. So single posts share requests, and so do small batches, also those of different topics.

After a failure it is safe to send a message to the next node, because a node ignores a message whose id it already has.
It looks for a `fresh` id only among recent arrivals. The ids of imports and of repeated uploads are not fresh.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice, repeat
from operator import ne

import structlog
from msgspec import Struct, structs

from common import ids
from common.client.discovery import LOGGING
from common.client.log import AHEAD_S, REFUSAL_S, AheadError, RetryPolicy
from common.client.progress import Progress
from common.errors import (
    AttemptUnknownError,
    KeyConflictError,
    OutcomeUnknownError,
    PeerError,
    RequestError,
    ServiceError,
    UnavailableError,
)
from common.protocol.content import Message, content_bytes
from common.protocol.messages import LIST_BYTES, PAGE_MESSAGES, Append, Appended
from common.protocol.packed import WORTH_PACKING, Packed, ids_of, wire_fields
from common.telemetry import logs
from common.telemetry.metrics import Timing
from common.telemetry.request_context import RequestContext
from facade.client.batcher import Batcher, BatchLimits, Submission
from facade.client.throttle import Throttle
from facade.scheduler import Scheduler

log = structlog.get_logger()

# 200 single posts are some milliseconds of work for a node.
SINGLE_POSTS = BatchLimits(messages=200, in_flight=2, idle_s=0.01)
# With their ids, 2,500 messages stay far below PACKED_BYTES, and a facade parses them in about 25 ms.
SMALL_BATCHES = BatchLimits(messages=2_500, in_flight=1, idle_s=0.025, hold_s=0.1)
KEYED_BATCHES = SMALL_BATCHES._replace(messages=PAGE_MESSAGES)  # A request has at most PAGE_MESSAGES keys.
BATCH_SHARE = 0.8  # One attempt with a batch may take this share of the deadline.
# Batches reuse a lookup for this long, because it costs as much as five lines. A node that is not in sync refuses them.
LOOKUP_AGE_S = 1.0
RECENT_S = 0.5  # for this long after a single post, another one is expected
CLOCKS_MS = 5_000  # clocks that differ by more are wrong: the order of messages of several facades depends on them
FLOOD_S = 60.0  # how long a topic counts as flooded after a node has said so
KEY_CONFLICT = "the idempotency key was sent with another message before"


class KeyTakenError(KeyConflictError):
    """The outcome when an idempotency key belongs to the message `message_id`, which has another content."""

    def __init__(self, message_id: str) -> None:
        super().__init__(KEY_CONFLICT)
        self.message_id = message_id


class Acknowledgement(Struct, frozen=True, gc=False):
    """A message is stored under `id`; `node` (host:port) accepted it, or found it under its key.

    Attributes:
        replayed: the message was already stored under its idempotency key.
    """

    id: str
    node: str
    replayed: bool = False


Outcome = Acknowledgement | RequestError | ServiceError  # of one message; the errors are those of Posts.append


class Acknowledgements(Struct, frozen=True):
    """All `entries` of a request are stored. Most responses need only a count, so the items are made lazily."""

    entries: Sequence[Message]
    appended: Appended

    def __iter__(self) -> Iterator[Acknowledgement]:
        sent_as = ids_of(self.entries)
        stored_as = self.appended.stored_as or sent_as
        return map(Acknowledgement, stored_as, repeat(self.appended.node), map(ne, stored_as, sent_as))


class Posts:
    """Stores messages for all requests of a facade.

    Args:
        ask: `ClusterConnection.ask`.
        policy: the time limits for one message, including its wait for a batch.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        ask: Callable[..., Appended],
        policy: RetryPolicy,
        clock: Callable[[], float],
        now_ms: Callable[[], int],
    ) -> None:
        self._scheduler = scheduler
        self._ask = ask
        self._policy = policy
        # A slow node keeps a batch, because the next node would repeat the same work. A node that hangs or is cut
        # off loses it long before this timeout: its connection breaks, or it is no longer listed.
        batch_timeout_s = max(policy.attempt_timeout_s, BATCH_SHARE * policy.deadline_s)
        self._batch_policy = structs.replace(policy, attempt_timeout_s=batch_timeout_s, lookup_age_s=LOOKUP_AGE_S)
        self._clock = clock
        self._now_ms = now_ms
        self._refusal = ""
        self._refusal_ends_s = 0.0
        self._last_single_s = float("-inf")
        self._single_progress = Progress(clock)
        self._single_posts = Batcher(scheduler, self._store_single_posts, SINGLE_POSTS, clock, self._single_progress)
        # The key of a queue is a topic and whether its batches have keys. None is the queue that topics share.
        self._small_batches: dict[tuple[str, bool] | None, Batcher[Packed, Iterable[Outcome]]] = {}
        self._throttle = Throttle(scheduler, policy.deadline_s, clock)
        self._flood_throttle = Throttle(scheduler, policy.deadline_s, clock)
        self._flood_ends_s: dict[str, float] = {}  # by topic

    @property
    def refusal(self) -> str:
        """Why all nodes refuse the messages of this facade: its clock is wrong. Empty if they do not.

        It is forgotten after REFUSAL_S, because a facade that says that it is not ready may get no more messages.
        """
        return self._refusal if self._clock() < self._refusal_ends_s else ""

    def has_single_posts(self) -> bool:
        """True if a client has recently posted a single message. Large batches then leave room for the next one."""
        return self._clock() - self._last_single_s < RECENT_S

    def is_flooded(self, topic: str) -> bool:
        """True if nodes may hold back the batches of a topic for retention, so other topics must not queue behind."""
        return topic in self._flood_ends_s and self._clock() < self._flood_ends_s[topic]

    def append(self, entry: Message, timing: Timing | None = None) -> Acknowledgement:
        """Store a message at any logging node; its new id makes it safe to try the next node after a failure.

        A message with an idempotency key is sent alone, and stored under the id of the first message with this key.

        Raises:
            KeyConflictError: the key was used with another message before.
            RequestError: the message is from the future.
            UnavailableError: the message is certainly not stored.
            OutcomeUnknownError: the message was sent, and no node confirmed it before the deadline.
        """
        return acknowledged(self.outcome_of(entry, timing or Timing()))

    def append_urgent(self, topic: str, text: str) -> Acknowledgement:
        """Store a text in one of the URGENT_TOPICS; raises as `append`.

        It is sent alone, because a node with a full disk refuses a request that also has an ordinary message.
        """
        (outcome,) = self.outcomes_of([Message(ids.new_id(), text, topic=topic)], Timing(), fresh=True)
        return acknowledged(outcome)

    def append_all_urgent(self, topic: str, texts: Sequence[str]) -> None:
        """Like `append_urgent`, for up to PAGE_MESSAGES short texts in one request."""
        entries = [Message(ids.new_id(), text, topic=topic) for text in texts]
        for outcome in self.outcomes_of(entries, Timing(), fresh=True):
            acknowledged(outcome)

    def outcome_of(self, entry: Message, timing: Timing) -> Outcome:
        """Like `append`, but a refusal is returned."""
        self._last_single_s = self._clock()
        if not entry.key:
            try:
                return self._single_posts.submit(entry, 1, content_bytes(entry), timing, self._policy.deadline_s)
            except TimeoutError as error:
                raise OutcomeUnknownError(entry.id, "its batch was not confirmed before its deadline") from error
        (outcome,) = self.outcomes_of([entry], timing, fresh=True)
        if isinstance(outcome, Acknowledgement) and logs.shows_writes():
            log.info("stored", node=outcome.node, ids=[outcome.id])
        return outcome

    def append_all(self, entries: Sequence[Message], timing: Timing | None = None) -> list[Outcome]:
        """Import messages at any logging node as one request; a message whose id is already stored is ignored.

        At most PAGE_MESSAGES messages, with at most LIST_BYTES of texts and fields. Returns the outcome of each: an
        acknowledgement, or the error that `append` would raise for it. After an OutcomeUnknownError all may be sent
        again.
        """
        return list(self.outcomes_of(entries, timing or Timing(), fresh=False))

    def outcomes_of(self, entries: Sequence[Message], timing: Timing, *, fresh: bool) -> Iterable[Outcome]:
        """Like `append_all`, but accepts a packed batch, and returns `Acknowledgements` if one node has stored all.

        `fresh` says that this process has just made all ids, whatever their times are. A packed batch of fewer than
        WORTH_PACKING messages is sent as a list, and must fit one.
        """
        if type(entries) is Packed and len(entries) >= WORTH_PACKING:
            arrived_ms = self._arrived_ms(entries.columns.ids if entries.keys else ())
            request = Append(entries=(), arrived_ms=arrived_ms, fresh=fresh, **wire_fields(entries))
        else:
            entries = tuple(entries)
            arrived_ms = self._arrived_ms([entry.id for entry in entries if entry.key])
            request = Append(entries=entries, arrived_ms=arrived_ms, fresh=fresh)
        return self._store(request, self._clock(), timing)

    def outcomes_of_small(self, batch: Packed, size_bytes: int, timing: Timing) -> Iterable[Outcome]:
        """Like `outcomes_of` for fresh messages that fit a list, but together with those of concurrent requests.

        A batch that nodes may refuse for its times goes alone, because they refuse a request as a whole.
        """
        if self.refusal or ids.time_ms(max(batch.columns.ids)) - self._now_ms() > CLOCKS_MS:  # Ids sort by time.
            return self.outcomes_of(batch, timing, fresh=True)
        # Batches that may wait, for the owners of their keys or in a flood, go topic by topic and delay no others.
        queue = (batch.topic, bool(batch.keys)) if batch.keys or self.is_flooded(batch.topic) else None
        if queue not in self._small_batches:
            limits = KEYED_BATCHES if batch.keys else SMALL_BATCHES
            self._small_batches[queue] = Batcher(self._scheduler, self._store_small_batches, limits, self._clock)
        return self._small_batches[queue].submit(batch, len(batch), size_bytes, timing)

    def _arrived_ms(self, keyed_ids: Sequence[str]) -> int:
        """`Append.arrived_ms`: the current time if a keyed id is older than CLOCKS_MS, else 0."""
        now_ms = self._now_ms()
        return now_ms if keyed_ids and now_ms - ids.time_ms(min(keyed_ids)) > CLOCKS_MS else 0

    def _store_single_posts(self, posts: Sequence[Submission[Message]], timing: Timing) -> Iterable[Outcome]:
        entries = tuple([post.item for post in posts])
        contexts = tuple([post.context for post in posts])
        request = Append(entries=entries, contexts=contexts, fresh=True)
        return self._store(request, posts[-1].began_s, timing)  # the youngest post has the last deadline

    def _store_small_batches(self, posts: Sequence[Submission[Packed]], timing: Timing) -> list[Iterable[Outcome]]:
        """Send batches as one, in which those of a topic are neighbours. Returns the outcomes of each batch."""
        if len(posts) == 1:
            return [self.outcomes_of(posts[0].item, timing, fresh=True)]
        topics = [*dict.fromkeys(post.item.topic for post in posts)]
        ordered = sorted(posts, key=lambda post: topics.index(post.item.topic))
        joined = _joined([post.item for post in ordered])
        outcomes = self.outcomes_of(joined, timing, fresh=True)
        if logs.shows_writes():  # the node knows only the first request
            log.info("sent together", messages=len(joined), **_log_fields([post.context for post in posts]))

        starts = {}  # the index of each post's first message in the joined batch
        start = 0
        for post in ordered:
            starts[post] = start
            start += len(post.item)
        return [_outcomes_from(starts[post], post.item, outcomes) for post in posts]

    def _store(self, request: Append, began_s: float, timing: Timing) -> Iterable[Outcome]:
        """Store the messages of a request that began at `began_s`; returns the outcome of each."""
        entries = request.messages
        failures: list[PeerError] = []
        try:
            appended = self._send(request, began_s, failures, timing)
        except AheadError as error:
            return self._store_all_but_ahead(request, error, began_s, failures, timing)
        except UnavailableError as error:
            return [_write_error(message_id, failures, error) for message_id in ids_of(entries)]
        return _outcomes(entries, appended)

    def _store_all_but_ahead(
        self, request: Append, refusal: AheadError, began_s: float, failures: list[PeerError], timing: Timing
    ) -> list[Outcome]:
        """Store the rest of a request that all nodes have refused, because a message is ahead of their clocks.

        A node does not say which message that is, so this is a binary search: the older half is sent alone, and so on.
        """
        entries = request.messages
        by_time = sorted(range(len(entries)), key=ids_of(entries).__getitem__)
        outcomes: dict[int, Outcome] = {}
        # Throughout, by_time[:stored] are stored, and by_time[:refused] contains a message that is ahead.
        stored = 0
        refused = len(entries)
        while refused - stored > 1:
            middle = (stored + refused) // 2
            indices = sorted(by_time[stored:middle])
            half = _with_only(request, indices)
            try:
                appended = self._send(half, began_s, failures, timing)
            except AheadError:
                refused = middle
            except UnavailableError as error:
                outcomes |= {index: _write_error(entries[index].id, failures, error) for index in by_time[stored:]}
                break
            else:
                outcomes.update(zip(indices, _outcomes(half.messages, appended), strict=True))
                stored = middle
        # A message that has no outcome yet is the oldest one that is ahead, or a later one.
        return [outcomes.get(index) or self._refused(entry, failures, refusal) for index, entry in enumerate(entries)]

    def _send(self, request: Append, began_s: float, failures: list[PeerError], timing: Timing) -> Appended:
        """Send messages to any logging node before the deadline; there is always time for one attempt.

        Failed attempts are appended to `failures`. Raises as `LogClient.ask`.
        """

        def ask(policy: RetryPolicy, progress: Progress) -> Appended:
            # Time spent in a queue counts against the deadline, but never so much that no attempt is left.
            longest_wait_s = self._policy.deadline_s - self._policy.attempt_timeout_s
            return self._ask(
                request,
                Appended,
                policy=policy,
                waited_s=min(progress.stalled_s(began_s), longest_wait_s),
                progress=progress,
                failures=failures,
                timing=timing,
            )

        if request.is_batch:
            throttle = self._flood_throttle if any(map(self.is_flooded, request.topics_written)) else self._throttle
            try:
                with throttle.turn(_fullness(request)):
                    appended = ask(self._batch_policy, throttle.progress)
            except TimeoutError as error:
                raise UnavailableError(LOGGING, "earlier batches still wait for a logging node") from error
        else:
            appended = ask(self._policy, self._single_progress)

        for topic in appended.flooded:
            self._flood_ends_s[topic] = self._clock() + FLOOD_S
        # A stored message with the current time shows that the clocks agree again. An old record shows nothing.
        if self._refusal and self._now_ms() - ids.time_ms(max(ids_of(request.messages))) < CLOCKS_MS:
            self._refusal = ""
        if request.contexts and logs.shows_writes():  # it has the messages of several clients
            log.info("stored", node=appended.node, ids=ids_of(request.entries), **_log_fields(request.contexts))
        return appended

    def _refused(self, entry: Message, failures: Sequence[PeerError], error: AheadError) -> RequestError | ServiceError:
        """The error of a message that is ahead of the clocks of all nodes.

        The message is wrong if the clocks agree, because then its time is that of a record from the future. Else this
        facade cannot store messages now.
        """
        time = ids.time_text(entry.id)
        nodes = ", ".join(error.nodes)
        reason = f"the time of the message, {time}, is over {AHEAD_S} s ahead of the clocks of {nodes}"
        ahead_ms = ids.time_ms(entry.id) - self._now_ms()
        if ahead_ms < CLOCKS_MS:  # By this facade's clock the message is not ahead, so the clocks disagree.
            self._refusal = reason
            self._refusal_ends_s = self._clock() + REFUSAL_S
        outcome = _write_error(entry.id, failures, UnavailableError(error.service, reason))
        # Blame the client only if this facade also finds the time too far ahead, and the message is surely not stored.
        if ahead_ms > ids.AHEAD_MS - CLOCKS_MS and isinstance(outcome, UnavailableError):
            return RequestError(reason)
        return outcome


def acknowledged(outcome: Outcome) -> Acknowledgement:
    """Return an acknowledgement, and raise any other outcome as the error that clients know."""
    if isinstance(outcome, Acknowledgement):
        return outcome
    if isinstance(outcome, KeyTakenError):
        raise KeyConflictError(KEY_CONFLICT)
    raise outcome


def _outcomes(entries: Sequence[Message], appended: Appended) -> Iterable[Outcome]:
    """What a node answered about each message of a request."""
    if not appended.conflicts:
        return Acknowledgements(entries, appended)
    outcomes: list[Outcome] = list(Acknowledgements(entries, appended))
    for index in appended.conflicts:
        outcomes[index] = KeyTakenError(appended.stored_as[index] if appended.stored_as else entries[index].id)
    return outcomes


def _outcomes_from(start: int, batch: Packed, outcomes: Iterable[Outcome]) -> Iterable[Outcome]:
    """The outcomes of a batch that begins at the index `start` of a request."""
    if isinstance(outcomes, Acknowledgements):
        stored_as = outcomes.appended.stored_as[start : start + len(batch)]
        return Acknowledgements(batch, structs.replace(outcomes.appended, stored_as=stored_as))
    return list(islice(outcomes, start, start + len(batch)))


def _joined(batches: Sequence[Packed]) -> Packed:
    """The messages of batches that are sorted by topic. None has keys, or all have keys and the same topic."""
    # Concatenate the batches column by column, with their keys as the last column.
    columns = zip(*((*batch.columns, batch.keys) for batch in batches), strict=True)
    joined = Packed.of(*(list(chain.from_iterable(column)) for column in columns))

    topic_counts: Counter[str] = Counter()  # the number of consecutive messages in each topic
    for batch in batches:
        topic_counts[batch.topic] += len(batch)
    if len(topic_counts) == 1:
        return joined.in_topic(batches[0].topic)
    return joined.in_topic("", tuple(topic_counts.items()))


def _with_only(request: Append, indices: Sequence[int]) -> Append:
    """The request for the messages at some indices."""
    entries = request.messages
    if type(entries) is Packed:
        return structs.replace(request, **wire_fields(entries.at(indices)))
    contexts = tuple(request.contexts[index] for index in indices) if request.contexts else ()
    return structs.replace(request, entries=tuple(entries[index] for index in indices), contexts=contexts)


def _log_fields(contexts: Sequence[RequestContext]) -> dict[str, list[str]]:
    return {
        "request_ids": [context.request_id for context in contexts],
        "traceparents": [context.traceparent for context in contexts],
    }


def _fullness(request: Append) -> float:
    """The size of a request as a multiple of the largest list, by messages or by text."""
    if request.packed:
        return max(len(request.packed) / PAGE_MESSAGES, request.packed.content_bytes / LIST_BYTES)
    if len(request.entries) == PAGE_MESSAGES:
        return 1.0
    characters = sum(len(entry.msg) + len(entry.fields) for entry in request.entries)
    return max(len(request.entries) / PAGE_MESSAGES, characters / LIST_BYTES)


def _write_error(message_id: str, failures: Sequence[PeerError], error: UnavailableError) -> ServiceError:
    """The error for a message that no node confirmed; the outcome is unknown if an attempt got no answer."""
    if any(isinstance(failure, AttemptUnknownError) for failure in failures):
        return OutcomeUnknownError(message_id, str(failures[-1]))
    return UnavailableError(error.service, error.reason)
