"""Event streams, waiting pages and Loki's tail: where they begin, what they repeat, and when they end."""

import json
from contextlib import closing
from types import SimpleNamespace

import pytest

from common import ids
from common.errors import CostlyQueryError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES
from facade.api import websocket_handshake
from facade.api.responses import StreamSemaphore, aborting
from facade.auth.access import Access
from facade.query import server_sent_events
from facade.query.client.live_subscriptions import FeedDelivery
from facade.query.read_from_position import Feed
from tests.support.facades.connections import HEADERS
from tests.support.facades.searches import EVENTS, Arrivals


def line(text, age_s=0, topic="", job="web"):
    message_id = ids.id_at((ids.now_ms() - 1_000 * age_s) * 10**6, 0) if age_s else ids.new_id()
    return Message(message_id, text, json.dumps({"job": job}), topic=topic)


def streamed(system, *batches, last=None, **params):
    """The texts of the events of a stream during which some batches arrive."""
    http = system.http(subscriptions=Arrivals(system, *batches))
    headers = EVENTS | ({"Last-Event-ID": last} if last else {})
    rows = http.simulate_get("/v1/messages", params=params, headers=headers).text.splitlines()
    return [json.loads(row.removeprefix("data: "))["msg"] for row in rows if row.startswith("data: ")]


def deliver(monkeypatch, *batches):
    """Give each feed these batches as its new messages."""
    monkeypatch.setattr(Feed, "batches", lambda *_: (batch for batch in batches))


def test_a_stream_without_a_start_has_only_new_matches(system):
    system.store([line("old disk")])

    assert streamed(system, [line("cpu"), line("new disk")], q="disk") == ["new disk"]


def test_a_stream_after_an_id_searches_its_history_too(system):
    history = [line("disk 1"), line("cpu"), line("disk 2")]
    system.store(history)

    assert streamed(system, [line("disk 3")], after=history[0].id, q="disk") == ["disk 2", "disk 3"]


def test_a_client_that_reconnects_resumes_shortly_before_its_last_event_and_not_at_its_url(system):
    first, *_, last = history = [line("first", 90), line("old", 60), line("late", 40), line("last", 30)]
    system.store(history)

    assert streamed(system, after=first.id, last=last.id) == ["late", "last"]


@pytest.mark.parametrize("params", [{}, {"position": ""}])
def test_a_client_that_reconnects_with_a_position_resumes_precisely_there(system, get, params):
    system.store([line("read"), line("unread")])
    position = get("messages", position="", limit=1)["next"]

    assert streamed(system, last=position, **params) == ["unread"]


def test_a_message_of_any_page_of_the_history_is_not_sent_again_as_a_new_one(system, monkeypatch):
    history = [Message(ids.new_id(), "old") for _ in range(PAGE_MESSAGES + 1)]
    system.store(history)
    deliver(monkeypatch, FeedDelivery([history[0], history[-1], line("new")], (), ""))

    assert streamed(system, after=ids.first_id(1))[len(history) :] == ["new"]


def test_a_stream_with_ids_tells_of_a_gap(http, monkeypatch):
    deliver(monkeypatch, FeedDelivery((), (), "", truncated=True))

    assert "event: truncated" in http.simulate_get("/v1/messages", headers=EVENTS).text


def test_a_stream_sends_only_sealed_positions():
    presenter = SimpleNamespace(
        seal=SimpleNamespace(sealed="sealed-{}".format), bodies=lambda entries: ({} for _ in entries)
    )
    batches = [FeedDelivery([line("a")], ["1"], "1"), FeedDelivery((), (), "2")]
    source = SimpleNamespace(presenter=presenter, batches=lambda _: (batch for batch in batches))

    rows = b"".join(server_sent_events.by_position(source, keep_alive_s=0)).decode().splitlines()

    assert [row for row in rows if row.startswith("id: ")] == ["id: sealed-1", "id: sealed-2"]


def test_a_stream_whose_search_is_refused_says_why_before_it_breaks():
    def chunks():
        with aborting():
            yield b"first"
            raise CostlyQueryError("too costly")

    stream = server_sent_events.with_refusal(chunks())
    next(stream)

    assert next(stream).startswith(b"event: refused\n: too costly")
    with pytest.raises(ConnectionAbortedError):
        next(stream)


def test_a_waiting_page_counts_as_a_stream_only_while_it_waits(system):
    streams = StreamSemaphore(1)
    http = system.http(streams, subscriptions=Arrivals(system, [line("a")]))

    page = http.simulate_get("/v1/messages?position=&wait=60").json
    assert [message["msg"] for message in page["messages"]] == ["a"]
    assert streams.open == 0

    streams.admit()
    assert http.simulate_get(f"/v1/messages?position={page['next']}&wait=60").status_code == 503
    assert http.simulate_get("/v1/messages?position=&wait=60").status_code == 200


def test_lines_cannot_begin_now_because_the_client_would_get_no_position(http):
    response = http.simulate_get("/v1/messages?position=now", headers={"Accept": "application/x-ndjson"})

    assert response.status_code == 400


def test_a_damaged_position_is_refused(get):
    assert "position must be" in get("messages", position="p1.damaged")["detail"]


def tailed(system, *batches, headers=None, **params):
    """The lines that Loki's tail sends while some batches arrive."""
    http = system.http(subscriptions=Arrivals(system, *batches), topics=["audit"])
    upgraded = []
    http.simulate_get(
        "/loki/api/v1/tail",
        params={"query": '{job="web"}', **params},
        headers=HEADERS | (headers or {}),
        extras={websocket_handshake.UPGRADE: upgraded.append},
    )
    with closing(upgraded[0]) as frames:
        streams = [stream for frame in frames if frame for stream in json.loads(frame)["streams"]]
    return [text for stream in streams for _, text in stream["values"]]


def test_a_tail_has_the_newest_lines_in_the_order_of_time_and_then_the_new_ones(system):
    system.store([line("a", 3), line("b", 2), line("c", 1)])

    assert tailed(system, [line("d"), line("other", job="db"), line("e")], limit=2) == ["b", "c", "d", "e"]


def test_a_tail_begins_at_its_start(system):
    earlier, first = line("a", 3), line("b", 2)
    system.store([earlier, first])

    assert tailed(system, start=ids.time_ns(first.id)) == ["b"]


def test_a_tail_formats_and_filters_new_lines(system):
    query = '{job="web"} | line_format "{{.job}}: {{__line__}}" |= ": a"'

    assert tailed(system, [line("a"), line("b")], query=query) == ["web: a"]


def test_a_tail_has_only_the_lines_of_its_tenant(system):
    system.store([line("old", 2, topic="audit"), line("other", 1)])
    new = [line("other"), line("new", topic="audit")]

    assert tailed(system, new, headers={"X-Scope-OrgID": "audit"}) == ["old", "new"]


def test_a_tail_does_not_repeat_a_line_of_its_history(system, monkeypatch):
    both = line("both")
    system.store([both])
    deliver(monkeypatch, FeedDelivery([both, line("new")], (), ""))

    assert tailed(system) == ["both", "new"]


def test_a_tail_breaks_instead_of_hiding_a_gap(system, monkeypatch):
    deliver(monkeypatch, FeedDelivery([line("after the gap")], (), "", truncated=True))

    with pytest.raises(ConnectionAbortedError, match="retention"):
        tailed(system)


@pytest.mark.parametrize("follow", [streamed, tailed])
def test_a_live_stream_ends_with_the_time_that_its_sign_in_allows(system, monkeypatch, follow):
    monkeypatch.setattr(Access, "limit_stream", lambda *_: lambda: True)

    assert follow(system, [line("too late")]) == []
