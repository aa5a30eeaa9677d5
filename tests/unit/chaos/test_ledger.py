"""The judgements of tests.chaos.checker.Ledger, on whole and on broken histories."""

import itertools
import math

import pytest

from common import ids
from tests.chaos.checker import DELIVERY_S, Ledger, Query, word_of

LIMIT_BYTES = 100_000  # protects about the newest 180 messages
START_MS = 1_800_000_000_000


class History:
    """A ledger whose clock advances by a millisecond each time that it is read."""

    def __init__(self, count):
        self.now = itertools.count(step=0.001).__next__
        self.ledger = Ledger({"default": LIMIT_BYTES, "audit": math.inf}, clock=self.now)
        self.entries = [self.store(START_MS + 1_000 * second) for second in range(count)]

    def store(self, time_ms, **options):
        entry = self.ledger.new("web", time_ms, 360, **options)
        self.ledger.acknowledged(entry, id_of(entry))
        return entry

    def erase(self, entry):
        self.ledger.erasing(entry)
        self.ledger.erased(entry)

    def read(self, entries, query=None, **options):
        self.ledger.page(query or Query(), [shown(entry) for entry in entries], self.now(), **options)

    def consume(self, entries, topics=(), **page):
        page = {"messages": [shown(entry) for entry in entries], "more": False} | page
        self.ledger.consumed(page, self.now() + DELIVERY_S, topics=topics)

    @property
    def broken(self):
        return dict(self.ledger.violations)


def id_of(entry):
    """The id that the cluster gives to an entry."""
    return ids.id_at(1_000_000 * entry.time_ms, entry.number)


def shown(entry, **changes):
    """An entry as a read returns it."""
    return {"id": id_of(entry), "msg": entry.text, "fields": entry.fields, "topic": entry.topic} | changes


def test_a_whole_history_breaks_no_promise():
    """Pages in both orders, a search, a count, a read by id and a consumer agree with the writes and an erasure."""
    history = History(20)
    history.erase(erased := history.entries.pop(3))
    entries, ledger = history.entries, history.ledger

    history.read(entries[:5], following=entries[4].id)
    history.read(entries[5:], after=entries[4].id)
    history.read(entries[9:4:-1], after=entries[10].id, following=entries[5].id, descending=True)
    history.read([entries[0], entries[15]], Query(word=word_of(0)))
    ledger.count(Query(START_MS + 1_000, START_MS + 5_000), 3, history.now())
    ledger.by_id(erased, None, history.now())
    history.consume(entries + entries[:2])

    assert {} == history.broken


@pytest.mark.parametrize(
    ("kind", "answer"),
    [
        ("missing", lambda a, _b, c: [shown(a), shown(c)]),
        ("missing", lambda a, b, _c: [shown(a), shown(b)]),
        ("duplicate", lambda a, b, c: [shown(a), shown(b), shown(b), shown(c)]),
        ("disorder", lambda a, b, c: [shown(b), shown(a), shown(c)]),
        ("altered", lambda a, b, c: [shown(a), shown(b, fields={"n": True, "host": "web"}), shown(c)]),
        ("altered", lambda a, b, c: [shown(a), shown(b, fields={"host": "web", "n": 1}), shown(c)]),
        ("altered", lambda a, b, c: [shown(a), shown(b), shown(c), shown(c, msg=c.text[:-1])]),
        ("moved", lambda a, b, c: [shown(a), shown(b, topic="audit"), shown(c)]),
        ("phantom", lambda a, b, c: [shown(a), shown(b), shown(c), shown(c, msg="other")]),
    ],
)
def test_a_wrong_page_is_a_violation(kind, answer):
    """A page has each acknowledged message once, in order and unchanged, and nothing else."""
    history = History(3)
    history.ledger.page(Query(), answer(*history.entries), history.now())
    assert {kind: 1} == history.broken


def test_a_read_may_go_either_way_during_a_write_or_an_erasure():
    """Only what was acknowledged before a read began binds it."""
    history = History(1)
    began_s = history.now()
    history.erase(erased := history.entries[0])
    stored = history.store(START_MS + 5)
    for entry in (erased, stored):
        history.ledger.by_id(entry, None, began_s)
        history.ledger.by_id(entry, shown(entry), began_s)
    assert {} == history.broken

    history.ledger.by_id(erased, shown(erased), history.now())
    history.ledger.by_id(stored, None, history.now())
    assert {"unerased": 1, "missing": 1} == history.broken


def test_an_unconfirmed_message_must_stay_once_it_was_shown():
    """A write without an answer may be stored or not, but it does not vanish."""
    history = History(0)
    entry = history.ledger.new("web", START_MS, 10)
    history.read([])
    history.read([entry])
    assert {} == history.broken

    history.read([])
    assert {"missing": 1} == history.broken


@pytest.mark.parametrize(("total", "broken"), [(2, {"miscounted": 1}), (3, {}), (4, {}), (5, {"miscounted": 1})])
def test_a_count_lies_between_the_acknowledged_and_the_sent(total, broken):
    """Three messages are acknowledged, one is erased, and one has no answer."""
    history = History(4)
    history.erase(history.entries[0])
    history.ledger.new("web", START_MS, 10)
    history.ledger.count(Query(), total, history.now())
    assert broken == history.broken


@pytest.mark.parametrize(("kept", "broken"), [(300, {}), (200, {}), (150, {"overcut": 1})])
def test_retention_may_remove_only_the_excess(kept, broken):
    """About 200 messages fit into the limit."""
    history = History(300)
    history.read(history.entries[-kept:])
    assert broken == history.broken


@pytest.mark.parametrize(
    ("skipped", "truncated", "broken"), [(0, True, {}), (0, False, {"skipped": 1}), (299, True, {"skipped": 1})]
)
def test_a_consumer_misses_only_expired_messages_and_is_told(skipped, truncated, broken):
    """`truncated` excuses the oldest message, but not one that fits into the limit."""
    history = History(300)
    history.entries.pop(skipped)
    history.consume(history.entries[:100], more=True, truncated=truncated)
    history.consume(history.entries[100:])
    assert broken == history.broken


@pytest.mark.parametrize(
    ("read", "broken"),
    [
        (lambda history, audit: history.read([audit], Query(topics=("audit",))), {}),
        (lambda history, _audit: history.read(history.entries[-200:]), {"missing": 1}),
        (lambda history, audit: history.read([audit, history.entries[0]], Query(topics=("audit",))), {"unwanted": 1}),
        (lambda history, audit: history.consume([audit], ("audit",)), {}),
        (lambda history, audit: history.consume([audit], ("audit",), truncated=True), {"misled": 1}),
        (lambda history, _audit: history.consume(history.entries[:1], ("audit",)), {"unwanted": 1, "skipped": 1}),
    ],
)
def test_a_flood_in_another_topic_excuses_nothing(read, broken):
    """The oldest message is in a topic without a limit."""
    history = History(300)
    read(history, history.store(START_MS - 1, topic="audit"))
    assert broken == history.broken


@pytest.mark.parametrize(("time_ms", "broken"), [(START_MS - 1, {}), (START_MS + 299_000, {"divided": 1})])
def test_a_key_has_one_id_until_its_message_expires(time_ms, broken):
    """A retry stores an expired message again, which may then get a new id."""
    history = History(300)
    entry = history.store(time_ms, is_keyed=True)
    history.ledger.acknowledged(entry, ids.id_at(1_000_000 * time_ms, 12_345))
    assert broken == history.broken
