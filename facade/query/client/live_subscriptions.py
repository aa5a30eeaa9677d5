"""Reads new messages from the nodes once, and distributes them to all live streams (*followers*) of a facade.

A follower attaches its subscription, and reads by itself until it reaches the end of the log. From then on it takes the
shared batches, which continue its own reading without a gap. A follower that is too slow is detached, and catches up by
itself again. The shared reader covers all topics, and a subscription hands out only those of its follower.

A *position* is a version vector: `Position.named` maps each *origin* (one run of a node that accepted messages) to the
highest sequence number that was read from it.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from itertools import compress
from typing import TypeVar

import structlog

from common.errors import ServiceError
from common.protocol.log_message import Message, content_bytes
from common.protocol.read_position import NOW, Position
from common.protocol.search import Search
from common.query.conditions.message_matching import DecodedMessage
from common.query.pipelines.single_message_stages import is_found
from common.query.protocol.search import staged_of
from common.topics import Topics, intersection
from facade.client.client import Client
from facade.greenlet_scheduler import Event, Scheduler

log = structlog.get_logger()

RETRY_S = 0.05  # The reader pauses this long after a request that no node answered.
GATHER_S = 0.02  # It pauses this long after a batch, so that a busy log costs each follower at most 50 writes a second.
BACKLOG_MESSAGES = 10_000  # A follower that falls behind by more messages than this is detached.
BACKLOG_BYTES = 8_388_608  # So is one that falls behind by more bytes of texts and fields.
DELIVERIES_PER_TURN = 50  # After this many deliveries, which take 1 to 2 ms, other requests run.

T = TypeVar("T")


@dataclass
class FeedDelivery:
    """Messages in the order of arrival. Followers that share a batch also share the work of filtering and encoding it.

    Attributes:
        entries, positions, truncated: as in Arrived.
        next: the position after the batch, from which a reader goes on.
        start: the position before the first message; "" if the batch is not shared.
    """

    entries: Sequence[Message]
    positions: Sequence[str]
    next: str
    truncated: bool = False
    start: str = ""
    _match_flags: dict[Search, list[bool]] = field(default_factory=dict)
    _filtered_batches: dict[Search | Topics, "FeedDelivery"] = field(default_factory=dict)
    _encodings: dict[object, list[bytes]] = field(default_factory=dict)

    @cached_property
    def content_bytes(self) -> int:
        """The size of all texts and fields."""
        return sum(map(content_bytes, self.entries))

    @cached_property
    def longest_bytes(self) -> int:
        """The size of the longest message."""
        return max(map(content_bytes, self.entries), default=0)

    def encoded(self, encode: Callable[["FeedDelivery", T], Iterable[bytes]], style: T) -> Iterable[bytes]:
        """Return `encode(self, style)`. For a shared batch it is cached, so that followers encode it only once."""
        if not self.start:
            return encode(self, style)
        if (encode, style) not in self._encodings:
            self._encodings[encode, style] = list(encode(self, style))
        return self._encodings[encode, style]

    def matching(self, search: Search, scheduler: Scheduler) -> "FeedDelivery":
        """Return the part of this batch that matches a search. Followers with the same search share the result.

        Other requests get to run in between if the filtering takes long.
        """
        if not search:
            return self
        staged = staged_of(search)
        # Followers with the same search share this list, which has one flag for each entry that has been tested.
        # While one pauses, another may extend it, so each step tests whichever entry is next.
        match_flags = self._match_flags.setdefault(search, [])
        for _ in scheduler.paced(self.entries):
            if len(match_flags) == len(self.entries):
                break
            match_flags.append(is_found(self._decoded[len(match_flags)], staged))
        if search not in self._filtered_batches:
            self._filtered_batches[search] = self._filtered(match_flags)
        return self._filtered_batches[search]

    def within(self, topics: Topics) -> "FeedDelivery":
        """Return the part of this batch that is in `topics` (None means all). The result is cached."""
        if topics is None:
            return self
        if topics not in self._filtered_batches:
            self._filtered_batches[topics] = self._filtered([entry.topic in topics for entry in self.entries])
        return self._filtered_batches[topics]

    def after(self, read: Mapping[int, int]) -> "FeedDelivery":
        """Return this batch without the entries that a follower has already read by itself.

        `read` is the follower's version vector: for each *origin* (a run of a node that accepted messages), the highest
        sequence number that it has read. With `read` = {7: 12}, the entries up to number 12 of origin 7 are dropped.
        `read` is also merged into the remaining positions, so that the follower's position never moves back.
        """
        previous = self._start_vector
        if all(read.get(origin, 0) <= upto for origin, upto in previous.items()):
            return self  # The follower has read nothing beyond the start of this batch.

        def merged(position: Position) -> str:
            named = {origin: max(upto, read.get(origin, 0)) for origin, upto in position.named.items()}
            return position._replace(named=named).text()

        entries = []
        positions = []
        for entry, position in zip(self.entries, map(Position.parse, self.positions), strict=True):
            # An entry raises the number of its own origin above the previous position. It is new if that number is
            # also above what the follower has read.
            if any(upto > max(previous.get(origin, 0), read.get(origin, 0)) for origin, upto in position.named.items()):
                entries.append(entry)
                positions.append(merged(position))
            previous = position.named
        return FeedDelivery(entries, positions, merged(Position.parse(self.next)))

    def _filtered(self, keep_flags: Sequence[bool]) -> "FeedDelivery":
        entries = list(compress(self.entries, keep_flags))
        positions = list(compress(self.positions, keep_flags))
        return FeedDelivery(entries, positions, self.next, start=self.start)

    @cached_property
    def _decoded(self) -> list[DecodedMessage]:
        return [DecodedMessage(entry.msg, entry.fields, entry.topic, entry.id) for entry in self.entries]

    @cached_property
    def _start_vector(self) -> dict[int, int]:
        """The sequence number before this batch, for each origin that may have a message in it."""
        named = Position.parse(self.start).named
        return {origin: named.get(origin, 0) for origin in Position.parse(self.next).named if origin}


class Subscription:
    """The backlog of one follower. While it is detached, it only signals that messages have arrived.

    Args:
        changed: an event that only this subscription uses.
        backlog_messages: limit on the messages in the backlog; one more detaches the subscription.
        backlog_bytes: the same for the bytes of their texts and fields.
        topics: the only topics whose messages the follower gets.
    """

    def __init__(
        self,
        changed: Event,
        backlog_messages: int = BACKLOG_MESSAGES,
        backlog_bytes: int = BACKLOG_BYTES,
        topics: Topics = None,
    ) -> None:
        self.is_attached = False
        self._topics = topics
        self._limit = backlog_messages
        self._limit_bytes = backlog_bytes
        self._messages = self._bytes = 0
        self._changed = changed
        self._backlog: deque[FeedDelivery] = deque()
        self._ended = False

    def attach(self) -> None:
        """Keep every batch from now on, and none from before."""
        self._clear()
        self.is_attached = True

    def detach(self) -> None:
        """Drop the backlog, and wake the follower."""
        self._clear()
        self.is_attached = False
        self._changed.set()

    def put(self, batch: FeedDelivery) -> None:
        """Add a batch to the backlog and wake the follower. A backlog that exceeds its limits is dropped by detaching.

        A detached subscription only wakes the follower, and does not keep the batch.
        """
        if self._ended:
            return
        if not self.is_attached and self._topics is not None and not batch.within(self._topics).entries:
            return  # Messages of other topics must not wake a follower that only waits for a signal.
        self._backlog.append(batch)
        self._messages += len(batch.entries) or 1  # An empty batch counts too, so that the backlog stays bounded.
        self._bytes += batch.content_bytes
        self._changed.set()
        if not self.is_attached or self._messages > self._limit or self._bytes > self._limit_bytes:
            self.detach()

    def take(self, read: Mapping[int, int] | None = None) -> FeedDelivery | None:
        """Pop the oldest batch, without the messages that the version vector `read` covers; None without a batch."""
        if not self._backlog:
            return None
        batch = self._backlog.popleft()
        self._messages -= len(batch.entries) or 1
        self._bytes -= batch.content_bytes
        # Filter by topic last, because `after` compares each entry's position with that of the one before it.
        return (batch.after(read) if read else batch).within(self._topics)

    def wait(self, timeout_s: float) -> bool:
        """Wait at most `timeout_s` for a change, unless there is a backlog. False if nothing more will come."""
        if not (self._backlog or self._ended):
            self._changed.wait(timeout_s)
        self._changed.clear()
        return bool(self._backlog) or not self._ended

    def end(self) -> None:
        """Wake the follower for the last time."""
        self._ended = True
        self._changed.set()

    def _clear(self) -> None:
        self._backlog.clear()
        self._messages = self._bytes = 0


class Subscriptions:
    """Delivers new messages to all subscriptions; asks the nodes only while there are subscriptions.

    Args:
        client: reads from the nodes.
        retry_s: seconds after a request that no node answered.
        max_store_ms: milliseconds within which a message can be read after its id was made: twice the deadline of a
            write. Streams that resume by id repeat this much.
    """

    def __init__(self, client: Client, *, retry_s: float = RETRY_S, max_store_ms: int = 20_000) -> None:
        self._scheduler = client.scheduler
        self._client = client
        self._retry_s = retry_s
        self.max_store_ms = max_store_ms
        self._open: set[Subscription] = set()
        self._is_reading = self._is_stopped = False

    def within(self, topics: Topics) -> "TopicSubscriptions":
        """These subscriptions for a request that covers only some topics."""
        return TopicSubscriptions(self, topics)

    @contextmanager
    def subscribed(self, topics: Topics = None) -> Iterator[Subscription]:
        """Open a subscription for the duration of the `with` block, and start the shared reader if it is not running.

        The subscription starts detached. `topics` limits it; None means all topics.
        """
        subscription = Subscription(self._scheduler.event(), topics=topics)
        self._open.add(subscription)
        try:
            if self._is_stopped:
                subscription.end()
            elif not self._is_reading:
                self._is_reading = True
                self._scheduler.spawn(self._follow)
            yield subscription
        finally:
            self._open.discard(subscription)

    def stop(self) -> None:
        """End all subscriptions, including later ones."""
        self._is_stopped = True
        for subscription in self._open:
            subscription.end()

    def _follow(self) -> None:
        """Read new messages and deliver them, until there are no subscriptions.

        Each request carries two cursors. `position` selects the messages of the reply, and is valid at every node.
        The other one only tells a node when to reply: it waits until its journal has grown beyond an arrival number.
        """
        position = NOW
        resets = self._client.session.resets
        # A poll waits at `node` until its `journal` grows beyond `arrival`. Without a journal, it is answered at once.
        journal = ""
        arrival = 0
        node = ""
        while self._open:
            try:
                page = self._client.tail(journal, arrival, node, prefetch=position)
                if resets != self._client.session.resets:
                    # The session resets when no node has what this facade has seen, as after a restore. The position
                    # may then name records that no longer exist, so start again at the end of the log.
                    position = NOW
                    resets = self._client.session.resets
                    journal = ""
                    continue
                # Deliver the page, and move both cursors behind it.
                next_position = page.position
                self._deliver(FeedDelivery(page.entries, page.positions, next_position, page.truncated, start=position))
                position = next_position
                journal = "" if page.more else page.journal  # If the node has more, the next poll must not wait.
                arrival = page.next  # Unlike the `next` of a FeedDelivery, this is an arrival number.
                node = page.node
                # At the end of the log, pause briefly, so that the next reply gathers more messages.
                if page.entries and not page.more:
                    self._scheduler.sleep(GATHER_S)
            except ServiceError as error:
                log.warning("no node delivers new messages", reason=error)
                self._scheduler.sleep(self._retry_s)
            except Exception:
                log.exception("unexpected exception while following")  # a defect of ours; the next read may succeed
                self._scheduler.sleep(self._retry_s)
        self._is_reading = False

    def _deliver(self, batch: FeedDelivery) -> None:
        """Pass a batch to every subscription.

        After a gap (the reader's first batch, or messages lost to retention), detach them instead, so that each
        follower catches up by itself.
        """
        for number, subscription in enumerate(tuple(self._open), 1):
            if batch.start == NOW or batch.truncated:
                subscription.detach()
            elif batch.next != batch.start:
                subscription.put(batch)
            if number % DELIVERIES_PER_TURN == 0:
                self._scheduler.sleep(0.0)  # other requests run


class TopicSubscriptions:
    """What a follower needs of `Subscriptions`, limited to some topics."""

    def __init__(self, shared: Subscriptions, topics: Topics) -> None:
        self._shared = shared
        self._topics = topics
        self.max_store_ms = shared.max_store_ms

    def within(self, topics: Topics) -> "TopicSubscriptions":
        """The same, limited further."""
        return TopicSubscriptions(self._shared, intersection(topics, self._topics))

    def subscribed(self) -> AbstractContextManager[Subscription]:
        return self._shared.subscribed(self._topics)
