"""Reading by position (`?since=`): as a page, as lines, or as server-sent events."""

import re
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import contextmanager, suppress

import msgspec
from msgspec.structs import replace

from common.errors import InvalidMessageError, RequestError, ServiceError
from common.protocol.messages import PAGE_MESSAGES, Arrived
from common.protocol.position import NOW, PREFIX, Position
from common.protocol.search import Search
from common.telemetry.metrics import Timing
from facade.api import query
from facade.api.responses import KEEP_ALIVE_S, SEARCH_S, aborting, is_full, joined, message_body
from facade.client.client import Client
from facade.client.subscriptions import Signal, Subscriptions
from facade.scheduler import Event

WAIT_S = 60  # limit of the parameter `wait`: proxies close a connection that is silent for longer
POLL_S = 2.0  # a reader that waits asks again after this time, because its signal is lost when a node dies
PAGE_PARAMETERS = ("since", "limit", "wait", *query.SEARCH)
STREAM_PARAMETERS = ("since", *query.SEARCH)


class Feed:
    """The messages that a position lacks, for one request. Its methods raise ServiceError if no node answers.

    Args:
        client: reads from the nodes.
        subscriptions: tells when messages arrive.
        position: where to begin.
        search: what the messages must have.
        must_end: returns True if the client has left, or its token is not valid any more.
        closed: set when the client has left.
        timing: records the durations of the request.
    """

    def __init__(
        self,
        client: Client,
        subscriptions: Subscriptions,
        position: str,
        search: Search,
        *,
        must_end: Callable[[], bool],
        closed: Event | None,
        timing: Timing,
    ) -> None:
        self._client = client
        self._subscriptions = subscriptions
        self._position = position
        self._search = search
        self._must_end = must_end
        self._closed = closed
        self._timing = timing

    def page(self, limit: int) -> Arrived:
        """The next messages. Nodes are asked until the page is full, nothing is left, or SEARCH_S is over."""
        page, ends_s = self._read(limit), time.monotonic() + SEARCH_S
        with suppress(ServiceError):  # what was read until then is a page, too
            while page.more and not is_full(page.entries, limit) and time.monotonic() < ends_s:
                rest = self._read(limit - len(page.entries))
                page = replace(rest, entries=page.entries + rest.entries)
        return page

    def awaited_page(self, limit: int, wait_s: float) -> Arrived:
        """The next page that has a message; an empty one after `wait_s`."""
        ends_s = time.monotonic() + wait_s
        with self._watching() as signal:
            page = self.page(limit)
            while not page.entries and (left_s := ends_s - time.monotonic()) > 0 and self._wait(signal, page, left_s):
                page = self.page(limit)
        return page

    def lines(self) -> Generator[bytes, None, None]:
        """All messages that have come so far as NDJSON, each with its position."""
        page = self._read(PAGE_MESSAGES, each=True)
        while True:
            pairs = zip(page.entries, page.positions, strict=True)
            yield from joined(msgspec.json.encode(message_body(*pair)) + b"\n" for pair in pairs)
            if not page.more:
                return
            if self._search and not page.entries:
                yield b"\n"  # the client gets the headers, and it is noticed if it leaves
            with aborting():
                page = self._read(PAGE_MESSAGES, each=True)

    def events(self) -> Generator[bytes, None, None]:
        """Server-sent events without an end; the id of each is its position.

        An id without data keeps the connection open, and the position of a client to which nothing is sent up to date.
        """
        with self._watching() as signal:
            page, sent_s = self._read(PAGE_MESSAGES, each=True), float("-inf")
            yield b"retry: 1000\n\n"
            while True:
                if page.entries:
                    yield from joined(
                        b"id: %b\ndata: %b\n\n" % (position.encode(), msgspec.json.encode(message_body(entry)))
                        for entry, position in zip(page.entries, page.positions, strict=True)
                    )
                    sent_s = time.monotonic()
                elif time.monotonic() - sent_s > KEEP_ALIVE_S - POLL_S:
                    yield b"id: %b\n\n" % page.next.encode()
                    sent_s = time.monotonic()
                if not self._wait(signal, page, POLL_S):
                    return
                with aborting():
                    page = self._read(PAGE_MESSAGES, each=True)

    def _read(self, limit: int, *, each: bool = False) -> Arrived:
        page = self._client.since(self._position, limit, self._search, each=each, timing=self._timing)
        self._position = page.next
        return page

    @contextmanager
    def _watching(self) -> Iterator[Signal]:
        """A signal of new messages, which ends when the client leaves."""
        closed = self._closed or self._client.scheduler.event()
        with self._subscriptions.signalled() as signal, closed.calling(signal.end):
            yield signal

    def _wait(self, signal: Signal, last: Arrived, most_s: float) -> bool:
        """Wait until there may be messages after the last page; False if the request must end."""
        return signal.wait(0.0 if last.more else min(most_s, POLL_S)) and not self._must_end()


def position(text: str, name: str) -> str:
    """The same text if it is a position, without blanks around it; raises RequestError, which calls it `name`."""
    text = text.strip()
    try:
        if text != NOW:
            Position.parse(text)
    except InvalidMessageError as error:
        raise RequestError(
            f"{name} must be empty for the beginning, `now`, or the whole position of an earlier answer, which begins "
            f"with `{PREFIX}`; for a time use from=1h, for an id after=ID"
        ) from error
    return text


def wait_s(given: Mapping[str, str]) -> float:
    """The seconds of the parameter `wait`, 0 without it; raises RequestError."""
    found = re.fullmatch(r"([0-9]{1,9}(?:\.[0-9]+)?)s?", given.get("wait", "0"))
    if not found or float(found[1]) > WAIT_S:
        raise RequestError(f"wait must be a number of seconds from 0 to {WAIT_S}, such as wait=10")
    return float(found[1])
