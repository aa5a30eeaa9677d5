"""Tests of the shared reader and its followers, over the in-memory system."""

import asyncio
import json
import random
import threading
from functools import partial

import pytest
from msgspec.structs import replace

from common import ids
from common.protocol.log_message import Message
from common.protocol.read_position import Position
from common.protocol.search import NO_SEARCH, Search
from common.telemetry.metrics import Timing
from facade.query import server_sent_events
from facade.query.client.live_subscriptions import BACKLOG_MESSAGES, FeedDelivery, Subscription
from facade.query.read_from_position import Feed
from nodes.storage.value_types import Range
from tests.support.facade import NODES, MemorySystem
from tests.support.memory_node import MemoryNode
from tests.support.waiting import eventually


@pytest.fixture
def edits():
    """Functions that change the replies to reads by position; each gets the request and the reply."""
    return []


@pytest.fixture
def system(edits):
    """A whole system in memory with short long polls."""

    class Node(MemoryNode):
        async def readsince(self, request):
            reply = await super().readsince(request)
            for edit in edits:
                reply = edit(request, reply)
            return reply

    return MemorySystem(partial(Node, tail_s=0.05), threaded=True)


@pytest.fixture
def feed(system, subscriptions):
    """Makes the feed of a request."""

    def make(position="now", search=NO_SEARCH):
        return Feed(system.client, subscriptions, position, search, must_end=bool, closed=None, timing=Timing())

    return make


@pytest.fixture
def follow(feed, subscriptions):
    """Makes a follower that has caught up with the shared reader, which is running."""

    def make(**options):
        batches = feed(**options).batches(0.005)
        assert not any(next(batches).entries for _ in range(2))
        return batches

    with subscriptions.subscribed() as first:
        first.attach()
        eventually(lambda: first.wait(0.05) and not first.is_attached, pause=bool)
        yield make


def until(batches, last):
    """The texts of the next batches, up to the one that has the text `last`."""
    texts = []
    eventually(lambda: texts.extend(entry.msg for entry in next(batches).entries) or last in texts, pause=bool)
    return texts


def text_until(chunks, part):
    """The next chunks of a stream, up to the one that has a text."""
    seen = []
    eventually(lambda: seen.append(next(chunks).decode()) or part in seen[-1], pause=bool)
    return "".join(seen)


@pytest.mark.slow
def test_followers_share_one_read(system, follow, edits):
    """A node sends each message once, however many followers and searches there are."""
    sent = []
    edits.append(lambda _request, reply: sent.extend(reply.entries) or reply)
    followers = [follow() for _ in range(60)]
    searching = follow(search=Search("DISK"))
    system.store_message("cpu")
    system.store_message("disk")

    assert [["cpu", "disk"]] * 60 == [until(follower, "disk") for follower in followers]
    assert ["disk"] == until(searching, "disk")
    assert 2 == len(sent)


@pytest.mark.slow
def test_followers_that_join_a_busy_log_get_each_message_once(system, feed):
    """Their own reads overlap the shared ones. Reading from any of their positions gives exactly the rest."""
    chance, followers, texts = random.Random(1), [], [str(number) for number in range(80)]
    for number, text in enumerate(texts):
        if number % 8 == 0:
            followers.append((feed("").batches(0.0), []))
        asyncio.run(system.nodes[chance.choice(NODES)].store([Message(ids.new_id(), text)]))
        batches, taken = chance.choice(followers[-3:])
        taken.append(next(batches))
    system.store_message("end")

    for batches, taken in followers:
        seen = []
        for batch in taken:
            seen += [entry.msg for entry in batch.entries]
            assert [*texts, "end"] == seen + [entry.msg for entry in feed(batch.next).page(100).entries]
        assert [*texts, "end"] == seen + until(batches, "end")


def test_a_follower_that_is_ahead_skips_the_start_of_a_shared_batch(system, feed):
    """Its position never moves back."""
    start = feed().page(1).next
    for text in "abc":
        system.store_message(text)
    page = system.client.since(start, 10, NO_SEARCH, each=True, timing=Timing())
    read = Position.parse(page.positions[1]).named
    rest = FeedDelivery(page.entries, page.positions, page.next, start=start).after(read)
    nothing = FeedDelivery(page.entries[:1], page.positions[:1], page.positions[0], start=start).after(read)

    assert ["c"] == [entry.msg for entry in rest.entries]
    assert [page.next] == rest.positions
    assert [] == nothing.entries
    assert page.positions[1] == nothing.next


def test_a_back_dated_message_is_delivered_after_a_failover(system, follow, logged):
    """The follower outlasts a time without any node."""
    follower = follow()
    for node in NODES:
        system.transport.kill(node)
    eventually(lambda: next(follower) and any("no node delivers" in line["event"] for line in logged), pause=bool)
    system.store_message("old", ids.first_id(ids.now_ms() - 86_400_000))
    system.transport.revive(NODES[1])

    assert ["old"] == until(follower, "old")


@pytest.mark.slow
def test_a_slow_follower_catches_up_by_itself(system, follow):
    """It misses nothing when its backlog overflows, and does not hold back others."""
    slow, fast = follow(), follow()
    texts = [str(number) for number in range(BACKLOG_MESSAGES + 1)]
    system.store([Message(ids.new_id(), text) for text in texts])

    assert texts == until(fast, texts[-1]) == until(slow, texts[-1])


@pytest.mark.parametrize("limit", [{"backlog_messages": 3}, {"backlog_bytes": 3_999}])
def test_a_backlog_is_limited(system, limit):
    """In messages and in bytes."""
    subscription, batch = (
        Subscription(system.scheduler.event(), **limit),
        FeedDelivery([Message("", "x" * 1_000)], [], ""),
    )
    subscription.attach()
    attached = [subscription.put(batch) or subscription.is_attached for _ in range(4)]

    assert [True, True, True, False] == attached
    assert subscription.take() is None


def test_followers_outlast_a_defect_and_a_session_reset(system, follow, edits, logged):
    """The defect is logged. After a reset the shared reader starts anew, and followers fill the gap themselves."""
    follower = follow()
    edits.append(lambda *_: edits.clear() or 1 / 0)
    eventually(lambda: next(follower) and any(line["log_level"] != "info" for line in logged), pause=bool)
    system.client.session.resets += 1
    system.store_message("a")

    assert ["a"] == until(follower, "a")


def test_a_stop_ends_all_followers(follow, feed, subscriptions):
    """Those that begin later end after their first read."""
    follower = follow()
    subscriptions.stop()

    assert not any(batch.entries for batch in follower)
    assert 1 == len(list(feed().batches(60.0)))


@pytest.fixture
def overtaken(system, feed):
    """A position after which retention has removed a message."""
    system.store_message("read")
    position = feed().page(1).next
    journal = system.tables.journal
    (cutoff,) = asyncio.run(journal.plan_cutoffs(system.store_message("removed").id))
    asyncio.run(journal.commit([Range(journal.opened.incarnation, 0, 1, (cutoff._replace(sequence=1),))], None))
    return position


def test_pages_and_lines_tell_of_a_gap(system, http, overtaken):
    """Also if no message follows it. Every line is still a message, and other pages have no new member."""
    get = partial(http.simulate_get, "/v1/messages")
    page = get(params={"position": overtaken, "wait": "60"})
    assert [] == page.json["messages"]
    assert page.json["truncated"] is True
    assert f"position={page.json['next']}" in page.headers["Link"]
    assert {"messages", "next", "more"} == get(params={"position": page.json["next"]}).json.keys()

    system.store_message("a")
    system.store_message("b")
    lines = get(params={"position": overtaken}, headers={"Accept": "application/x-ndjson"})
    assert "true" == lines.headers["X-Truncated"]
    assert [True, None] == [json.loads(line).get("truncated") for line in lines.text.splitlines()]
    assert 400 == get(params={"since": "now"}).status_code


def test_events_tell_of_a_gap(system, feed, overtaken):
    """At once, and in the next message. Until then the client keeps its position, so a reconnect tells it again."""
    chunks = server_sent_events.by_position(feed(overtaken), keep_alive_s=0.01)
    assert "retry: 1000\n\nevent: truncated\n\n: still here\n\n" == text_until(chunks, "still here")
    system.store_message("a")
    assert '"truncated":true' in text_until(chunks, "data")
    system.store_message("b")
    assert "truncated" not in text_until(chunks, "data")


@pytest.mark.slow
def test_followers_are_told_when_the_shared_reader_is_overtaken(system, follow, edits):
    """Each finds the gap by its own position."""
    follower = follow()
    edits.append(lambda _request, reply: replace(reply, truncated=bool(reply.entries)))
    system.store_message("a")

    assert eventually(lambda: (batch := next(follower)).entries and batch, pause=bool).truncated


def delivery(*topics, text="a"):
    entries = [Message(ids.first_id(1), text, topic=topic) for topic in topics]
    return FeedDelivery(entries, [f"p{number}" for number in range(len(topics))], "next", start="start")


def attached(**options):
    subscription = Subscription(threading.Event(), **options)
    subscription.attach()
    return subscription


@pytest.mark.parametrize("limit", [{"backlog_messages": 2}, {"backlog_bytes": 2 * delivery("").content_bytes}])
def test_only_what_a_follower_has_not_taken_counts_for_its_backlog(limit):
    subscription = attached(**limit)
    for _ in range(3):
        subscription.put(delivery("", ""))
        assert subscription.take()
    subscription.put(delivery("", ""))
    assert subscription.is_attached
    subscription.put(delivery(""))
    assert not subscription.is_attached
    assert subscription.take() is None


def test_empty_batches_count_for_the_backlog():
    subscription = attached(backlog_messages=1)
    subscription.put(delivery())
    subscription.put(delivery())
    assert not subscription.is_attached


def test_a_follower_of_some_topics_gets_their_positions_and_the_end_of_the_whole_batch():
    subscription = attached(topics=("web",))
    subscription.put(delivery("db", "web", "db"))
    batch = subscription.take()
    assert ["p1"] == batch.positions
    assert "next" == batch.next


def test_an_ended_subscription_still_hands_out_its_backlog_but_takes_no_more():
    subscription = attached()
    subscription.put(delivery(""))
    subscription.end()
    subscription.put(delivery(""))
    assert subscription.wait(0)
    subscription.take()
    assert not subscription.wait(0)


def test_a_shared_batch_is_encoded_once_for_each_style():
    def encode(_batch, style):
        return [style]

    batch = delivery("")
    assert batch.encoded(encode, b"plain") is batch.encoded(encode, b"plain")
    assert [b"with level"] == batch.encoded(encode, b"with level")


def test_a_follower_that_is_ahead_in_one_origin_still_gets_the_messages_of_the_others():
    def position(first, second):
        return Position({2: first, 4: second}).text()

    entries = [Message(ids.first_id(1), text) for text in ("new", "read", "newer")]
    batch = FeedDelivery(
        entries, [position(1, 0), position(1, 1), position(1, 2)], position(1, 2), start=position(0, 0)
    )

    rest = batch.after({2: 0, 4: 1})

    assert [entry.msg for entry in rest.entries] == ["new", "newer"]
    assert rest.positions == [position(1, 1), position(1, 2)]


@pytest.mark.parametrize("wake", [Subscription.detach, Subscription.end, lambda waiting: waiting.put(delivery(""))])
def test_a_waiting_follower_is_woken_at_once(virtual_scheduler, wake):
    subscription = Subscription(virtual_scheduler.event())
    subscription.attach()
    virtual_scheduler.loop.call_later(1, wake, subscription)

    subscription.wait(60)

    assert virtual_scheduler.time() == pytest.approx(1)


def test_a_follower_waits_only_while_it_has_no_backlog_and_has_not_ended(virtual_scheduler):
    subscription = Subscription(virtual_scheduler.event())
    subscription.attach()
    subscription.put(delivery(""))
    for _ in range(2):
        subscription.wait(60)
    assert virtual_scheduler.time() == 0

    subscription.take()
    assert subscription.wait(60)
    subscription.end()
    for _ in range(2):
        assert not subscription.wait(60)
    assert virtual_scheduler.time() == pytest.approx(60)


@pytest.mark.parametrize("limit", [{"backlog_messages": 1}, {"backlog_bytes": delivery("").content_bytes}])
def test_a_follower_that_attaches_again_starts_with_an_empty_backlog(limit):
    subscription = attached(**limit)
    subscription.put(delivery(""))

    subscription.attach()
    assert subscription.take() is None
    subscription.put(delivery(""))
    assert subscription.is_attached


@pytest.mark.parametrize(
    ("topics", "batch", "is_woken"),
    [(("web",), delivery("db"), False), (("web",), delivery("web"), True), (None, delivery(), True)],
)
def test_a_detached_follower_keeps_nothing_and_is_woken_unless_all_is_in_other_topics(topics, batch, is_woken):
    changed = threading.Event()
    subscription = Subscription(changed, topics=topics)

    subscription.put(batch)

    assert changed.is_set() == is_woken
    assert subscription.take() is None


def test_followers_with_the_same_topics_and_search_share_their_part_of_a_batch(virtual_scheduler):
    batch = delivery("web", "db")

    first, second = (batch.within(("web",)).matching(Search("a"), virtual_scheduler) for _ in range(2))

    assert first is second
    assert first.positions == ["p0"]
    assert first.start == batch.start


def test_a_batch_knows_its_longest_message():
    long = delivery("", text="x" * 100)

    assert FeedDelivery([*delivery("").entries, *long.entries], [], "").longest_bytes == long.content_bytes
