"""Tests of nodes.query.reducers.counts."""

import asyncio
from collections import Counter

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.search import Search
from common.query.protocol.summary_requests import Count
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import HOUR_MS
from tests.support.nodes.journals import opened, range_of

ENTRIES = [Message(ids.id_at((497_000 * HOUR_MS + n * 634_567) * 10**6, n), f"Text {n % 7}") for n in range(100)]


@pytest.fixture(scope="module")
def half_sealed(tmp_path_factory):
    """A journal in which every other message is sealed, and whose scans end as early as they can."""

    async def fill():
        await journal.commit([range_of(ENTRIES[::2])], None)
        await journal.engine.sealer.seal_all()
        await journal.commit([range_of(ENTRIES[1::2], after=50)], None)

    with opened(tmp_path_factory.mktemp("counts") / "journal.sqlite") as journal:
        journal.maintenance.sealing, journal.scan_s = True, 0.0
        asyncio.run(fill())
        assert journal.engine.segments.last_id
        yield journal


@pytest.mark.sampled
@pytest.mark.parametrize("step_ms", [HOUR_MS // 2, HOUR_MS, 24 * HOUR_MS, 10**5 * HOUR_MS])
@pytest.mark.parametrize(("first", "last"), [(0, None), (17, 80), (18, 21), (5, 5)])
@pytest.mark.parametrize("text", ["", "Text 3"])
def test_each_message_is_counted_once_in_its_step(half_sealed, step_ms, first, last, text):
    """Whether it comes from a scan or from the table of hours, in one reply or in many."""
    counted, cursor, before = Counter(), ENTRIES[first].id, ENTRIES[last].id if last else ""
    while cursor is not None:
        reply = asyncio.run(
            Scanner(half_sealed).scan(Count(step_ms=step_ms, after=cursor, before=before, search=Search(text)))
        )
        counted.update({step.begin_ms: step.messages for step in reply.steps})
        cursor = reply.next

    matching = [entry for entry in ENTRIES[first + 1 : last] if text in entry.msg]
    assert Counter(ids.time_ms(entry.id) // step_ms * step_ms for entry in matching) == counted
