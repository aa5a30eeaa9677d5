"""A journal vouches only for what one snapshot has."""

import asyncio
import threading

import pytest

from common.errors import StoreError
from common.protocol.read_position import BEGINNING
from common.protocol.requests_and_replies import ReadSince
from nodes.query.query_engine import Scanner
from nodes.storage.db.locking_and_opening import READERS
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import ORIGIN, claim_of_key, numbered_entries, opened, range_of


async def test_a_range_and_a_position_end_where_the_snapshot_does(path):
    """The caller's version vector was read elsewhere. A peer or a consumer would take the rest as removed."""
    entries = numbered_entries(5)
    with opened(path) as journal:
        await journal.commit([range_of(entries[:3])], None)
        assert range_of(entries[:3]) == await journal.load(ORIGIN, 0, 5)
        with pytest.raises(StoreError, match="no records"):
            await journal.load(ORIGIN, 3, 5)
        first = await Scanner(journal).since(ReadSince(position=BEGINNING, limit=10), {ORIGIN: 5}, [])
        await journal.commit([range_of(entries[3:], after=3)], None)
        second = await Scanner(journal).since(ReadSince(position=first.next, limit=10), {ORIGIN: 5}, [])

    assert entries == bare(first.entries + second.entries)


async def test_a_key_is_looked_up_while_reads_of_history_take_all_their_connections(path):
    """So keyed posts do not wait for them."""
    may_go_on = threading.Event()

    class Slow(dict):
        def items(self):
            may_go_on.wait(60)
            return super().items()

    with opened(path) as journal:
        await journal.commit([range_of(entries := numbered_entries(1), key="k")], None)
        reads = [
            asyncio.create_task(Scanner(journal).since(ReadSince(position="", limit=1), Slow(), []))
            for _ in range(READERS)
        ]
        await asyncio.sleep(0)
        try:
            assert entries[0].id == (await claim_of_key(journal, "k")).message_id
            assert not any(read.done() for read in reads)
        finally:
            may_go_on.set()
            await asyncio.gather(*reads)
