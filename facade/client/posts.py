"""Stores messages at the logging nodes. Those that several clients post at the same time travel as one request.

A batch costs three nodes about 3 ms of work, and each message in it another 0.05 ms. So a batch leaves when the loop
has nothing else to do: when it has read all requests that arrived, and sent all answers that let clients post again. A
single client does not wait, and the messages of 32 busy clients share a batch.

After a failure it is safe to send a message to the next node, because a node ignores a message whose id it already has.
It looks for a `fresh` id only among recent arrivals. Only `append_all` takes ids that this process has not just made.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice, repeat
from operator import attrgetter, ne

import structlog
from msgspec import Struct, structs

from common import ids
from common.batches import batched
from common.errors import (
    AttemptUnknownError,
    KeyConflictError,
    OutcomeUnknownError,
    PeerError,
    RequestError,
    ServiceError,
    TooLargeError,
    UnavailableError,
)
from common.protocol.codec import Request
from common.protocol.content import Message, content_bytes, has_large_fields
from common.protocol.messages import LIST_BYTES, PAGE_MESSAGES, Append, Appended
from common.protocol.packed import WORTH_PACKING, Packed, ids_of, wire_fields
from common.protocol.versions import (
    OLD_FIELDS_LIMIT,
    refuses_keys,
    refuses_large_fields,
    refuses_packed,
    refuses_topics,
)
from common.telemetry import request_context
from common.telemetry.metrics import Timing
from common.telemetry.request_context import RequestContext
from common.topics import NOT_USABLE
from facade.client.gathering import GROUP_MESSAGES, Gathering
from facade.scheduler import Scheduler

log = structlog.get_logger()

BATCHES_IN_FLIGHT = 2  # limit on batches in flight; the next one fills meanwhile
BATCH_MESSAGES = 200  # limit on the posts in a batch: some milliseconds of work for a node
BATCH_BYTES = LIST_BYTES  # of texts and fields in one request to a node, unless it is packed
UNPACKED_S = 30.0  # how long batches are sent as lists after a node has refused a packed one
MAX_WAIT_S = 0.01  # for the loop to become idle
RECENT_S = 0.5  # for this long after a single post, another one is expected
AHEAD_S = ids.AHEAD_MS // 1_000  # nodes refuse a message whose time is later than that
CLOCKS_MS = 5_000  # clocks that differ by more are wrong: the order of messages of several facades depends on them
REFUSAL_S = 10.0  # for which a refusal by a clock is remembered: load balancers notice it, and clocks are set again
FLOOD_S = 60.0  # how long a topic counts as flooded after a node has said so
EXPIRED = "the time of the message is older than what retention has removed"
KEY_CONFLICT = "the idempotency key was sent with another message before"

_key = attrgetter("key")

# Sends messages to any logging node within some seconds. Appends failed attempts to the list, and raises AheadError if
# the clocks of all nodes are behind a message, UnavailableError if none gives a good answer.
Send = Callable[[Append, float, list[PeerError], Timing], Appended]


class AheadError(UnavailableError):
    """Raised when every listed node refuses a request, because the time of a message is too far ahead of its clock.

    Attributes:
        nodes: host:port of these nodes.
    """

    def __init__(self, service: str, nodes: Sequence[str]) -> None:
        super().__init__(service, f"a message is over {AHEAD_S} s ahead of the clocks of {', '.join(nodes)}")
        self.nodes = nodes


class OldLimitError(TooLargeError):
    """Raised for fields that are too large for a process of an earlier release."""

    def __init__(self) -> None:
        super().__init__(OLD_FIELDS_LIMIT)


class PackingRefusedError(ServiceError):
    """Raised when a node of an earlier release refuses a packed batch."""


class TopicsRefusedError(UnavailableError):
    """Raised for messages with a topic while a process of an earlier release runs."""

    def __init__(self, refusal: PeerError) -> None:
        is_older = NOT_USABLE not in refusal.reason
        reason = f"{NOT_USABLE}: {refusal.address} runs an earlier release" if is_older else refusal.reason
        super().__init__("logging-service", reason)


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


@dataclass(slots=True, eq=False)
class _Post:
    """A message that waits for its batch since `began_s`, with the context of its client request."""

    entry: Message
    context: RequestContext
    timing: Timing
    began_s: float
    outcome: "asyncio.Future[Outcome]"


class Posts:
    """Stores messages for all requests of a facade.

    Args:
        scheduler: runs the requests.
        send: sends messages to any logging node.
        deadline_s: seconds for one message, including its wait for a batch.
        clock: seconds from any start.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        send: Send,
        deadline_s: float,
        clock: Callable[[], float],
        now_ms: Callable[[], int],
    ) -> None:
        self._scheduler = scheduler
        self._send = send
        self._deadline_s = deadline_s
        self._clock = clock
        self._now_ms = now_ms
        self._waiting: list[_Post] = []
        self._free = BATCHES_IN_FLIGHT
        self._scheduled = False
        self._refusal, self._refusal_ends_s = "", 0.0
        self._single_s = self._packing_refused_s = self._keys_refused_s = float("-inf")
        self._gatherings: dict[tuple[str, bool] | None, Gathering[Iterable[Outcome]]] = {}
        self._flood_ends_s: dict[str, float] = {}  # by topic

    @property
    def refusal(self) -> str:
        """Why all nodes refuse the messages of this facade: its clock is wrong. Empty if they do not.

        It is forgotten after REFUSAL_S, because a facade that says that it is not ready may get no more messages.
        """
        return self._refusal if self._clock() < self._refusal_ends_s else ""

    def has_single_posts(self) -> bool:
        """True if a client has recently posted a single message. Large batches then leave room for the next one."""
        return self._clock() - self._single_s < RECENT_S

    def is_flooded(self, topic: str) -> bool:
        """True if nodes may hold back the batches of a topic for retention, so other topics must not queue behind."""
        return topic in self._flood_ends_s and self._clock() < self._flood_ends_s[topic]

    def may_pack(self, *, with_keys: bool = False) -> bool:
        """False if a node has recently refused such a packed batch."""
        return self._clock() - (self._keys_refused_s if with_keys else self._packing_refused_s) >= UNPACKED_S

    def append(self, entry: Message, timing: Timing | None = None) -> Acknowledgement:
        """Store a message at any logging node; its new id makes it safe to try the next node after a failure.

        A message with an idempotency key is sent alone, and stored under the id of the first message with this key.

        Raises:
            KeyConflictError: the key was used with another message before.
            RequestError: the message is from the future, or too old for a node of an earlier version.
            UnavailableError: the message is certainly not stored.
            OutcomeUnknownError: the message was sent, and no node confirmed it before the deadline.
        """
        return acknowledged(self.outcome_of(entry, timing or Timing()))

    def outcome_of(self, entry: Message, timing: Timing) -> Outcome:
        """Like `append`, but a refusal is returned."""
        self._single_s = self._clock()
        if entry.key:
            (outcome,) = self.outcomes_of([entry], timing, fresh=True)
        else:
            outcome = self._in_batch(entry, timing)
        if entry.key and isinstance(outcome, Acknowledgement):
            log.info("stored", node=outcome.node, ids=[outcome.id])
        return outcome

    def append_all(self, entries: Sequence[Message], timing: Timing | None = None) -> list[Outcome]:
        """Import messages at any logging node as one request; a message whose id is already stored is ignored.

        At most PAGE_MESSAGES messages, with at most BATCH_BYTES of texts and fields. Returns the outcome of each: an
        acknowledgement, or the error that `append` would raise for it. After an OutcomeUnknownError all may be sent
        again.
        """
        return list(self.outcomes_of(entries, timing or Timing(), fresh=False))

    def outcomes_of(self, entries: Sequence[Message], timing: Timing, *, fresh: bool) -> Iterable[Outcome]:
        """Like `append_all`, but accepts a packed batch, and returns `Acknowledgements` if one node has stored all.

        `fresh` says that this process has just made all ids, whatever their times are.
        """
        if type(entries) is Packed:
            arrived_ms = self._arrived_ms(entries.columns.ids if entries.keys else ())
            request = Append(entries=(), arrived_ms=arrived_ms, fresh=fresh, **wire_fields(entries))
        else:
            arrived_ms = self._arrived_ms([entry.id for entry in filter(_key, entries)])
            request = Append(entries=tuple(entries), arrived_ms=arrived_ms, fresh=fresh)
        return self._store(request, self._clock(), timing)

    def outcomes_in_group(self, batch: Packed, size_bytes: int, timing: Timing) -> Iterable[Outcome]:
        """Like `outcomes_of` for fresh messages that fit a list, but together with those of concurrent requests.

        A batch that nodes may refuse for its times goes alone, because they refuse a request as a whole.
        """
        if self.refusal or ids.time_ms(max(batch.columns.ids)) - self._now_ms() > CLOCKS_MS:
            return self._store_group(batch, (), timing)
        outcomes, rows = self._gathering_of(batch).store(batch, size_bytes, timing)
        if isinstance(outcomes, Acknowledgements):
            stored_as = outcomes.appended.stored_as[rows]
            return Acknowledgements(batch, structs.replace(outcomes.appended, stored_as=stored_as))
        return list(islice(outcomes, rows.start, rows.stop))

    def _gathering_of(self, batch: Packed) -> Gathering[Iterable[Outcome]]:
        """Batches that may wait, for the owners of their keys or in a flood, go topic by topic and delay no others."""
        kind = (batch.topic, bool(batch.keys)) if batch.keys or self.is_flooded(batch.topic) else None
        if kind not in self._gatherings:
            most = PAGE_MESSAGES if batch.keys else GROUP_MESSAGES
            self._gatherings[kind] = Gathering(self._scheduler, self._store_group, self._clock, most)
        return self._gatherings[kind]

    def _store_group(self, group: Packed, contexts: Sequence[RequestContext], timing: Timing) -> Iterable[Outcome]:
        outcomes = self.outcomes_of(group if len(group) >= WORTH_PACKING else list(group), timing, fresh=True)
        if len(contexts) > 1:  # the node knows only the first request
            log.info(
                "sent together",
                messages=len(group),
                request_ids=[context.request_id for context in contexts],
                traceparents=[context.traceparent for context in contexts],
            )
        return outcomes

    def _arrived_ms(self, keyed_ids: Sequence[str]) -> int:
        """The time from which keys count, if that is not about the time in their ids; else 0."""
        now_ms = self._now_ms()
        return now_ms if keyed_ids and now_ms - ids.time_ms(min(keyed_ids)) > CLOCKS_MS else 0

    # Batches of single posts

    def _in_batch(self, entry: Message, timing: Timing) -> Outcome:
        """Wait until a batch has taken the message, and for its outcome."""
        context = request_context.current() or request_context.from_headers(None, None)
        post = _Post(entry, context, timing, self._clock(), self._scheduler.create_future())
        self._waiting.append(post)
        self._send_when_idle()
        try:
            return self._scheduler.wait(post.outcome, self._deadline_s)
        except TimeoutError as error:
            if post not in self._waiting:
                raise OutcomeUnknownError(entry.id, "its batch was not confirmed before its deadline") from error
            self._waiting.remove(post)
            raise UnavailableError("logging-service", "the message was not sent in time") from error

    def _send_when_idle(self) -> None:
        if self._waiting and self._free and not self._scheduled:
            self._scheduled = True
            self._scheduler.when_idle(self._send_waiting, MAX_WAIT_S)

    def _send_waiting(self) -> None:
        """Send the waiting messages in batches, up to the limit of batches in flight."""
        self._scheduled = False
        while self._free and self._waiting:
            batches = batched(
                self._waiting, lambda post: content_bytes(post.entry), max_bytes=BATCH_BYTES, max_items=BATCH_MESSAGES
            )
            batch = next(batches)
            del self._waiting[: len(batch)]
            self._free -= 1
            self._scheduler.begin(self._send_batch, batch)

    def _send_batch(self, batch: list[_Post]) -> None:
        """Store a batch, and tell each client its outcome."""
        timing, now_s = Timing(), self._clock()
        entries, contexts = tuple(post.entry for post in batch), tuple(post.context for post in batch)
        request = Append(entries=entries, contexts=contexts, fresh=True)
        youngest_s = max(post.began_s for post in batch)  # whose deadline is the last
        try:
            with request_context.use(batch[0].context):
                outcomes = self._store(request, youngest_s, timing)
            for post, outcome in zip(batch, outcomes, strict=True):
                post.timing.add("queue", max(now_s - post.began_s, 0.0))
                post.timing.include(timing)
                post.outcome.set_result(outcome)
        except Exception as error:  # a defect, which each client reads
            for post in [post for post in batch if not post.outcome.done()]:
                post.outcome.set_exception(error)
                post.outcome.exception()  # mark it as retrieved: a client whose deadline has passed has gone
        finally:
            self._free += 1
            self._send_when_idle()

    # Requests

    def _store(self, request: Append, began_s: float, timing: Timing) -> Iterable[Outcome]:
        """Store the messages of a request that began at `began_s`; returns the outcome of each.

        A node refuses a request as a whole if one of its messages is ahead of its clock. If all nodes do, the older
        half is sent alone, and so on, until only messages are left that no node accepts.
        """
        entries = request.messages
        outcomes: dict[int, Outcome] = {}
        failures: list[PeerError] = []
        left: Sequence[int] = range(len(entries))
        count = len(entries)
        while left:
            part, sent = self._part(request, left[:count])
            try:
                appended = self._send(part, began_s + self._deadline_s - self._clock(), failures, timing)
            except PackingRefusedError as error:
                self._keys_refused_s = self._clock()
                self._packing_refused_s = self._packing_refused_s if refuses_keys(str(error)) else self._clock()
                continue
            except (OldLimitError, TopicsRefusedError) as error:
                outcomes |= _too_new(entries, left, failures, error)
                left = [place for place in left if place not in outcomes]
                continue
            except AheadError as error:
                if len(sent) > 1:
                    left = sorted(left, key=lambda place: entries[place].id)
                    count = len(sent) // 2
                    continue
                outcomes |= {place: self._refused(entries[place], failures, error) for place in left}
                break
            except UnavailableError as error:
                outcomes |= {place: _write_error(entries[place].id, failures, error) for place in left}
                break
            self._flood_ends_s |= dict.fromkeys(appended.flooded, self._clock() + FLOOD_S)
            if self._refusal and self._now_ms() - ids.time_ms(max(ids_of(part.messages))) < CLOCKS_MS:
                self._refusal = ""  # not for old records, which say nothing about the clock
            if part.contexts:  # it has the messages of several clients
                log.info(
                    "stored",
                    node=appended.node,
                    ids=[entry.id for entry in part.entries],
                    request_ids=[context.request_id for context in part.contexts],
                    traceparents=[context.traceparent for context in part.contexts],
                )
            if part is request:
                return _outcomes(entries, appended)
            outcomes.update(zip(sent, _outcomes(part.messages, appended), strict=True))
            left = left[len(sent) :]
        return [outcomes[place] for place in range(len(entries))]

    def _part(self, request: Append, places: Sequence[int]) -> tuple[Append, Sequence[int]]:
        """The next request for the messages at some indices, and the indices that fit into it."""
        entries = request.messages
        if len(places) == len(entries) and (not request.packed or self.may_pack(with_keys=bool(request.keys))):
            return request, places
        if request.packed:
            lists = batched(
                places, lambda at: content_bytes(entries[at]), max_bytes=LIST_BYTES, max_items=PAGE_MESSAGES
            )
            places = next(lists)
        contexts = tuple(request.contexts[place] for place in places) if request.contexts else ()
        listed = tuple(entries[place] for place in places)
        return structs.replace(request, entries=listed, contexts=contexts, **wire_fields(None)), places

    def _refused(self, entry: Message, failures: Sequence[PeerError], error: AheadError) -> RequestError | ServiceError:
        """The error of a message that is ahead of the clocks of all nodes.

        The message is wrong if the clocks agree, because then its time is that of a record from the future. Else this
        facade cannot store messages now.
        """
        time, nodes = ids.time_text(entry.id), ", ".join(error.nodes)
        reason = f"the time of the message, {time}, is over {AHEAD_S} s ahead of the clocks of {nodes}"
        ahead_ms = ids.time_ms(entry.id) - self._now_ms()
        if ahead_ms < CLOCKS_MS:
            self._refusal, self._refusal_ends_s = reason, self._clock() + REFUSAL_S
        outcome = _write_error(entry.id, failures, UnavailableError(error.service, reason))
        if ahead_ms > ids.AHEAD_MS - CLOCKS_MS and isinstance(outcome, UnavailableError):
            return RequestError(reason)
        return outcome


def raise_if_too_new(request: Request, refusal: PeerError) -> None:
    """Raise an error for a node's refusal of messages that must be sent in another form, or after the upgrade.

    Raises:
        OldLimitError: it refused large fields, because an earlier release runs.
        TopicsRefusedError: it refused a topic for that reason.
        PackingRefusedError: it is of an earlier release, and refused a packed batch.
    """
    if isinstance(request, Append) and refuses_large_fields(refusal.reason):
        raise OldLimitError from refusal
    if refuses_topics(request, refusal.reason):
        raise TopicsRefusedError(refusal) from refusal
    if refuses_packed(request, refusal.reason):
        raise PackingRefusedError(refusal.reason) from refusal


def acknowledged(outcome: Outcome) -> Acknowledgement:
    """Return an acknowledgement, and raise any other outcome as the error that clients know."""
    if isinstance(outcome, Acknowledgement):
        return outcome
    if isinstance(outcome, OldLimitError):
        raise TooLargeError(OLD_FIELDS_LIMIT)
    raise KeyConflictError(KEY_CONFLICT) if isinstance(outcome, KeyTakenError) else outcome


def _outcomes(entries: Sequence[Message], appended: Appended) -> Iterable[Outcome]:
    """What a node answered about each message of a request."""
    if not appended.expired and not appended.conflicts:
        return Acknowledgements(entries, appended)
    outcomes: list[Outcome] = list(Acknowledgements(entries, appended))
    for index in appended.expired:
        outcomes[index] = RequestError(EXPIRED)
    for index in appended.conflicts:
        outcomes[index] = KeyTakenError(appended.stored_as[index] if appended.stored_as else entries[index].id)
    return outcomes


def _too_new(
    entries: Sequence[Message],
    places: Sequence[int],
    failures: Sequence[PeerError],
    error: OldLimitError | TopicsRefusedError,
) -> dict[int, Outcome]:
    """The errors, by index, of the messages among `places` that caused a refusal; there is at least one."""
    if isinstance(error, TopicsRefusedError):
        return {place: _write_error(entries[place].id, failures, error) for place in places if entries[place].topic}
    large = [place for place in places if has_large_fields(entries[place])]
    return dict.fromkeys(large or places, OldLimitError())


def _write_error(message_id: str, failures: Sequence[PeerError], error: UnavailableError) -> ServiceError:
    """The error for a message that no node confirmed; the outcome is unknown if an attempt got no answer."""
    if any(isinstance(failure, AttemptUnknownError) for failure in failures):
        return OutcomeUnknownError(message_id, str(failures[-1]))
    return UnavailableError(error.service, error.reason)
