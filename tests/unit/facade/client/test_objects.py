"""Tests of the store of objects, with a kind that only these tests know."""

import pytest
from msgspec import Struct

from common import ids
from common.client.replicated_objects import KEEP_MS, ObjectKind, new_version
from common.errors import TooLargeError
from common.protocol.log_message import MESSAGE_BYTES, Message
from common.protocol.requests_and_replies import Code, failure
from common.telemetry.metrics import Timing
from facade.client import replicated_objects
from tests.support.facade import MemorySystem
from tests.support.facades.faulty_nodes import ForgettingNode

LONG = "x" * 30_000  # seven versions of it cause a compaction


class Note(Struct, frozen=True, tag="note"):
    """Without a text it is a tombstone."""

    name: str
    version: str
    text: str | None


NOTES = ObjectKind("_notes", Note, is_tombstone=lambda entry: entry.text is None)


@pytest.fixture
def client():
    system = MemorySystem(ForgettingNode)
    yield system.client
    system.scheduler.close()


def put(client, name, text, version=None):
    version = version or new_version(replicated_objects.read(client, NOTES, Timing()).get(name))
    replicated_objects.write(client, NOTES, Note(name, version, text), Timing())


def notes(client):
    return {name: entry.text for name, entry in replicated_objects.read(client, NOTES, Timing()).items()}


def stored(client):
    return [message.msg for message in client.internal(NOTES.topic).page("").entries]


def test_the_highest_version_counts_in_any_order_of_arrival(client):
    """A change also replaces an entry from a clock that is ahead. Readers of the log see no objects."""
    put(client, "a", "from the future", ids.first_id(ids.now_ms() + 3_600_000))
    put(client, "a", "changed")
    put(client, "a", "from the other side of a split", ids.new_id())

    assert {"a": "changed"} == notes(client)
    assert () == client.page("").entries


@pytest.mark.slow
def test_compaction_keeps_objects_recent_tombstones_and_unknown_members(client):
    expired = ids.first_id(ids.now_ms() - KEEP_MS - 1_000)
    of_later_release = f'{{"type":"note","name":"old","version":"{expired}","text":"kept","pinned":true}}'
    client.append(Message(ids.new_id(), of_later_release, topic=NOTES.topic))
    put(client, "long gone", None, expired)
    put(client, "removed", None)
    for number in range(20):
        put(client, "busy", f"{LONG}{number}")

    assert {"old": "kept", "removed": None, "busy": f"{LONG}19"} == notes(client)
    assert of_later_release in stored(client)
    assert len(stored(client)) < 10


@pytest.mark.slow
def test_a_removal_during_a_compaction_wins_over_the_copy(client, monkeypatch):
    put(client, "a", "copied")
    removal = Note("a", new_version(replicated_objects.read(client, NOTES, Timing())["a"]), None)
    monkeypatch.setattr(ForgettingNode, "concurrent", [Message(ids.new_id(), NOTES.encode(removal), topic=NOTES.topic)])
    for _ in range(8):
        put(client, "busy", LONG)

    assert {"a": None, "busy": LONG} == notes(client)


def test_the_copies_of_concurrent_compactions_cause_no_further_one(client):
    put(client, "a", LONG)
    for copy in stored(client) * 8:
        client.append(Message(ids.new_id(), copy, topic=NOTES.topic))

    put(client, "b", "new")

    assert 10 == len(stored(client))


@pytest.mark.slow
def test_a_write_succeeds_although_its_compaction_fails(client, monkeypatch):
    """The next write makes up for it."""
    monkeypatch.setattr(ForgettingNode, "refusal", failure(Code.STARTING, "it is joining"))
    for _ in range(8):
        put(client, "busy", LONG)
    assert len(stored(client)) > 8
    monkeypatch.setattr(ForgettingNode, "refusal", None)
    put(client, "busy", "last")

    assert {"busy": "last"} == notes(client)
    assert 1 == len(stored(client))


def test_a_save_reads_only_what_has_changed(client, monkeypatch):
    read_messages = []
    readsince = ForgettingNode.readsince

    async def counting(node, request):
        reply = await readsince(node, request)
        read_messages.extend(reply.entries)
        return reply

    monkeypatch.setattr(ForgettingNode, "readsince", counting)
    for number in range(30):
        put(client, f"note {number}", "text")

    assert 30 == len(notes(client))
    assert 30 == len(read_messages)


def test_a_removal_is_seen_although_another_host_has_compacted_its_tombstone_away(client):
    long_ago_ms = ids.now_ms() - 2 * KEEP_MS
    put(client, "a", "removed later", ids.first_id(long_ago_ms))
    put(client, "b", "kept")
    assert {"a": "removed later", "b": "kept"} == notes(client)

    replicated_objects.append(client, NOTES.topic, Note("a", ids.first_id(long_ago_ms + 1), None), Timing())
    replicated_objects.compact(client, NOTES)

    assert {"b": "kept"} == notes(client)


def test_nothing_is_remembered_after_the_log_has_gone_back_to_a_backup(client):
    put(client, "a", "lost")
    restored = MemorySystem(ForgettingNode)
    restored.client.followed_topics = client.followed_topics
    restored.client.session.resets += 1
    try:
        assert {} == notes(restored.client)
    finally:
        restored.scheduler.close()


def test_an_entry_must_fit_a_message(client):
    with pytest.raises(TooLargeError):
        put(client, "a", "é" * (MESSAGE_BYTES // 2))

    assert [] == stored(client)
