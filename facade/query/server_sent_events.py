"""Streams new messages to a client as server-sent events (SSE).

A client that reconnects sends the id of its last event. There are two types of stream, which differ in those ids:
`by_position` uses log positions and resumes exactly, while `by_id` uses message ids and may repeat some messages.
"""

import time
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing

import msgspec

from common import ids
from common.errors import CostlyQueryError
from common.protocol.requests_and_replies import Page
from facade.api.responses import CHECK_INTERVAL_S, KEEP_ALIVE_S, joined
from facade.query.client.live_subscriptions import FeedDelivery
from facade.query.client.parallel_scans import DividedScan
from facade.query.messages_to_json import Presenter
from facade.query.paging import pages
from facade.query.read_from_position import Feed, encoded
from facade.query.search_params import Query

RETRY = b"retry: 1000\n\n"
TRUNCATED = b"event: truncated\n\n"  # This event has no data, because existing clients would take that for a message.
OVERLAP_MS = 60_000  # A message of up to this age may both be in the history and arrive as a new one.


def by_position(
    feed: Feed, *, check_interval_s: float = CHECK_INTERVAL_S, keep_alive_s: float = KEEP_ALIVE_S
) -> Generator[bytes, None, None]:
    """Yield an event for each message of the feed, with the message's position as the event's id.

    When there are no messages, an id without data keeps the connection open and the client's position up to date. If
    retention has removed unread messages, the stream reports that gap.

    Args:
        feed: the messages.
        check_interval_s: seconds between two checks of the client's token.
        keep_alive_s: the longest time without any output.
    """
    timer = _KeepAliveTimer(check_interval_s, keep_alive_s)  # It starts as due, so an idle stream sends its position.
    # After a gap in the log, the next message has `truncated`, because browsers ignore an event without data.
    has_unreported_gap = False
    with closing(feed.batches(timer.batch_interval_s)) as batches:
        yield RETRY
        for batch in batches:
            if batch.truncated and not has_unreported_gap:
                has_unreported_gap = True
                yield TRUNCATED
            if batch.entries:
                # Followers share the encoding of a batch, unless this one has a gap to report.
                if has_unreported_gap:
                    yield from _events_with_positions(batch, feed.presenter, truncated=True)
                else:
                    yield from batch.encoded(_events_with_positions, feed.presenter)
                timer.restart()
                has_unreported_gap = False
            elif timer.is_due():
                position = feed.presenter.seal.sealed(batch.next)
                # Until a message has reported the gap, the client keeps its old position, so a reconnect reports it
                # again.
                yield b": still here\n\n" if has_unreported_gap else b"id: %b\n\n" % position.encode()
                timer.restart()


def by_id(
    feed: Feed,
    *,
    after: str | None,
    reconnected: bool,
    check_interval_s: float = CHECK_INTERVAL_S,
    keep_alive_s: float = KEEP_ALIVE_S,
) -> Generator[bytes, None, None]:
    """Yield events whose ids are message ids: first the stored messages after an id, then new ones as they arrive.

    Args:
        feed: the new messages.
        after: the id after which to begin; None for new messages only.
        reconnected: the client was connected before. A message that took long to store may have a lower id than the
            last one that the client received, so those of `Subscriptions.max_store_ms` before `after` are repeated.
        check_interval_s: seconds between two checks of the client's token.
        keep_alive_s: the longest time without any output.
    """
    late_ms = feed.subscriptions.max_store_ms
    timer = _KeepAliveTimer(check_interval_s, keep_alive_s)
    # The position of the new messages is fixed before the history is read, so that nothing falls between the two.
    with closing(feed.batches(timer.batch_interval_s)) as batches:
        cursor = EventCursor(after or ids.first_id(ids.now_ms()), late_ms, ids.now_ms)
        yield RETRY

        # First send the history. Remember its recent ids, because those messages may also arrive as new ones.
        sent: set[str] = set()
        if after is not None:
            overlap_ms = ids.now_ms() - OVERLAP_MS
            begin = ids.last_id(max(ids.time_ms(after) - late_ms, 1)) if reconnected else after
            with DividedScan(feed.client, Query(after=begin, search=feed.search).request(), Page) as scan:
                for page in pages(scan):
                    if feed.must_end():
                        return
                    sent |= {entry.id for entry in page.entries if ids.time_ms(entry.id) > overlap_ms}
                    if page.entries:
                        yield from _events_with_ids(FeedDelivery(page.entries, (), ""), feed.presenter, cursor, set())
                    elif page.next:  # The search has found nothing for long. Tell the client how far it has come.
                        yield cursor.line(page.next) + b"\n"

        # Then follow the new messages, without those already sent. A comment keeps an idle connection open.
        timer.restart()
        for batch in batches:
            if batch.truncated:
                yield TRUNCATED
            if batch.entries:
                yield from _events_with_ids(batch, feed.presenter, cursor, sent)
                timer.restart()
            elif timer.is_due():
                yield b": still here\n\n"
                timer.restart()


def with_refusal(chunks: Generator[bytes, None, None]) -> Generator[bytes, None, None]:
    """Pass events through. If the query turns out to be too costly, send a final `refused` event with the reason.

    The reason is a comment, because existing clients would take data for a message.
    """
    try:
        yield from chunks
    except ConnectionAbortedError as error:
        if isinstance(error.__cause__, CostlyQueryError):
            yield f"event: refused\n: {error}\n\n".encode()
        raise


class _KeepAliveTimer:
    """Tells an idle stream when it must send something, so that it is never silent for longer than `keep_alive_s`.

    A keep-alive is due until the stream has first sent something.

    Attributes:
        batch_interval_s: the longest time that the stream should wait for a batch before it gets an empty one.
    """

    def __init__(self, check_interval_s: float, keep_alive_s: float) -> None:
        self.batch_interval_s = min(check_interval_s, keep_alive_s / 2)
        # A stream can send only when it gets a batch, so it must act one interval before the limit.
        self._due_after_s = keep_alive_s - self.batch_interval_s
        self._last_output_s = float("-inf")

    def restart(self) -> None:
        """Count the silence from now on."""
        self._last_output_s = time.monotonic()

    def is_due(self) -> bool:
        return time.monotonic() - self._last_output_s >= self._due_after_s


class EventCursor:
    """Decides which events carry an `id:` line, from which a client resumes when it reconnects.

    A message with a much older or a future timestamp gets none, because resuming there would repeat or skip others.

    Args:
        newest: the id at which the stream starts.
        late_ms: how far an id may be behind the newest one. That much is repeated after a reconnect.
        now_ms: returns the milliseconds since 1970.
    """

    def __init__(self, newest: str, late_ms: int, now_ms: Callable[[], int]) -> None:
        self._newest_ms = ids.time_ms(newest)
        self._late_ms = late_ms
        self._now_ms = now_ms

    def line(self, message_id: str) -> bytes:
        """Return the `id:` line for a message, or b"" if its time is too old or in the future."""
        made_ms = ids.time_ms(message_id)
        if not self._newest_ms - self._late_ms <= made_ms <= self._now_ms():
            return b""
        self._newest_ms = max(made_ms, self._newest_ms)
        return b"id: %b\n" % message_id.encode()


def _events_with_positions(batch: FeedDelivery, presenter: Presenter, *, truncated: bool = False) -> Iterator[bytes]:
    """Encode a batch of messages as server-sent events, each with its log position as the id to resume from.

    `presenter` makes the JSON of each message, and seals the positions for the client. If `truncated`, the first event
    says that messages are missing before it.
    """
    event_ids = map(presenter.seal.sealed, batch.positions)
    json_bodies = encoded(presenter.bodies(batch.entries), truncated=truncated)
    events = zip(event_ids, json_bodies, strict=True)
    return joined(b"id: %b\ndata: %b\n\n" % (event_id.encode(), body) for event_id, body in events)


def _events_with_ids(
    batch: FeedDelivery, presenter: Presenter, cursor: EventCursor, skipped_ids: set[str]
) -> Iterator[bytes]:
    """Encode a batch of messages as server-sent events, without the `skipped_ids`, which the client already has.

    An event is an `id:` line with the message's id, and a `data:` line with its JSON. `cursor` omits the `id:` line if
    the message is dated too far back or in the future, because a client must not resume from there.
    """
    # The `data:` lines are encoded once for all clients that share the batch. The `id:` lines depend on the client.
    pairs = zip(batch.entries, batch.encoded(_data_lines, presenter), strict=True)
    return joined(cursor.line(entry.id) + data_line for entry, data_line in pairs if entry.id not in skipped_ids)


def _data_lines(batch: FeedDelivery, presenter: Presenter) -> Iterable[bytes]:
    """Encode the `data:` line of each message. A shared batch caches the result by this function and the presenter."""
    return (b"data: %b\n\n" % msgspec.json.encode(body) for body in presenter.bodies(batch.entries))
