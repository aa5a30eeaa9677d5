"""Where the texts of a page come from, and what the replies to reads pass on from the journal."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common.ids import last_id
from common.protocol.log_message import Message, VectorEntry
from common.protocol.read_position import Position
from common.protocol.requests_and_replies import PAGE_MESSAGES, TAIL_S, Read, ReadSince, ReadTotal, Tail, Total
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.summary_requests import Count
from nodes.handlers import reads
from nodes.handlers.reads import ReadHandler
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import Matches
from tests.support.nodes.journals import ORIGIN, range_of
from tests.support.nodes.replicas import new_journal
from tests.support.virtual_time import in_virtual_time

SESSION = (VectorEntry(ORIGIN, 3),)
TEXTS = ["first", "second", "third"]


class Node:
    """The replicator and the barrier of a handler, whose journal has TEXTS."""

    def __init__(self):
        vector = dict(SESSION)
        self.core = SimpleNamespace(replica=SimpleNamespace(own="a:1", vector=vector, pending=vector, live_origins=set))
        self.journal, self.wait_until_stable = new_journal(), AsyncMock()
        self.handler = ReadHandler(self.journal, self, self, Scanner(self.journal))

    @classmethod
    async def with_texts(cls):
        node = cls()
        await node.journal.commit([range_of([Message(last_id(ms), text) for ms, text in enumerate(TEXTS, 1)])], None)
        return node

    async def read(self, _request, read):
        return await read(), SESSION

    async def until(self, condition):
        if not condition():
            await asyncio.Event().wait()


def texts_of(reply):
    return [entry.msg for entry in reply.entries]


@in_virtual_time
async def test_only_a_read_of_the_whole_log_takes_texts_from_the_map():
    node = await Node.with_texts()
    handler, whole = node.handler, {"after": "", "limit": PAGE_MESSAGES}
    handler.map = AsyncMock()
    handler.map.read.return_value = Matches([Message(last_id(1), text) for text in (*TEXTS[:2], "of the map")], None), 1

    assert TEXTS[:2] == texts_of(await handler.read(Read(after="", limit=2)))
    assert TEXTS[:1] == texts_of(await handler.read(Read(**whole, before=last_id(2))))
    assert TEXTS[::-1] == texts_of(await handler.read(Read(**whole, newest_first=True)))
    assert {"map": 0, "disk": 6} == handler.counts
    assert [*TEXTS[:2], "of the map"] == texts_of(await handler.read(Read(**whole)))
    assert {"map": 1, "disk": 8} == handler.counts
    assert 4 == node.journal.maintenance.client_pages


@in_virtual_time
async def test_a_read_by_position_continues_where_the_last_one_ended():
    handler = (await Node.with_texts()).handler
    first = await handler.read_since(ReadSince(position=Position({}).text(), limit=2))
    rest = await handler.read_since(ReadSince(position=first.next, limit=2))

    assert TEXTS == texts_of(first) + texts_of(rest)
    assert first.more
    assert not rest.more
    assert SESSION == rest.vector
    assert {"map": 0, "disk": 3} == handler.counts


@in_virtual_time
async def test_a_long_poll_waits_only_at_the_end_of_a_journal_that_it_knows():
    node, clock = await Node.with_texts(), asyncio.get_running_loop().time
    behind = await node.handler.tail(Tail(journal=node.journal.name, after=2))
    assert TEXTS[2:] == texts_of(behind)
    assert SESSION == behind.vector
    await node.handler.tail(Tail(journal="another", after=3))
    assert 0 == clock()

    assert [] == texts_of(await node.handler.tail(Tail(journal=node.journal.name, after=3)))
    assert pytest.approx(TAIL_S) == clock()


@in_virtual_time
async def test_a_long_poll_by_position_waits_for_confirmations_and_says_if_more_follows(monkeypatch):
    monkeypatch.setattr(reads, "PAGE_MESSAGES", 2)
    node = await Node.with_texts()
    tailed = await node.handler.tail(Tail(journal="", after=0, prefetch=Position({}).text()))

    assert TEXTS[:2] == texts_of(tailed)
    assert tailed.more
    node.wait_until_stable.assert_awaited_once_with(dict(SESSION))


@in_virtual_time
async def test_the_total_covers_only_the_requested_topics():
    handler = (await Node.with_texts()).handler

    assert await handler.total(ReadTotal()) == Total(messages=3, last_id=last_id(3))
    assert await handler.total(ReadTotal(topics=("audit",))) == Total(messages=0, last_id="")


@pytest.mark.parametrize(
    "read",
    [
        pytest.param(lambda node: node.handler.read(Read(after="", limit=PAGE_MESSAGES)), id="page"),
        pytest.param(lambda node: node.handler.total(ReadTotal()), id="total"),
        pytest.param(lambda node: Scanner(node.journal).scan(Count(step_ms=ALL_MS)), id="count"),
    ],
)
@in_virtual_time
async def test_a_small_read_is_handed_to_a_thread_exactly_once(read):
    """Each hand-over costs two wake-ups. Without any, a slow disk would stall the event loop."""
    node = await Node.with_texts()
    files = node.journal.engine.files  # In memory, it stands in for all pools of threads.
    files.start = Mock(wraps=files.start)

    await read(node)

    assert files.start.call_count == 1
