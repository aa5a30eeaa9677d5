"""Readers by position learn of a gap once, and keep a position from which they can go on."""

import json
from types import SimpleNamespace

import pytest

from common import ids
from common.errors import RequestError, UnavailableError
from common.protocol.content import Message
from common.protocol.messages import Arrived
from common.protocol.search import NO_SEARCH
from common.telemetry.metrics import Timing
from facade.api.read import events, feed
from facade.api.read.feed import Feed
from facade.client.subscriptions import FeedDelivery


@pytest.fixture(autouse=True)
def _whole_scans():
    """Replaces the fixture of this folder, because these tests need no system."""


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
    monkeypatch.setattr(feed, "SEARCH_S", float("inf"))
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

    sent = b"".join(events.by_position(source, keep_alive_s=0)).decode().splitlines()

    assert sent.count("event: truncated") == 1
    assert [line for line in sent if line.startswith("id: ")] == ["id: a", "id: b", "id: z"]
    bodies = [json.loads(line.removeprefix("data: ")) for line in sent if line.startswith("data: ")]
    assert [body["msg"] for body in bodies if body.get("truncated")] == ["a"]


def test_an_event_has_an_id_unless_it_is_far_behind_the_newest_or_in_the_future():
    cursor = events.EventCursor(ids.first_id(100), late_ms=10, now_ms=lambda: 200)
    times_ms = [89, 90, 201, 150, 140, 139, 200]
    assert [time_ms for time_ms in times_ms if cursor.line(ids.first_id(time_ms))] == [90, 150, 140, 200]


def test_a_reader_waits_for_at_most_a_minute():
    assert feed.wait_s({"wait": "60"}) == 60
    assert feed.wait_s({"wait": "500ms"}) == 0.5
    with pytest.raises(RequestError, match="wait must"):
        feed.wait_s({"wait": "60001ms"})
