"""The shortcuts of queries also give the plain answers for objects that must be fetched piece by piece."""

import pytest
from msgspec.structs import replace

from common import ids
from common.query.grouping.time_buckets import ALL_MS, HOUR_MS
from common.query.protocol.summary_requests import Classify, Count, Survey
from common.query.protocol.tables import Answer, Tabulate
from nodes.query import part_indexer, shortcut_hooks
from nodes.query.query_engine import Scanner
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.shortcuts import switched_off
from tests.support.nodes.stored_kinds import COUNTS, DURATIONS
from tests.support.storage.archived_logs import archived
from tests.unit.nodes.query.small_logs import message, search_of, table_request
from tests.unit.nodes.storage.segments.journals import BEGIN_S

START_MS = 1_000 * BEGIN_S - 12 * HOUR_MS
CUTTING = {"after": ids.last_id(START_MS + 1_000_000), "before": ids.first_id(START_MS + 20_000_000)}
REQUESTS = [
    table_request(COUNTS, HOUR_MS, **CUTTING),
    table_request(DURATIONS, HOUR_MS, **CUTTING),
    Classify(kinds=True, **CUTTING),
    Count(step_ms=ALL_MS, search=search_of("10500"), **CUTTING),
    Survey(search=search_of("10500"), **CUTTING),
    Count(step_ms=ALL_MS, search=search_of('"10500"'), **CUTTING),
]


@pytest.mark.slow
async def test_stored_kinds_and_the_search_for_a_number_work_in_the_bucket(node, monkeypatch):
    entries = [
        message(f"saved {10_000 + number} in {number % 7} ms", ms=START_MS + 20_000 * number, rt=number % 5)
        for number in range(1_200)
    ]
    sizes = SegmentLimits(segment_rows=600, group_rows=100, kinds=part_indexer.INDEXER)
    host, _ = await archived(node, entries=entries, sizes=sizes)
    for limit in ("file_state_across_threads.SMALL_BYTES", "file_reader.TAIL_BYTES"):
        monkeypatch.setattr(f"nodes.storage.segments.{limit}", 0)

    async def answer(request, *without):
        host.open()  # This empties the caches.
        host.journal.scan_s = 600
        scanner = Scanner(host.journal)
        with switched_off(*without):
            reply = await (scanner.table(request) if isinstance(request, Tabulate) else scanner.scan(request))
        assert host.bucket.received_bytes
        if isinstance(request, Tabulate):
            return list(Answer(reply).rows())
        if isinstance(request, Classify):  # The steps of a trend come in any order.
            return [(totals, dict(zip(steps, counts, strict=True))) for *totals, steps, counts in reply.forms]
        return replace(reply, is_readable=None, omits_nothing=None)  # Only shortcuts make these checks.

    shortcut_hooks.taken.clear()
    for request in REQUESTS:
        assert await answer(request) == await answer(request, shortcut_hooks.ALL)
    assert {"kind_cells", "stored_kinds", "number_places", "undecoded_pages", "shared_matches", "few_matches"} <= set(
        shortcut_hooks.taken
    )
