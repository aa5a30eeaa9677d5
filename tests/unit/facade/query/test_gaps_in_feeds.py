"""Readers by position learn of a gap once, and keep a position from which they can go on."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common import ids
from common.errors import RequestError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Arrived
from common.protocol.search import NO_SEARCH, Search
from common.telemetry.metrics import Timing
from facade.query import read_from_position, server_sent_events
from facade.query.client.live_subscriptions import FeedDelivery
from facade.query.read_from_position import Feed


def page(*texts, more=True, truncated=False):
    entries = tuple(Message(ids.first_id(1), text) for text in texts)
    return Arrived(entries=entries, positions=texts, next="next", more=more, truncated=truncated, node="node")


def feed_of(*replies):
    """A feed whose node gives these replies, or raises them."""
    remaining = list(replies)

    def since(*_arguments, **_options):
        reply = remaining.pop(0)
        if isinstance(reply, Exception):
            raise reply
        return reply

    client = SimpleNamespace(since=since, scheduler=None)
    return Feed(client, None, "", NO_SEARCH, must_end=lambda: False, closed=None, timing=Timing())


@pytest.mark.parametrize("gap", [0, 1])
def test_a_page_of_several_replies_is_truncated_if_any_of_them_is(gap, monkeypatch):
    monkeypatch.setattr(read_from_position, "SEARCH_S", float("inf"))
    joined = feed_of(page("a", truncated=gap == 0), page("b", more=False, truncated=gap == 1)).page(10)
    assert [entry.msg for entry in joined.entries] == ["a", "b"]
    assert joined.truncated


def test_what_was_read_before_a_failure_is_a_page():
    partial = feed_of(page("a"), UnavailableError("logging-service", "no node answers")).page(10)
    assert [entry.msg for entry in partial.entries] == ["a"]
    assert partial.more


def test_only_the_first_line_after_each_gap_is_marked():
    pages = page(truncated=True), page("a", "b"), page("c"), page("d", more=False, truncated=True)
    notices = []

    lines = map(json.loads, b"".join(feed_of(*pages).lines(lambda: notices.append("gap"))).splitlines())

    assert [line["msg"] for line in lines if line.get("truncated")] == ["a", "d"]
    assert notices == ["gap"]


def test_a_stream_sends_no_new_position_until_a_message_has_marked_the_gap():
    gap = FeedDelivery((), (), "in-gap", truncated=True)
    batches = [gap, gap, *(FeedDelivery(page(text).entries, (text,), text) for text in "ab"), FeedDelivery((), (), "z")]
    source = SimpleNamespace(presenter=feed_of().presenter, batches=lambda _: (batch for batch in batches))

    sent = b"".join(server_sent_events.by_position(source, keep_alive_s=0)).decode().splitlines()

    assert sent.count("event: truncated") == 1
    assert [line for line in sent if line.startswith("id: ")] == ["id: a", "id: b", "id: z"]
    bodies = [json.loads(line.removeprefix("data: ")) for line in sent if line.startswith("data: ")]
    assert [body["msg"] for body in bodies if body.get("truncated")] == ["a"]


def test_an_event_has_an_id_unless_it_is_far_behind_the_newest_or_in_the_future():
    cursor = server_sent_events.EventCursor(ids.first_id(100), late_ms=10, now_ms=lambda: 200)
    times_ms = [89, 90, 201, 150, 140, 139, 200]
    assert [time_ms for time_ms in times_ms if cursor.line(ids.first_id(time_ms))] == [90, 150, 140, 200]


def test_a_reader_waits_for_at_most_a_minute():
    assert read_from_position.wait_s({"wait": "60"}) == 60
    assert read_from_position.wait_s({"wait": "500ms"}) == 0.5
    with pytest.raises(RequestError, match="wait must"):
        read_from_position.wait_s({"wait": "60001ms"})


def test_lines_without_a_gap_announce_none_and_a_search_sends_a_blank_line_for_an_empty_reply():
    reader = feed_of(page(), page("a"), page("b", more=False))
    reader.search = Search("a")

    lines = b"".join(reader.lines(pytest.fail)).splitlines()

    assert [line and json.loads(line)["position"] for line in lines] == [b"", "a", "b"]


def test_a_reader_stays_with_a_node_only_while_that_has_more_and_asks_for_the_position_of_each_line():
    reader = feed_of(page("a"), page("b", more=False), page(more=False))
    since = reader.client.since = Mock(side_effect=reader.client.since)

    for _ in range(2):
        list(reader.lines(pytest.fail))

    assert [call.kwargs["first"] for call in since.call_args_list] == ["", "node", ""]
    assert all(call.kwargs["each"] for call in since.call_args_list)


def test_a_page_is_not_filled_after_its_time_limit(monkeypatch):
    monkeypatch.setattr(read_from_position, "SEARCH_S", 0)

    assert len(feed_of(page("a"), page("b", more=False)).page(10).entries) == 1


def idle_stream(monkeypatch, stream, **options):
    """The seconds at which a stream without messages sends something, if it may be silent for ten."""
    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr(server_sent_events, "time", SimpleNamespace(monotonic=lambda: clock.now_s))

    def batches(interval_s):
        while clock.now_s < 20:
            clock.now_s += interval_s
            yield FeedDelivery((), (), "next")

    source = SimpleNamespace(
        presenter=feed_of().presenter, batches=batches, subscriptions=SimpleNamespace(max_store_ms=0)
    )
    return [clock.now_s for _ in stream(source, keep_alive_s=10, **options)]


def test_an_idle_stream_of_positions_sends_keep_alives_in_time_but_not_more_often(monkeypatch):
    assert idle_stream(monkeypatch, server_sent_events.by_position, check_interval_s=2) == [0, 2, 10, 18]
    assert idle_stream(monkeypatch, server_sent_events.by_position, check_interval_s=60) == [0, 5, 10, 15, 20]


def test_an_idle_stream_of_ids_sends_keep_alives_in_time_but_not_more_often(monkeypatch):
    options = {"after": None, "reconnected": False}

    assert idle_stream(monkeypatch, server_sent_events.by_id, check_interval_s=2, **options) == [0, 8, 16]
    assert idle_stream(monkeypatch, server_sent_events.by_id, check_interval_s=7, **options) == [0, 5, 10, 15, 20]


def test_a_stream_that_breaks_for_an_outage_does_not_claim_to_be_refused():
    def chunks():
        yield from ()
        raise ConnectionAbortedError from UnavailableError("logging-service", "no node answers")

    with pytest.raises(ConnectionAbortedError):
        next(server_sent_events.with_refusal(chunks()))
