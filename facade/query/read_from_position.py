"""Reads messages in order of arrival, starting at a *position* in the log (`GET /v1/messages?position=`).

A position is an opaque string that records how far a client has read. `Feed` delivers the messages after it as a JSON
page, as NDJSON lines, or as batches for an event stream. A result is *truncated* if retention has removed messages that
the client had not read yet.
"""

import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import contextmanager, suppress

import msgspec
from msgspec.structs import replace

from common.errors import InvalidMessageError, RequestError, ServiceError
from common.protocol.read_position import NOW, PREFIX, Position
from common.protocol.requests_and_replies import PAGE_MESSAGES, Arrived
from common.protocol.search import Search
from common.query.conditions.search_cost_limits import INLINE_WORK, STEP_WORK
from common.query.protocol.search import search_cost
from common.telemetry.metrics import Timing
from common.text import durations
from facade.api.responses import aborting, joined
from facade.auth.read_position_encryption import NO_SEAL, Seal
from facade.client.client import Client
from facade.greenlet_scheduler import Event
from facade.query import search_params
from facade.query.client.live_subscriptions import FeedDelivery, Subscription, Subscriptions, TopicSubscriptions
from facade.query.messages_to_json import Presenter
from facade.query.paging import SEARCH_S, is_full
from facade.query.schema import MessageBody

WAIT_S = 60  # The parameter `wait` is at most this, because proxies close a connection that is silent for longer.
POLL_S = 2.0  # a reader that waits asks again after this time, because its signal is lost when a node dies
PAGE_PARAMETERS = ("position", "limit", "wait", "with", *search_params.SEARCH)
STREAM_PARAMETERS = ("position", "with", *search_params.SEARCH)


class Feed:
    """Reads the messages after a position, for one request. Its methods raise ServiceError if no node answers.

    Args:
        client: reads from the nodes.
        subscriptions: tells when messages arrive.
        position: where to begin.
        search: what the messages must have.
        must_end: returns True if the client has left, or its token is not valid any more.
        closed: set when the client has left.
        timing: records the durations of the request.
        extras: what to add to each message; see `search_params.EXTRAS`.
        default_topic, seal: see `Presenter`.
    """

    def __init__(
        self,
        client: Client,
        subscriptions: Subscriptions | TopicSubscriptions,
        position: str,
        search: Search,
        *,
        must_end: Callable[[], bool],
        closed: Event | None,
        timing: Timing,
        extras: frozenset[str] = frozenset(),
        default_topic: str | msgspec.UnsetType = msgspec.UNSET,
        seal: Seal = NO_SEAL,
    ) -> None:
        self.client = client
        self.subscriptions = subscriptions
        self._position = position
        self._node = ""  # the node that has more for this position, and may have read ahead
        self.search = search
        self.must_end = must_end
        self._closed = closed
        self._timing = timing
        self.unmatched = 0  # messages that nodes have read for this request, and that did not fit a stage
        self.presenter = Presenter(client.scheduler, extras, search, default_topic, seal)

    def page(self, limit: int) -> Arrived:
        """Read the next page of up to `limit` messages, until it is full, the log ends, or SEARCH_S is over."""
        page = self._read(limit)
        ends_s = time.monotonic() + SEARCH_S
        with suppress(ServiceError):  # What was read until then is a page, too.
            while page.more and not is_full(page.entries, limit) and time.monotonic() < ends_s and not self.must_end():
                rest = self._read(limit - len(page.entries))
                page = replace(rest, entries=page.entries + rest.entries, truncated=page.truncated or rest.truncated)
        return page

    def awaited_page(self, limit: int, wait_s: float) -> Arrived:
        """Long-poll: return the next page once it has a message or is truncated, or an empty one after `wait_s`."""
        ends_s = time.monotonic() + wait_s
        with self._subscribed() as subscription:
            page = self.page(limit)
            while not (page.entries or page.truncated):
                remaining_s = ends_s - time.monotonic()
                if remaining_s <= 0:
                    break
                # If the search has not reached the end of the log, there is no reason to wait for new messages.
                timeout_s = 0.0 if page.more else min(remaining_s, POLL_S)
                if not self._wait(subscription, timeout_s):
                    break
                page = self.page(limit)
        return page

    def lines(self, on_truncated: Callable[[], object]) -> Generator[bytes, None, None]:
        """Yield all messages up to the end of the log as NDJSON chunks. Each line includes its position.

        The first line after a gap has `truncated`. If the very first read finds a gap, `on_truncated` is also called,
        before any chunk, because no line may follow to report it.
        """
        page = self._read(PAGE_MESSAGES, each=True)
        is_truncated = page.truncated  # True until a line has reported the gap.
        if is_truncated:
            on_truncated()
        while True:
            pairs = zip(self.presenter.bodies(page.entries), page.positions, strict=True)
            bodies = (replace(body, position=self.presenter.seal.sealed(position)) for body, position in pairs)
            yield from joined(line + b"\n" for line in encoded(bodies, truncated=is_truncated))
            if not page.more:
                return
            if self.search and not page.entries:
                yield b"\n"  # This gives the client the headers, and shows whether it has left.
            if page.entries:
                is_truncated = False
            with aborting():
                page = self._read(PAGE_MESSAGES, each=True)
            if page.truncated:
                is_truncated = True

    def batches(self, interval_s: float) -> Generator[FeedDelivery, None, None]:
        """Messages as they arrive, and an empty batch after `interval_s` without any.

        The call itself makes the first read, so that "now" is fixed and an error can still set the status.
        """
        return self._follow(self._read(PAGE_MESSAGES, each=True), interval_s)

    def _follow(self, page: Arrived, interval_s: float) -> Generator[FeedDelivery, None, None]:
        """Yield `page`, and then all later messages.

        The follower alternates between reading pages from the nodes by itself, until it has caught up, and taking the
        batches that all followers share, until it falls behind and is detached.
        """
        with self._subscribed() as subscription, aborting():
            while True:
                yield FeedDelivery(page.entries, page.positions, page.next, page.truncated)
                read_vector = Position.parse(page.next).named  # Shared batches may repeat what this page had.
                # Once the page has reached the end of the log, take shared batches. If none came in time, an empty one
                # is yielded.
                while not page.more and subscription.is_attached and self._wait(subscription, interval_s):
                    batch = subscription.take(read_vector) or FeedDelivery((), (), self._position)
                    if not self._can_filter(batch):
                        break  # Let a node search these messages, within its limits.
                    batch = batch.matching(self.search, self.client.scheduler)
                    self._position = batch.next
                    yield batch
                # Stop if the request has ended. Otherwise read the next page from the nodes.
                if not self._wait(subscription, 0.0):
                    return
                # Attach before the read, so that the shared batches continue its page without a gap.
                subscription.attach()
                page = self._read(PAGE_MESSAGES, each=True)

    def _can_filter(self, batch: FeedDelivery) -> bool:
        """Check whether searching a batch is cheap enough to do in the facade, without delaying other requests."""
        if not self.search:
            return True
        cost = search_cost(self.search)
        return cost * batch.longest_bytes <= INLINE_WORK and cost * batch.content_bytes <= STEP_WORK

    def _read(self, limit: int, *, each: bool = False) -> Arrived:
        """Read one reply from a node and advance the position. `each` also asks for each message's own position."""
        page = self.client.since(self._position, limit, self.search, each=each, timing=self._timing, first=self._node)
        self._position = page.next
        self._node = page.node if page.more else ""
        self.unmatched += page.unmatched
        return page

    @contextmanager
    def _subscribed(self) -> Iterator[Subscription]:
        """A subscription that ends when the client leaves."""
        closed = self._closed or self.client.scheduler.event()
        with self.subscriptions.subscribed() as subscription, closed.calling(subscription.end):
            yield subscription

    def _wait(self, subscription: Subscription, timeout_s: float) -> bool:
        """Wait until there may be new messages; False if the request must end."""
        return subscription.wait(timeout_s) and not self.must_end()


def encoded(bodies: Iterator[MessageBody], *, truncated: bool) -> Iterator[bytes]:
    """Each body as JSON; after a gap (`truncated`), the first one says so."""
    for index, body in enumerate(bodies):
        yield msgspec.json.encode(replace(body, truncated=True) if truncated and not index else body)


def position(text: str, name: str, seal: Seal) -> str:
    """Validate and unseal a position from a client; raises RequestError, which names the parameter `name`."""
    text = text.strip()
    try:
        return text if text == NOW else seal.opened(text)
    except InvalidMessageError as error:
        raise RequestError(
            f"{name} must be empty for the beginning, `now`, or a position from an earlier response, which starts "
            f"with `{PREFIX}`; for a time use from=1h, for an id after=ID"
        ) from error


def wait_s(given: Mapping[str, str]) -> float:
    """The seconds of the parameter `wait`, 0 without it; raises RequestError."""
    wait_ns = durations.typed_ns(given.get("wait", "0"), bare_seconds=True)
    if wait_ns is None or wait_ns > WAIT_S * 10**9:
        raise RequestError(f"wait must be seconds or a duration, from 0 to {WAIT_S}s, such as wait=10 or wait=500ms")
    return wait_ns / 10**9
