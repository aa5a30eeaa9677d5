"""Subscriptions to new messages: one long poll at a node serves all subscribed clients."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import TypeVar

import structlog

from common import ids
from common.errors import ServiceError, UnavailableError
from common.protocol.content import Message, content_bytes
from facade.client.client import Client
from facade.scheduler import Event

log = structlog.get_logger()

RETRY_S = 0.05  # pause after a long poll that no node answered
SEEN_MESSAGES = 100_000  # limit on the remembered ids of delivered messages, for a change of node
BACKLOG_MESSAGES = 10_000  # limit for one slow client; one more ends its subscription
BACKLOG_BYTES = 8_388_608  # the same in bytes of texts and fields
TAKEN_BYTES = 262_144  # of texts and fields that a client takes at once, or one larger message
DELIVERIES_PER_TURN = 50  # 1 to 2 ms of work; then other requests run
READY_TIMEOUT_S = 5.0  # for the first answer from a node


class Subscription:
    """The backlog of new messages of one client.

    Args:
        changed: an event that only this subscription uses.
        backlog_messages: limit on the messages in the backlog; one more ends the subscription.
        backlog_bytes: the same for the bytes of their texts and fields.
    """

    def __init__(
        self, changed: Event, backlog_messages: int = BACKLOG_MESSAGES, backlog_bytes: int = BACKLOG_BYTES
    ) -> None:
        self._limit = backlog_messages
        self._limit_bytes = backlog_bytes
        self._bytes = 0
        self._changed = changed
        self._backlog: deque[Message] = deque()
        self._ended = False

    def put(self, messages: Sequence[Message]) -> None:
        """Add new messages to the backlog; end the subscription if they exceed its limit."""
        size = sum(map(content_bytes, messages))
        if self._ended or len(self._backlog) + len(messages) > self._limit or self._bytes + size > self._limit_bytes:
            self._ended = True
        else:
            self._backlog.extend(messages)
            self._bytes += size
        self._changed.set()

    def end(self) -> None:
        """End the subscription: accept no further messages, and wake the client."""
        self._ended = True
        self._changed.set()

    def take(self, timeout_s: float) -> list[Message] | None:
        """Wait at most `timeout_s` for new messages, and take about TAKEN_BYTES. None if the subscription has ended."""
        self._changed.wait(timeout_s)
        messages: list[Message] = []
        taken_bytes = 0
        while self._backlog and taken_bytes < TAKEN_BYTES:
            messages.append(self._backlog.popleft())
            taken_bytes += content_bytes(messages[-1])
        self._bytes -= taken_bytes
        if not self._ended and not self._backlog:
            self._changed.clear()
        return None if self._ended and not messages else messages


class Signal:
    """A subscription that only tells that messages have arrived, for a client that reads them by its position."""

    def __init__(self, changed: Event) -> None:
        self._changed = changed
        self._ended = False

    def put(self, _messages: Sequence[Message]) -> None:
        """Wake the client."""
        self._changed.set()

    def end(self) -> None:
        """Wake the client for the last time."""
        self._ended = True
        self._changed.set()

    def wait(self, timeout_s: float) -> bool:
        """Wait at most `timeout_s` unless messages have arrived since the last call. False if the signal has ended."""
        self._changed.wait(timeout_s)
        self._changed.clear()
        return not self._ended


Subscriber = Subscription | Signal
Kind = TypeVar("Kind", Subscription, Signal)


class Subscriptions:
    """Delivers new messages to all subscriptions; polls a node only while there are subscriptions.

    A journal numbers messages in the order in which it received them, so that a message that was stored late is not
    missed. The journal of another node has another order. When its node does not answer any more, the messages of the
    last `max_store_ms` are read once by id, and those that were delivered already are skipped.

    Args:
        client: sends the long polls to the nodes.
        retry_s: seconds after a long poll that no node answered.
        max_store_ms: milliseconds within which a message can be read after its id was made: twice the deadline of a
            write.
        ready_timeout_s: seconds for the first answer from a node.
        now_ms: milliseconds since 1970.
    """

    def __init__(
        self,
        client: Client,
        *,
        retry_s: float = RETRY_S,
        max_store_ms: int = 20_000,
        ready_timeout_s: float = READY_TIMEOUT_S,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        self._scheduler = client.scheduler
        self._client = client
        self._retry_s = retry_s
        self.max_store_ms = max_store_ms
        self._ready_timeout_s = ready_timeout_s
        self._now_ms = now_ms
        self._open: set[Subscriber] = set()  # a new one for each time that somebody subscribes after a pause
        self._ready = self._scheduler.event()  # set when a node has told where its journal ends
        self._stopped = False

    def subscribed(self) -> AbstractContextManager[Subscription]:
        """Subscribe for the duration of the block; raises UnavailableError if no node answers."""
        return self._added(Subscription(self._scheduler.event()))

    def signalled(self) -> AbstractContextManager[Signal]:
        """As `subscribed`, but without the messages."""
        return self._added(Signal(self._scheduler.event()))

    @contextmanager
    def _added(self, subscription: Kind) -> Iterator[Kind]:
        if not self._open:
            self._open, self._ready = set(), self._scheduler.event()
            self._scheduler.spawn(self._follow, self._open, self._ready)
        together, ready = self._open, self._ready
        together.add(subscription)
        if self._stopped:
            subscription.end()
        try:
            if not ready.wait(self._ready_timeout_s):
                raise UnavailableError("logging-service", "no node delivers new messages")
            yield subscription
        finally:
            together.discard(subscription)

    def stop(self) -> None:
        """End all subscriptions, including later ones."""
        self._stopped = True
        for subscription in self._open:
            subscription.end()

    def _follow(self, subscriptions: set[Subscriber], ready: Event) -> None:
        """Poll the journal of a node until there are no more subscriptions."""
        journal, after, node, polled_ms = "", 0, "", self._now_ms()
        delivered: dict[str, int] = {}  # when, by message id
        while subscriptions:
            began_ms = self._now_ms()
            try:
                tailed = self._client.tail(journal, after, node)
                if journal and tailed.journal != journal:
                    log.info("following another journal", node=tailed.node)
                    cursor: str | None = ids.last_id(polled_ms - self.max_store_ms)
                    while cursor is not None:
                        page = self._client.page(cursor)
                        self._deliver(page.entries, subscriptions, delivered, forget=False)
                        cursor = page.next
                self._deliver(tailed.entries, subscriptions, delivered)
            except ServiceError as error:
                log.warning("no node delivers new messages", reason=error)
                self._scheduler.sleep(self._retry_s)
            except Exception:
                log.exception("unexpected exception while following")  # a defect of ours; the next poll may succeed
                self._scheduler.sleep(self._retry_s)
            else:
                journal, after, node, polled_ms = tailed.journal, tailed.next, tailed.node, began_ms
                ready.set()

    def _deliver(
        self,
        messages: Sequence[Message],
        subscriptions: set[Subscriber],
        delivered: dict[str, int],
        *,
        forget: bool = True,
    ) -> None:
        """Put messages that were not delivered before into all subscriptions; then forget what is long ago."""
        new, now_ms = [message for message in messages if message.id not in delivered], self._now_ms()
        delivered |= {message.id: now_ms for message in new}
        forgotten_ms = now_ms - 2 * self.max_store_ms
        while (
            forget and delivered and (len(delivered) > SEEN_MESSAGES or next(iter(delivered.values())) < forgotten_ms)
        ):
            del delivered[next(iter(delivered))]
        for number, subscription in enumerate(tuple(subscriptions) if new else (), 1):
            subscription.put(new)
            if number % DELIVERIES_PER_TURN == 0:
                self._scheduler.sleep(0.0)  # other requests run
