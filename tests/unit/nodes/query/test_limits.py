"""Tests of the limits on the work of scans, on a real journal."""

import asyncio
import time
from contextlib import closing
from types import SimpleNamespace

import pyarrow.compute as pc
import pytest

from common import ids
from common.errors import InvalidMessageError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Read
from common.query.protocol.search import encoded_search
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner
from nodes.query.resources.scan_time_limits import BATCH_S
from nodes.storage.journal import SqliteJournal
from tests.support.costly import COSTLY_QUERY, long_text
from tests.support.nodes.journals import range_of


@pytest.fixture
def journal(tmp_path):
    """A journal that may seal, with its `scanner`."""
    with closing(SqliteJournal(tmp_path / "journal.sqlite", "test", "a:1")) as opened:
        opened.maintenance.sealing, opened.scanner = True, Scanner(opened)
        yield opened


async def store(journal, texts):
    """Commit some texts, and return their ids."""
    messages = [Message(ids.new_id(), text) for text in texts]
    await journal.commit([range_of(messages)], None)
    return [message.id for message in messages]


def read(journal, query, after=""):
    """A page of a search."""
    return journal.scanner.scan(Read(after=after, limit=100, search=encoded_search(parse(query))))


@pytest.fixture
def _slow_expressions(monkeypatch):
    """The limits see a clock that only regular expressions move, by RE2's worst case of 4 µs a byte."""
    match, spent_s = pc.match_substring_regex, []

    def timed(values, *arguments, **options):
        spent_s.append(4e-6 * (pc.sum(pc.binary_length(values)).as_py() or 0))
        return match(values, *arguments, **options)

    monkeypatch.setattr(pc, "match_substring_regex", timed)
    monkeypatch.setattr(
        "common.query.conditions.search_cost_limits.time", SimpleNamespace(thread_time=lambda: sum(spent_s))
    )
    monkeypatch.setattr("nodes.query.resources.scan_time_limits.time", SimpleNamespace(monotonic=lambda: sum(spent_s)))


@pytest.mark.slow
@pytest.mark.usefixtures("_slow_expressions")
def test_long_messages_among_short_ones_are_searched_in_several_pages(journal):
    """A segment's average hides them, so its first portion has all. No page takes long, and no match is lost."""
    text = "7" * 60_000

    async def check():
        stored = await store(journal, [*(text + "z" * (row % 2) for row in range(20)), *["short"] * 20_000])
        await journal.engine.sealer.seal_all()
        found, cursors = [], [""]
        while cursors[-1] is not None and cursors[-1] < stored[19]:
            page = await read(journal, 'msg~"[0-7].{100}[0-9a-f]z" OR msg~"[8-9a-f].{100}[0-9a-f]z"', cursors[-1])
            found += [message.id for message in page.entries]
            cursors.append(page.next)
        assert stored[1:20:2] == found
        assert cursors[1] < stored[19]

    asyncio.run(check())


@pytest.mark.slow
def test_costly_searches_leave_room_for_others(journal):
    """They wait for each other, a plain search does not wait for them, and each is refused."""

    async def check():
        await store(journal, [long_text(), "disk full"])
        costly = [asyncio.create_task(read(journal, COSTLY_QUERY)) for _ in range(2)]
        await asyncio.sleep(0)
        for _ in range(3):
            assert ["disk full"] == [message.msg for message in (await read(journal, "disk")).entries]
        assert not any(task.done() for task in costly)
        for task in costly:
            with pytest.raises(InvalidMessageError, match="too long"):
                await task

    asyncio.run(check())


def test_a_cancelled_scan_stops(journal):
    """Its thread does not go on until the limit."""

    async def check():
        await store(journal, [long_text()[:10_000], "disk full"])
        await read(journal, "disk")  # imports pyarrow
        began_s, task = time.process_time(), asyncio.create_task(read(journal, COSTLY_QUERY))
        while time.process_time() - began_s < 0.05 * BATCH_S:
            await asyncio.sleep(0.005)
        assert task.cancel()
        await asyncio.wait([task])
        return time.process_time()

    cancelled_s = asyncio.run(check())
    journal.close()  # waits for the thread
    assert time.process_time() - cancelled_s < 0.4 * BATCH_S
