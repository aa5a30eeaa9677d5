"""Reads through the map, on a real journal: they equal plain reads, and leave the journal's texts unread."""

import asyncio
import sqlite3
from unittest.mock import AsyncMock

import pytest

from common.errors import StoreError
from common.ids import new_id
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES
from nodes.hazelcast.map import MessageMap
from nodes.hazelcast.text_verification_hashes import CAPACITY, TextDigests
from nodes.storage.segments.file_reader import FileReader
from tests.support.nodes.entries import map_items
from tests.support.nodes.journals import commit_own, expire, numbered_entries, packed_range, range_of
from tests.support.nodes.map_client import DictClient
from tests.support.nodes.replicas import new_journal
from tests.support.virtual_time import in_virtual_time

in_rows_and_segments = pytest.mark.parametrize("sealed", [False, True], ids=["rows", "segments"])


class Node:
    """A journal and a map without a feeder, so nothing repairs the map."""

    def __init__(self):
        self.journal, self.client = new_journal(), DictClient()
        self.origin = 100
        self.restart()

    def restart(self):
        self.map = MessageMap(self.client, self.journal)

    async def store(self, messages, *, sealed=False, as_range=range_of):
        self.origin += 1
        await self.journal.commit([as_range(messages, origin=self.origin)], None)
        self.client.texts |= map_items(messages)
        if sealed:
            await self.seal()
        return messages

    async def seal(self):
        self.journal.maintenance.sealing = True
        await self.journal.maintenance.compact()
        assert (await self.journal.size()).segments

    async def served(self, topics=None):
        """Check each page against a plain read, and return how many texts came from the map."""
        total, after = 0, ""
        while after is not None:
            page, from_map = await self.map.read(after, PAGE_MESSAGES, topics)
            assert await self.journal.read(after, PAGE_MESSAGES, topics=topics) == page
            total, after = total + from_map, page.next
        return total


@in_rows_and_segments
@in_virtual_time
async def test_whole_messages_are_served_while_the_texts_of_the_journal_are_unreadable(sealed, monkeypatch):
    node = Node()
    await node.store([Message(new_id(), text, '{"n":1.0,"a":"1"}') for text in ("", "é\0", "c")], sealed=sealed)
    expected = await node.journal.read("", PAGE_MESSAGES)
    leaves = FileReader._leaves

    def leaves_but_texts(reader, names):
        names = list(names)
        assert "msg" not in names
        return leaves(reader, names)

    def deny_texts(_action, _table, column, *_):
        return sqlite3.SQLITE_DENY if column == "msg" else sqlite3.SQLITE_OK

    monkeypatch.setattr(FileReader, "_leaves", leaves_but_texts)
    await node.journal.engine.look_up(lambda log: log.sql.set_authorizer(deny_texts))
    assert (expected, 3) == await node.map.read("", PAGE_MESSAGES, None)
    node.client.texts.clear()
    with pytest.raises(StoreError):
        await node.map.read("", PAGE_MESSAGES, None)


@in_rows_and_segments
@in_virtual_time
async def test_only_missing_and_altered_texts_come_from_the_journal(sealed):
    node = Node()
    missing, altered, swapped, no_text, intact = await node.store(numbered_entries(5), sealed=sealed)
    del node.client.texts[missing.id]
    node.client.texts |= {altered.id: "1 test", swapped.id: intact.msg, no_text.id: None, new_id(): "planted"}
    assert 1 == await node.served()
    node.client.failures = 1
    assert 0 == await node.served()


@in_rows_and_segments
@in_virtual_time
async def test_a_removed_message_never_returns_from_the_map(sealed):
    """Not even if it is removed while the read waits for the map."""
    node = Node()
    expired, erased, _kept = await node.store(numbered_entries(3), sealed=sealed)
    get = node.client.get

    async def get_and_remove(keys, into):
        await get(keys, into)
        await commit_own(node.journal, await node.journal.plan_erasure(erased.id))
        await commit_own(node.journal, await node.journal.plan_cutoffs(expired.id))

    node.client.get = get_and_remove
    assert 1 == await node.served()
    node.client.get = get
    assert 1 == await node.served()


@in_rows_and_segments
@in_virtual_time
async def test_an_expired_text_does_not_return_when_its_id_is_used_again(sealed):
    node = Node()
    (old,) = await node.store(numbered_entries(1))
    assert 1 == await expire(node.journal, old.id)
    await node.store([old._replace(msg="new")], sealed=sealed)
    node.client.texts[old.id] = old.msg
    assert 0 == await node.served()
    node.client.texts[old.id] = "new"
    assert 1 == await node.served()


@in_rows_and_segments
@in_virtual_time
async def test_ids_are_looked_up_only_for_pages_that_reach_the_digests(sealed):
    node = Node()
    await node.store(numbered_entries(2 * PAGE_MESSAGES + CAPACITY + 10), sealed=sealed)
    await node.served()
    node.journal.page_ids = AsyncMock(wraps=node.journal.page_ids)
    assert CAPACITY == await node.served()
    assert 2 == node.journal.page_ids.await_count


@in_virtual_time
async def test_a_repeated_post_keeps_its_digest():
    node = Node()
    await node.store(await node.store(numbered_entries(2)))
    assert 2 == await node.served()


@in_virtual_time
async def test_damaged_fields_are_reported_although_the_map_has_the_text():
    node = Node()
    await node.store(numbered_entries(1))
    await node.journal.engine.update(lambda sql: sql.execute("""UPDATE messages SET fields = '{"a":1}'"""))
    with pytest.raises(StoreError, match="damaged"):
        await node.map.read("", PAGE_MESSAGES, None)


@in_virtual_time
async def test_other_topics_never_ask_the_map_and_get_nothing_from_it():
    node = Node()
    await node.store([Message(new_id(), "text", topic=topic) for topic in ("", "audit", "app") * 2])
    assert 0 == await node.served(("audit",))
    assert 0 == node.client.busy_s
    assert 2 == await node.served(("", "app"))
    assert 2 == await node.served()


@in_virtual_time
async def test_after_a_restart_the_first_read_restores_the_newest_digests():
    node = Node()
    await node.store(numbered_entries(2_400))
    node.restart()
    assert 0 == await node.served()
    assert CAPACITY == await node.served()


@in_virtual_time
async def test_a_page_is_served_although_the_newest_ids_are_unreadable(monkeypatch):
    node = Node()
    await node.store(numbered_entries(3))
    node.restart()

    async def fail(*_):
        raise StoreError("a newer segment is damaged")

    monkeypatch.setattr(node.journal, "newest_bound", fail)
    assert 0 == await node.served()


@in_virtual_time
async def test_a_large_batch_is_served_by_the_map_once_it_is_sealed():
    node = Node()
    node.journal.maintenance.sealing = True
    await node.store(numbered_entries(200), as_range=packed_range)
    await node.store(numbered_entries(1))
    assert [1, 1] == [await node.served(), await node.served()]
    await node.seal()
    assert 201 == await node.served()


@pytest.mark.parametrize(
    ("text", "fields"),
    [("x" * 60_000, ""), ("€" * 20_000, ""), ("short", '{"trace":"' + "x" * 60_000 + '"}')],
    ids=["ascii", "multibyte", "fields"],
)
@in_virtual_time
async def test_long_messages_are_fetched_only_for_their_own_page(text, fields):
    node, fetched = Node(), []
    messages = await node.store([Message(new_id(), text, fields) for _ in range(50)])
    get = node.client.get
    node.client.get = lambda keys, into: fetched.extend(keys) or get(keys, into)
    assert 50 == await node.served()
    assert [message.id for message in messages] == fetched


@in_virtual_time
async def test_a_hung_map_delays_a_read_by_30_ms_and_is_then_bypassed_until_it_responds():
    node, clock = Node(), asyncio.get_running_loop().time
    await node.store(numbered_entries(1))
    node.client.delay_s = 10
    for delay_s in (0.03, 0):
        began_s = clock()
        assert 0 == await node.served()
        assert pytest.approx(delay_s) == clock() - began_s
        await asyncio.sleep(1)
    node.client.delay_s = 0.01
    await asyncio.sleep(10)
    assert 1 == await node.served()
    node.client.is_connected = False
    assert 0 == await node.served()


@pytest.mark.parametrize("step", [1, -1])
def test_only_the_newest_digests_are_kept_in_any_order_of_arrival(step):
    digests, records = TextDigests(), range_of(numbered_entries(2 * CAPACITY)).records
    for record in records[::step] * 2:
        digests.add(1, record)
    assert records[-CAPACITY:] == tuple(record for record in records if digests.verify(record.id, record.msg))


@in_virtual_time
async def test_a_look_into_the_map_shows_what_it_has_and_says_if_it_does_not_answer():
    node = Node()
    node.client.owner_of = lambda _key: "member:5701"
    kept, changed, lost = await node.store([Message(new_id(), text) for text in ("a" * 500, "b", "c")])
    node.client.texts[changed.id] = "by another client"
    del node.client.texts[lost.id]
    message_ids = [lost.id, changed.id, kept.id]

    reply = await node.map.find(message_ids)
    assert ((changed.id, "by another client", "member:5701"), (kept.id, "a" * 200, "member:5701")) == reply.found
    assert "" == reply.problem

    node.client.delay_s = 60
    assert "does not answer" in (await node.map.find(message_ids)).problem
