"""Followers get each message once and in order, whether they read it themselves or share it. In virtual time."""

import itertools
from types import SimpleNamespace

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.read_position import NOW, Position
from common.protocol.requests_and_replies import TAIL_S, Arrived, Tailed
from common.protocol.search import NO_SEARCH, Search
from common.query.conditions.search_cost_limits import INLINE_WORK
from common.telemetry.metrics import Timing
from facade.query import read_from_position as feed
from facade.query.client.live_subscriptions import BACKLOG_BYTES, Subscriptions

ORIGIN = 2


def position_after(messages):
    return Position({ORIGIN: messages}).text()


class VirtualLog:
    """The client of a facade in front of one node, which ignores searches and topics.

    Attributes:
        page_size: the most messages in a reply.
        removed: the number of oldest messages that retention has removed.
        reads, polls: the number of requests of the followers themselves, and of the shared reader.
    """

    def __init__(self, scheduler):
        self.scheduler = scheduler
        self.session = SimpleNamespace(resets=0)
        self.subscriptions = Subscriptions(self)
        self.messages = []
        self.page_size = 100
        self.removed = self.reads = self.polls = 0
        self._has_grown = scheduler.event()

    def add(self, *texts, topic=""):
        self.messages += [Message(ids.new_id(), text, topic=topic) for text in texts]
        self._has_grown.set()

    def feed(self, position=NOW, search=NO_SEARCH, *, topics=None, must_end=bool):
        subscriptions = self.subscriptions.within(topics)
        return feed.Feed(self, subscriptions, position, search, must_end=must_end, closed=None, timing=Timing())

    def follow(self, **options):
        """The batches of a follower that has caught up, and now takes those of the shared reader."""
        batches = self.feed(**options).batches(1.0)
        texts_of(batches)
        return batches

    def since(self, position, limit, _search, **_):
        self.reads += 1
        return self._page(position, limit)

    def tail(self, journal, after, _node, prefetch):
        self.polls += 1
        self._has_grown.clear()
        if journal and after == len(self.messages):
            self._has_grown.wait(TAIL_S)
        self.scheduler.sleep(0.001)  # Followers can read meanwhile.
        page = self._page(prefetch, self.page_size)
        shared = {name: getattr(page, name) for name in ("entries", "positions", "more", "truncated", "node")}
        return Tailed(journal="journal", next=len(self.messages), position=page.next, **shared)

    def _page(self, position, limit):
        read = len(self.messages) if position == NOW else Position.parse(position).named.get(ORIGIN, 0)
        start = max(read, self.removed)
        entries = tuple(self.messages[start : start + min(limit, self.page_size)])
        end = start + len(entries)
        return Arrived(
            entries=entries,
            positions=tuple(map(position_after, range(start + 1, end + 1))),
            next=position_after(end),
            more=end < len(self.messages),
            truncated=read < start,
            unmatched=len(entries),
            node="node",
        )


@pytest.fixture
def log(virtual_scheduler, monkeypatch):
    monkeypatch.setattr(feed, "time", SimpleNamespace(monotonic=virtual_scheduler.loop.time))
    return VirtualLog(virtual_scheduler)


def texts_of(batches, count=8):
    """The beginnings of the texts in the next batches."""
    return [entry.msg[:10] for batch in itertools.islice(batches, count) for entry in batch.entries]


def test_followers_that_have_caught_up_share_one_read_and_each_gets_its_own_matches(log):
    everything, disks, cpus = log.follow(), log.follow(search=Search("disk")), log.follow(search=Search("cpu"))
    reads = log.reads
    log.add("cpu", "disk")

    assert texts_of(everything) == ["cpu", "disk"]
    assert texts_of(disks) == ["disk"]
    assert texts_of(cpus) == ["cpu"]
    assert log.reads == reads


def test_a_follower_skips_what_it_has_read_itself_in_a_shared_batch(log):
    early = log.follow()
    log.add("a")
    late = log.feed("").batches(1.0)
    assert texts_of(late, 2) == ["a"]
    log.add("b")

    assert texts_of(late) == ["b"]
    assert texts_of(early) == ["a", "b"]


def test_a_follower_of_one_topic_gets_no_other_from_a_batch_that_it_has_partly_read(log):
    early = log.follow()
    log.add("a", topic="web")
    late = log.feed("", topics=("web",)).batches(1.0)
    texts_of(late, 2)
    log.add("secret", topic="audit")
    log.add("b", topic="web")

    assert texts_of(late) == ["b"]
    assert texts_of(early) == ["a", "secret", "b"]


def test_a_limited_follower_cannot_widen_its_topics(log):
    with log.subscriptions.within(("web",)).within(("web", "audit")).subscribed() as subscription:
        log.scheduler.sleep(1.0)
        subscription.attach()
        log.add("secret", topic="audit")
        log.scheduler.sleep(1.0)

        assert subscription.take().entries == []


def test_a_follower_reads_all_old_messages_before_the_new_ones(log):
    log.page_size = 1
    log.add("a", "b", "c", "d")
    early = log.follow()
    late = log.feed("").batches(1.0)
    assert texts_of(late, 2) == ["a", "b"]
    log.add("e")
    assert texts_of(early) == ["e"]

    assert texts_of(late) == ["c", "d", "e"]


def test_a_message_that_arrives_before_the_shared_reader_has_started_is_not_lost(log):
    first = log.feed().batches(1.0)
    texts_of(first, 2)
    log.add("a")

    assert texts_of(first) == ["a"]


def test_a_follower_whose_backlog_overflows_goes_on_after_its_last_batch(log):
    slow = log.follow()
    log.add("taken")
    assert texts_of(slow) == ["taken"]
    log.add("x" * BACKLOG_BYTES, "next")
    log.scheduler.sleep(1.0)

    assert texts_of(slow) == ["x" * 10, "next"]


def test_a_follower_learns_that_retention_has_overtaken_the_shared_reader(log):
    follower = log.follow(search=Search("kept"))
    log.add("removed", "kept")
    log.removed = 1

    [batch] = [batch for batch in itertools.islice(follower, 8) if batch.entries]

    assert batch.truncated


def test_a_burst_of_several_pages_is_delivered_without_a_pause(log):
    follower = log.follow()
    log.page_size = 1
    log.add("a", "b", "c")
    began_s = log.scheduler.loop.time()

    assert texts_of(follower, 3) == ["a", "b", "c"]
    assert log.scheduler.loop.time() - began_s < 0.01


def test_the_shared_reader_runs_only_while_there_are_followers(log):
    log.follow().close()
    log.scheduler.sleep(2 * TAIL_S)
    polls = log.polls
    log.scheduler.sleep(2 * TAIL_S)
    assert log.polls == polls

    follower = log.follow()
    log.add("a")
    assert texts_of(follower) == ["a"]


def test_after_a_restore_a_new_follower_gets_what_the_old_position_would_cover(log):
    log.add("lost", "lost")
    old = log.follow()
    log.messages = []
    log.session.resets += 1
    log.scheduler.sleep(2 * TAIL_S)
    new = log.follow()
    log.add("a")

    assert texts_of(new) == ["a"]
    old.close()


def test_a_node_searches_a_message_that_would_hold_up_the_facade(log):
    follower = log.follow(search=Search("disk"))
    reads = log.reads
    log.add("disk " + "x" * INLINE_WORK)

    assert texts_of(follower) == ["disk xxxxx"]
    assert log.reads == reads + 1


def test_a_follower_gets_nothing_more_once_its_token_is_revoked(log):
    revoked = []
    follower = log.follow(must_end=lambda: bool(revoked))
    revoked.append(True)
    log.add("a")

    assert texts_of(follower) == []


def test_a_page_of_several_replies_keeps_its_limit_and_adds_up_the_unmatched(log):
    log.page_size = 2
    log.add(*"abcd")
    reader = log.feed("")

    page = reader.page(3)

    assert [entry.msg for entry in page.entries] == ["a", "b", "c"]
    assert page.next == position_after(3)
    assert reader.unmatched == 3


def test_a_page_is_not_filled_for_a_client_that_has_left(log):
    log.page_size = 1
    log.add("a", "b")

    assert len(log.feed("", must_end=lambda: True).page(2).entries) == 1


def test_a_waiting_reader_is_answered_as_soon_as_a_message_arrives(log):
    log.scheduler.loop.call_later(0.5, log.add, "a")

    [entry] = log.feed().awaited_page(10, 60.0).entries

    assert entry.msg == "a"
    assert log.scheduler.loop.time() < 0.6


def test_a_waiting_reader_gets_an_empty_page_at_its_deadline(log):
    assert log.feed().awaited_page(10, 3.0).entries == ()
    assert log.scheduler.loop.time() == pytest.approx(3.0)


def test_a_waiting_reader_is_told_of_a_gap_at_once(log):
    log.add("removed")
    log.removed = 1

    assert log.feed("").awaited_page(10, 3.0).truncated


def test_a_reader_stops_waiting_when_its_client_has_left(log):
    log.feed(must_end=lambda: True).awaited_page(10, 60.0)

    assert log.scheduler.loop.time() <= feed.POLL_S


def test_a_message_of_another_topic_does_not_end_the_wait_of_a_reader(log):
    with log.subscriptions.subscribed():
        log.scheduler.sleep(0.1)
        log.scheduler.loop.call_later(0.1, log.add, "other topic")
        log.feed(topics=("web",)).awaited_page(10, 1.0)

        assert log.scheduler.loop.time() == pytest.approx(1.1)


def test_further_followers_cause_no_further_polls(log):
    with log.subscriptions.subscribed(), log.subscriptions.subscribed():
        log.scheduler.sleep(TAIL_S / 2)

        assert log.polls == 2  # One finds the end of the journal, and the next one waits there.


def test_a_poll_without_news_wakes_no_follower(log):
    with log.subscriptions.subscribed() as subscription:
        log.scheduler.sleep(0.1)
        subscription.attach()
        log.scheduler.sleep(2 * TAIL_S)

        assert subscription.take() is None


def test_a_node_searches_a_batch_that_is_too_large_as_a_whole(log, monkeypatch):
    monkeypatch.setattr(feed, "STEP_WORK", 1)
    follower = log.follow(search=Search("disk"))
    reads = log.reads
    log.add("disk")

    assert texts_of(follower) == ["disk"]
    assert log.reads == reads + 1
