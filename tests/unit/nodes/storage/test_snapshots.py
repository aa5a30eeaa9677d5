"""A journal vouches only for what one snapshot has."""

import pytest

from common.errors import StoreError
from common.protocol.messages import ReadSince
from common.protocol.position import BEGINNING
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import ORIGIN, numbered_entries, opened, range_of


async def test_a_range_and_a_position_end_where_the_snapshot_does(path):
    """The caller's version vector was read elsewhere. A peer or a consumer would take the rest as removed."""
    entries = numbered_entries(5)
    with opened(path) as journal:
        await journal.commit([range_of(entries[:3])], None)
        assert range_of(entries[:3]) == await journal.load(ORIGIN, 0, 5)
        with pytest.raises(StoreError, match="no records"):
            await journal.load(ORIGIN, 3, 5)
        first = await journal.since(ReadSince(position=BEGINNING, limit=10), {ORIGIN: 5}, [])
        await journal.commit([range_of(entries[3:], after=3)], None)
        second = await journal.since(ReadSince(position=first.next, limit=10), {ORIGIN: 5}, [])

    assert entries == bare(first.entries + second.entries)
