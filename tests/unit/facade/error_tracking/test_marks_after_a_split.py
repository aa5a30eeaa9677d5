"""After a network split, the latest change of a mark wins, whichever topics the two sides have written to."""

import itertools

import pytest

from common import ids
from common.client.replicated_objects import ObjectTable
from common.error_tracking.marks.mark_storage import LIMITED_MARKS, MARK_STORES, MARKS, MarkEntry
from common.protocol.log_message import Message
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from tests.support.facade import MemorySystem
from tests.support.facades.logged_copies import mark
from tests.support.stored_objects import texts_in

CHANGES = {"reopen": None, "resolve": {"state": "resolved"}, "ignore until a surge": {"until_surge": True}}


@pytest.fixture
def other_side():
    system = MemorySystem()
    yield system
    system.scheduler.close()


def replicate(source, target):
    for store in MARK_STORES:
        if texts := texts_in(source.client, store.topic):
            target.store([Message(ids.new_id(), text, topic=store.topic) for text in texts])


def listed(http):
    return http.simulate_get("/v1/marks").json["marks"]


def compact_a_week_later(http, monkeypatch):
    """Drop all removals, by marking another kind while a compaction is due."""
    monkeypatch.setattr(replicated_objects, "is_mostly_outdated", lambda *_: True)
    for store in MARK_STORES:
        monkeypatch.setattr(store, "keep_ms", -60_000)
    (other,) = mark(http, "no paper").json["marks"]
    http.simulate_delete(f"/v1/marks/{other['id']}")


@pytest.mark.parametrize(("earlier", "later"), list(itertools.permutations(CHANGES, 2)))
def test_the_later_change_wins_also_after_a_compaction(system, http, other_side, earlier, later, monkeypatch):
    (first,) = mark(http).json["marks"]
    replicate(system, other_side)

    def change(side, name):
        if CHANGES[name]:
            return mark(side, **CHANGES[name]).json["marks"]
        side.simulate_delete(f"/v1/marks/{first['id']}")
        return []

    change(http, earlier)
    expected = change(other_side.http(), later)
    replicate(other_side, system)

    assert expected == listed(http)
    # The previous release reads each topic by itself, and so must find no other mark in any.
    tables = [ObjectTable(store, texts_in(system.client, store.topic)) for store in MARK_STORES]
    assert len(expected) == sum(bool(table.entries[first["id"]].mark) for table in tables)
    compact_a_week_later(http, monkeypatch)
    assert expected == listed(http)


def test_a_removal_that_the_previous_release_wrote_to_one_topic_holds(system, http, monkeypatch):
    (ignored,) = mark(http, until_surge=True).json["marks"]
    replicated_objects.write(system.client, MARKS, MarkEntry(ignored["id"], ids.new_id(), None), Timing())
    assert [] == listed(http)

    compact_a_week_later(http, monkeypatch)

    assert [] == listed(http)
    assert [] == texts_in(system.client, LIMITED_MARKS.topic)
