"""Segments are ordered by time, whatever the order of arrival was."""

import pytest

from common import ids
from common.protocol.log_message import Message
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import check_journal, range_of
from tests.support.storage.jobs import listed, seal_each
from tests.unit.nodes.storage.segments.journals import BEGIN_S, everything, messages, sealing

LIMITS = SegmentLimits(segment_rows=100, group_rows=25, block_rows=50, large_parts=1)
YEAR_S = 365 * 86_400


def depth(segments):
    """The largest number of segments that a read by id must open."""
    return max(sum(one.first_id <= other.first_id <= one.last_id for one in segments) for other in segments)


@pytest.mark.slow
@pytest.mark.parametrize("off_s", [-25 * YEAR_S, -3_600 * 5, 3_600 * 5])
async def test_stragglers_widen_no_ordinary_segment(path, off_s):
    """One message in 50 has a wrong time. Those end up together, and the others in segments that do not overlap."""
    entries = messages(500)
    for n in range(7, 500, 50):
        entries[n] = Message(ids.id_at((BEGIN_S + off_s + n) * 10**9, n), "stray")
    with sealing(path, LIMITS) as journal:
        await seal_each(journal, [entries[start : start + 100] for start in range(0, 500, 100)])
        assert 1 == depth(await listed(journal))
        await journal.engine.compactor.compact()

        assert [10, 98, 98, 98, 98, 98] == sorted(segment.messages for segment in await listed(journal))
        assert sorted(entries) == await everything(journal)


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [3, pytest.param(40, marks=pytest.mark.slow)])
async def test_a_backfill_is_merged_with_bounded_rewriting(path, hosts):
    """Each host sends the same period. Every message is then rewritten a few times, not once for each host."""
    limits = LIMITS._replace(segment_rows=40, group_rows=20, block_rows=20)
    entries, rewritten = messages(limits.segment_rows * hosts), 0
    with sealing(path, limits) as journal:
        await seal_each(journal, [entries[host::hosts] for host in range(hosts)])
        before = await listed(journal)
        assert hosts == depth(before)
        while await journal.engine.compactor.merge(eager=True):
            gone = {*before} - {*(before := await listed(journal))}
            rewritten += sum(segment.messages for segment in gone)
            assert sum(segment.messages for segment in gone) <= 16 * limits.segment_rows

        assert depth(before) <= 2
        assert rewritten <= 4 * len(entries)
        assert entries == await everything(journal)
        await check_journal(journal)


@pytest.mark.slow
async def test_a_backfill_that_is_still_arriving_is_merged_only_in_eights(path):
    """Otherwise each new host would make the node rewrite all earlier ones."""
    entries = messages(800)
    with sealing(path, LIMITS) as journal:
        await seal_each(journal, [entries[host::8] for host in range(7)])
        assert not await journal.engine.compactor.merge()
        await journal.commit([range_of(entries[7::8], after=700)], None)
        await journal.engine.sealer.seal_all()

        assert await journal.engine.compactor.merge()
        assert 1 == depth(await listed(journal))
