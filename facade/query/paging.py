"""Turns the replies of a scan into one full page, or into a stream of NDJSON."""

import time
from collections.abc import Callable, Generator, Iterator, Sequence

import msgspec
import structlog

from common.errors import ServiceError
from common.protocol.log_message import Message, content_bytes
from common.protocol.requests_and_replies import PAGE_BYTES, Page
from facade.api.responses import aborting, joined
from facade.query.client.parallel_scans import DividedScan, Merger
from facade.query.messages_to_json import Presenter

log = structlog.get_logger()

EMPTY_LINE_S = 0.25  # A search without matches sends an empty line this often, to find out whether its client has left.
SEARCH_S = 3.0  # After this long, a search answers with what it has found so far, and with a cursor to continue.


def pages(scan: DividedScan[Page], first: Page | None = None) -> Iterator[Page]:
    """The page `first`, and the remaining pages of a scan; see `aborting` if no node answers."""
    if first:
        yield first
    with aborting():
        yield from scan


def fill_page(
    scan: DividedScan[Page],
    limit: int,
    must_end: Callable[[], bool] = lambda: False,
    *,
    clock: Callable[[], float] = time.monotonic,
) -> Page:
    """Merge replies of a search until the page has `limit` messages, the range is exhausted, or SEARCH_S is over.

    If the client leaves (`must_end`) or a later request fails, the page has what was found until then.

    Raises:
        UnavailableError: no node answers the first request.
    """
    merger = _PageMerger(limit)
    try:
        scan.merge(merger, SEARCH_S, must_end, clock)
    except ServiceError as error:
        # Without a cursor, no reply has arrived yet, so there is no partial page to return.
        if merger.cursor is None:
            raise
        log.warning("search cut short", cursor=merger.cursor, reason=error)
    return Page(entries=tuple(merger.entries), next=merger.cursor, node=merger.node)


class _PageMerger(Merger[Page]):
    """The first `limit` matches, up to about PAGE_BYTES; `node` has sent the first reply."""

    def __init__(self, limit: int) -> None:
        self.entries: list[Message] = []
        self.cursor: str | None = None
        self.node = ""
        self._limit = limit
        self._bytes = 0

    def add(self, reply: Page) -> None:
        """Append a reply's messages until the page is full, and keep the cursor at which the next page starts."""
        self.cursor = reply.next
        self.node = self.node or reply.node
        for entry in reply.entries:
            self.entries.append(entry)
            self._bytes += content_bytes(entry)
            if self.is_done():
                self.cursor = entry.id
                return

    def is_done(self) -> bool:
        return len(self.entries) == self._limit or self._bytes >= PAGE_BYTES


def is_full(messages: Sequence[Message], limit: int) -> bool:
    """True if a page takes no further message."""
    return len(messages) >= limit or sum(map(content_bytes, messages)) >= PAGE_BYTES


def ndjson(
    scan: DividedScan[Page], first: Page, presenter: Presenter, *, clock: Callable[[], float] = time.monotonic
) -> Generator[bytes, None, None]:
    """Yield the messages of a scan as NDJSON chunks, starting with the page `first`, which was already read.

    While nothing matches, an empty line is sent now and then, to find out whether the client has left.
    """
    with scan:
        due_s = clock() + EMPTY_LINE_S
        # Delay the first chunk while nothing matches, because until it is sent, an error can still get its HTTP status.
        while not first.entries and first.next and clock() < due_s:
            first = next(scan)
        for page in pages(scan, first):
            scan.prefetch()  # A node reads the next page while this one is encoded and sent.
            if not page.entries and page.next and clock() >= due_s:
                yield b"\n"
                due_s = clock() + EMPTY_LINE_S
            yield from joined(msgspec.json.encode(body) + b"\n" for body in presenter.bodies(page.entries))
