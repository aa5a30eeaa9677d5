"""Tests of facade.api.responses, and of event streams with message ids, over the in-memory system."""

import itertools
import json
from functools import partial
from itertools import islice
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from common import ids
from common.errors import CostlyQueryError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES, Page
from common.protocol.search import NO_SEARCH, Search
from common.telemetry.metrics import Timing
from facade.api import responses
from facade.api.responses import Stream, StreamSemaphore
from facade.greenlet_scheduler import connection_closed
from facade.query import paging, server_sent_events
from facade.query.client.parallel_scans import DividedScan
from facade.query.messages_to_json import Presenter, message_body
from facade.query.read_from_position import Feed
from facade.query.search_params import Query
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode


@pytest.fixture
def system():
    """A whole system in memory, whose nodes keep a long poll waiting for 50 ms."""
    return MemorySystem(partial(MemoryNode, tail_s=0.05), threaded=True)


def events_by_id(client, subscriptions, *, must_end, search=NO_SEARCH, closed=None, **options):
    """The stream of a client that gives no position."""
    feed = Feed(client, subscriptions, "now", search, must_end=must_end, closed=closed, timing=Timing())
    return server_sent_events.by_id(feed, **options)


def test_events_after_an_id_are_history_and_then_new_messages(system, subscriptions):
    """A message that is in both is sent once."""
    entries = [system.store_message(str(number)) for number in range(5)]
    chunks = events_by_id(system.client, subscriptions, after=entries[1].id, reconnected=False, must_end=lambda: False)
    assert next(chunks).startswith(b"retry: ")  # it has subscribed, and not read the history yet
    both = system.store_message("both")
    found = read_events(chunks, 4)
    new = system.store_message("new")

    assert [*entries[2:], both] == found
    assert [new] == read_events(chunks, 1)
    chunks.close()


def test_a_client_that_reconnects_gets_messages_that_arrived_late(system, subscriptions):
    """A message with a smaller id may have arrived after the last one: it is better sent twice than never."""
    older_id = ids.new_id()
    seen = system.store_message("seen")
    slow = system.store_message("slow", older_id)
    chunks = events_by_id(system.client, subscriptions, after=seen.id, reconnected=True, must_end=lambda: False)

    assert [slow, seen] == read_events(chunks, 2)
    chunks.close()


def test_a_silent_stream_sends_comments_until_its_client_has_left(system, subscriptions):
    """A comment keeps the connection open."""
    left = []
    chunks = events_by_id(
        system.client,
        subscriptions,
        after=None,
        reconnected=False,
        must_end=lambda: bool(left),
        keep_alive_s=0.0,
        check_interval_s=0.01,
    )

    assert [b"retry: 1000\n\n", b": still here\n\n"] == list(islice(chunks, 2))
    left.append(True)
    assert [] == list(chunks)


def test_a_stream_ends_at_once_when_its_client_leaves(system, subscriptions):
    """The event of the connection ends the wait: nothing polls for it."""
    closed_event = system.scheduler.event()
    chunks = events_by_id(
        system.client,
        subscriptions,
        after=None,
        reconnected=False,
        must_end=lambda: False,
        closed=closed_event,
        check_interval_s=86_400.0,
    )
    assert next(chunks).startswith(b"retry: ")
    system.scheduler.loop.call_later(0.01, closed_event.set)

    assert [] == list(chunks)


def test_a_stream_ends_between_two_pages_of_history_when_its_token_is_removed(system, subscriptions):
    """The client gets no further page."""
    first = system.store_message("first")
    system.store([Message(ids.new_id(), str(number)) for number in range(PAGE_MESSAGES + 1)])
    revoked = []
    chunks = events_by_id(
        system.client, subscriptions, after=first.id, reconnected=False, must_end=lambda: bool(revoked)
    )

    assert next(chunks).startswith(b"retry: ")
    assert b"id: " in next(chunks) + next(chunks)
    revoked.append(True)
    assert [] == list(chunks)


def test_a_stream_releases_its_semaphore_once():
    """At its end, or when its first chunk fails."""
    semaphore = StreamSemaphore(1)

    def broken():
        raise UnavailableError("logging-service", "x")
        yield b""

    assert semaphore.acquire()
    assert not semaphore.acquire()
    with pytest.raises(UnavailableError):
        Stream(broken(), semaphore.release)
    assert semaphore.acquire()
    stream = Stream((chunk for chunk in (b"a", b"b")), semaphore.release)
    assert [b"a", b"b"] == list(stream)
    stream.close()
    stream.close()
    assert semaphore.acquire()
    assert not semaphore.acquire()


def read_events(chunks, count):
    """Read so many messages from a stream of events."""
    found = []
    while len(found) < count:
        for event in next(chunks).decode().split("\n\n"):
            if event.startswith("id: "):
                name, data = event.split("\n")
                fields = json.loads(data.removeprefix("data: "))
                assert fields["id"] == name.removeprefix("id: ")
                found.append(Message(fields["id"], fields["msg"]))
    return found


def test_events_can_be_searched(system, subscriptions):
    """Both the history and new messages."""
    first, _, third = (system.store_message(text) for text in ("Disk 1", "cpu", "disk 2"))
    chunks = events_by_id(
        system.client,
        subscriptions,
        after=ids.previous(first.id),
        reconnected=False,
        search=Search("DISK"),
        must_end=lambda: False,
    )
    assert [first, third] == read_events(chunks, 2)
    system.store_message("cpu")
    last = system.store_message("disk 3")

    assert [last] == read_events(chunks, 1)
    chunks.close()


@pytest.mark.slow
def test_a_page_of_a_search_is_filled_until_its_deadline(system):
    """A node scans for a limited time, so one page may need several scans, and ends with a cursor if it is not full."""
    entries = [Message(ids.new_id(), f"disk {number}") for number in range(1_000)]
    system.store(entries)
    for node in system.nodes.values():
        node.journal.scan_s = 0.0
    found = paging.fill_page(scan_of(system, "disk"), 900, clock=lambda: 0.0)
    late = paging.fill_page(scan_of(system, "disk"), 900, clock=iter([0.0, 3.0]).__next__)

    assert [entry.id for entry in entries[:900]] == [one.id for one in found.entries]
    assert entries[899].id == found.next
    assert late.entries == found.entries[: len(late.entries)] != found.entries
    assert late.entries[-1].id == late.next


def scan_of(system, text):
    """A search for a text."""
    return DividedScan(system.client, Query(search=Search(text)).request(), Page)


def test_a_download_requests_the_next_page_before_it_encodes_one(system):
    entries = [system.store_message(str(number)) for number in range(5)]
    scan = DividedScan(system.client, Query().request(2), Page)
    requested_ahead = []

    def bodies(page):
        requested_ahead.append(system.client.scan_load.ahead)
        return [entry.id for entry in page]

    lines = b"".join(paging.ndjson(scan, next(scan), Mock(bodies=bodies))).splitlines()

    assert [entry.id for entry in entries] == list(map(json.loads, lines))
    assert [1, 1, 0] == requested_ahead


def test_an_event_with_an_old_time_has_no_id(system, subscriptions):
    """Else a client that reconnects after it would get everything since then again."""
    chunks = events_by_id(system.client, subscriptions, after=None, reconnected=False, must_end=lambda: False)
    next(chunks)
    system.store_message("old", ids.first_id(ids.now_ms() - 86_400_000))
    new = system.store_message("new")
    text = ""
    while "new" not in text:
        text += next(chunks).decode()
    chunks.close()

    assert [new.id] == [line.removeprefix("id: ") for line in text.splitlines() if line.startswith("id: ")]
    assert 2 == text.count("data: ")


def test_a_long_search_without_a_match_sends_its_progress(system, subscriptions):
    """A client that reconnects goes on there; a stream of lines begins soon, and may be empty."""
    first, second = (system.store_message("cpu") for _ in range(2))
    for node in system.nodes.values():
        node.scan = partial(ended_scan, second.id)
    for seconds, body in ((0.0, b""), (1.0, b"\n")):
        scan, presenter = scan_of(system, "disk"), Presenter(system.scheduler, frozenset(), Search())
        nothing = paging.ndjson(scan, next(scan), presenter, clock=itertools.count(0, seconds).__next__)
        assert body == b"".join(Stream(nothing, lambda: None))
    chunks = events_by_id(
        system.client,
        subscriptions,
        after=first.id,
        reconnected=False,
        search=Search("disk"),
        must_end=lambda: False,
        keep_alive_s=0.0,
    )
    assert [b"retry: 1000\n\n", f"id: {second.id}\n\n".encode()] == [next(chunks), next(chunks)]
    chunks.close()


async def ended_scan(cursor, request):
    """A scan that ended at its deadline, at a cursor, without a match; the next one sees the end."""
    return Page(entries=(), next=None if request.after == cursor else cursor, node="a:1")


@pytest.mark.slow
def test_a_page_of_a_search_is_limited_in_bytes(system):
    """It ends with the message that reaches the limit."""
    entries = [system.store_message("x" * 60_000) for _ in range(40)]
    page = paging.fill_page(scan_of(system, "x"), 1_000)
    assert 18 == len(page.entries)
    assert entries[17].id == page.next


@pytest.mark.parametrize("fields", ["{bad", "[]", "5"])
def test_fields_that_are_no_object_are_left_out(fields):
    """Otherwise they would spoil the whole page."""
    body = json.loads(msgspec.json.encode(message_body(Message(ids.new_id(), "a", fields))))

    assert "a" == body["msg"]
    assert "fields" not in body


def test_a_search_that_fails_midway_answers_with_its_matches_and_a_cursor():
    match, cursor = Message(ids.first_id(1), "disk"), ids.first_id(2)

    def merge(merger, *_):
        merger.add(Page(entries=(match,), next=cursor, node="a:1"))
        raise UnavailableError("logging-service", "all nodes died")

    page = paging.fill_page(SimpleNamespace(merge=merge), 10)
    assert (match,) == page.entries
    assert cursor == page.next


@pytest.mark.parametrize("error", [UnavailableError("logging-service", "no answer"), CostlyQueryError("too slow")])
def test_a_stream_that_cannot_go_on_breaks_its_connection(error):
    with pytest.raises(ConnectionAbortedError), responses.aborting():
        raise error


def test_a_page_is_full_at_its_limit_of_messages_or_of_bytes():
    assert not paging.is_full([Message("", "x" * (PAGE_BYTES - 1))], 2)
    assert paging.is_full([Message("", "x" * PAGE_BYTES)], 2)
    assert paging.is_full([Message("", "x")] * 2, 2)


def test_later_chunks_of_a_stream_still_learn_that_their_client_has_left():
    closed = object()
    token = connection_closed.set(closed)
    stream = Stream((connection_closed.get() for _ in range(2)), lambda: None)
    connection_closed.reset(token)
    assert [closed, closed] == list(stream)


def test_a_closed_stream_ends_its_source_and_leaves_no_trace_in_later_work():
    source = (chunk for chunk in (b"a", b"b", b"c"))
    token = connection_closed.set(object())
    stream = Stream(source, lambda: None)
    connection_closed.reset(token)
    assert next(stream) == b"a"
    assert connection_closed.get() is None
    stream.close()
    assert list(source) == []


def test_a_page_names_the_node_of_its_first_reply_and_is_full_at_exactly_its_bytes():
    full, beyond = Message(ids.first_id(1), "x" * PAGE_BYTES), Message(ids.first_id(2), "x")

    def merge(merger, *_):
        merger.add(Page(entries=(), next=ids.first_id(0), node="a:1"))
        merger.add(Page(entries=(full, beyond), next=None, node="b:1"))

    page = paging.fill_page(SimpleNamespace(merge=merge), 10)
    assert page.node == "a:1"
    assert page.next == full.id
    assert len(page.entries) == 1


def test_parts_are_joined_into_chunks_and_none_is_empty(monkeypatch):
    monkeypatch.setattr(responses, "CHUNK_BYTES", 3)
    assert list(responses.joined([b"a", b"bc", b"d", b"e", b"fg", b"h"])) == [b"abc", b"defg", b"h"]
    assert list(responses.joined([b"abc"])) == [b"abc"]
    assert list(responses.joined([])) == []


class TimedScan:
    """A scan whose pages take some seconds each; the text of a page is its one match, or "" for none."""

    def __init__(self, seconds, *texts):
        self.now_s = 0.0
        self._seconds = seconds
        self._texts = list(texts)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._texts.clear()

    def __iter__(self):
        return self

    def prefetch(self):
        pass

    def __next__(self):
        if not self._texts:
            raise StopIteration
        self.now_s += self._seconds
        text = self._texts.pop(0)
        entries = (Message(ids.first_id(1), text),) if text else ()
        return Page(entries=entries, next=ids.first_id(1) if self._texts else None, node="a:1")


@pytest.mark.parametrize(
    ("seconds", "texts", "body"),
    [
        (0.0, ["a", "", "b"], b'"a"\n"b"\n'),
        (1.0, ["a", "b", "c"], b'"a"\n"b"\n"c"\n'),
        (1.0, ["a", "", "b", ""], b'"a"\n\n"b"\n'),
        (0.6 * paging.EMPTY_LINE_S, ["a", "", "", "", "b"], b'"a"\n\n"b"\n'),
    ],
)
def test_a_stream_of_lines_has_an_empty_line_only_after_a_while_without_matches(seconds, texts, body):
    scan = TimedScan(seconds, *texts)
    presenter = Mock(bodies=lambda entries: [entry.msg for entry in entries])
    assert b"".join(paging.ndjson(scan, next(scan), presenter, clock=lambda: scan.now_s)) == body
