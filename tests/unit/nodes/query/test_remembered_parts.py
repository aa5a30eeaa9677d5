"""Asking again reads only what is new, and what is remembered is bounded and keeps no erased value."""

from functools import partial
from types import SimpleNamespace

import pyarrow as pa
import pytest

from common.query.conditions.condition_tree import Unreadable
from common.query.hints.result_warnings import Caveats, UnreadableValue
from common.query.protocol.summary_requests import Classify, Count, Survey
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.reducers.table.reducer import ReducedBatch
from nodes.query.resources import cached_result_compression
from nodes.query.resources.memory import DEFAULT_MEMORY, QueryMemory
from nodes.query.scan.loop import Scan
from nodes.query.shortcuts import remembered_parts
from nodes.storage.segments import query_result_cache
from nodes.storage.segments.cache import CacheBudget
from nodes.storage.segments.query_result_cache import ENTRY_BYTES, PROTECTED_S, RESULT_SHARE, ResultCache, ResultKey
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.shortcuts import HOUR_S, START_S, random_log
from tests.unit.nodes.query.small_logs import NOW_MS, Node, message, reducer_of, search_of, table_request

pytestmark = pytest.mark.shortcuts

FILES = [
    [message("disk full", ms=NOW_MS + 60_000 * file + 1_000 * n, user=f"user{file}{n}", n=n) for n in range(4)]
    for file in range(3)
]
DISK = search_of("disk")
BY_USER = "disk | stats sum(n) by user"
ASKS = {
    "count": lambda node, **bounds: node.scan(Count(step_ms=1_000, search=DISK, of="n", **bounds)),
    "table": lambda node, **bounds: node.table(BY_USER, **bounds),
    "patterns": lambda node, **bounds: node.scan(Classify(**bounds)),
    "fields": lambda node, **bounds: node.scan(Survey(search=DISK, **bounds)),
}


async def node_with(files):
    node = Node(indexed_rows=0)
    for messages in files:
        await node.add_sealed(messages)
    return node


@pytest.fixture
def searched(monkeypatch):
    """The length of each batch that a scan searches."""
    lengths = []
    matching = apply_search_to_batch.matching
    monkeypatch.setattr(
        apply_search_to_batch, "matching", lambda batch, *rest: lengths.append(len(batch)) or matching(batch, *rest)
    )
    return lengths


@pytest.mark.slow
@pytest.mark.parametrize("ask", ASKS)
async def test_a_range_that_has_moved_on_costs_only_its_edge_and_the_new_file(ask, searched):
    node = await node_with(FILES[:2])
    await ASKS[ask](node)
    await node.add_sealed(FILES[2])
    searched.clear()

    await ASKS[ask](node, after=FILES[0][0].id)

    assert sorted(searched) == [3, 4]


async def test_bulky_results_are_remembered_once_their_question_is_asked_again(searched, monkeypatch):
    for name, value in {"BULKY_BYTES": 0, "BULKY_SHARE": 0, "FIRST_BULKY_BYTES": 1}.items():
        monkeypatch.setattr(remembered_parts, name, value)
    remembered_parts._scan_counter.cache_clear()  # An earlier test may have asked the same question.
    node = await node_with(FILES)
    for searched_parts in (3, 2, 0):
        searched.clear()
        table = await node.table("disk | stats distinct(user) as bulky")

        assert list(table.rows()) == [[12]]
        assert len(searched) == searched_parts


@pytest.mark.slow
async def test_a_widened_range_adds_only_the_rest_of_a_part(searched):
    node = await node_with(FILES[:1])
    narrow = await node.table(BY_USER, after=FILES[0][0].id, before=FILES[0][3].id)
    wide = await node.table(BY_USER)
    again = await node.table(BY_USER)

    assert searched == [2, 1, 1]
    assert list(narrow.rows()) == [["user01", 1], ["user02", 2]]
    assert list(wide.rows()) == list(again.rows()) == [[f"user0{n}", n] for n in range(4)]


async def test_another_time_step_or_topic_gets_its_own_answer():
    node = await node_with([FILES[0], [message("disk full", "audit", n=100)]])
    total = "disk | stats sum(n)"
    for query, options, numbers in [
        (total, {}, [106]),
        (total, {"topics": ("",)}, [6]),
        (total, {"step_ms": 2_000}, [101, 5]),
        (total, {"step_ms": 3_000}, [103, 3]),
        ("| math now() - @time as age | stats max(age)", {"now_ms": NOW_MS + 5_000}, [5_000]),
        ("| math now() - @time as age | stats max(age)", {"now_ms": NOW_MS + 9_000}, [9_000]),
    ]:
        assert [row[-1] for row in (await node.table(query, **options)).rows()] == numbers, options


@pytest.mark.slow
async def test_an_erased_value_leaves_the_cache_at_once_and_does_not_return(monkeypatch):
    uncompressed = SimpleNamespace(compress=lambda data, **_: data, decompress=lambda data, _: data)
    monkeypatch.setattr(cached_result_compression, "_CODEC", uncompressed)
    node = await node_with(FILES[:2])
    entries = node.journal.engine.segments.results._values
    await node.table(BY_USER)
    await node.scan(Survey(search=DISK))
    await node.table("user=user00 | stats sum(n)")
    assert "user00" in repr(entries)

    await node.remove(await node.journal.plan_erasure(FILES[0][0].id))
    assert "user10" in repr(entries)
    await node.scan(Count(step_ms=1_000, by=("user",), of="n", after=FILES[0][1].id))  # Its dictionary has all users.

    assert len(list((await node.table(BY_USER)).rows())) == 7
    assert "user00" not in repr(entries)


async def test_joined_runs_are_remembered_together_until_a_message_in_any_of_them_is_erased(searched):
    messages = [message("a", ms=NOW_MS + n, service="ab"[n % 2], n=n // 8) for n in range(32)]
    node = Node(indexed_rows=0, segment_rows=16, unmerged=0)
    await node.add_sealed(messages)
    await node.journal.engine.compactor.compact()
    entries = node.journal.engine.segments.results._values
    query = "| stats sum(n) by service"
    await node.table(query)
    searched.clear()

    assert list((await node.table(query)).rows()) == [["a", 24], ["b", 24]]
    assert not searched
    assert len(entries) == 1

    await node.remove(await node.journal.plan_erasure(messages[-1].id))  # It is beyond the ids of the first run.
    assert not entries
    assert list((await node.table(query)).rows()) == [["a", 24], ["b", 21]]


def test_a_read_that_began_before_an_erasure_leaves_no_result_for_that_part():
    cache = ResultCache(CacheBudget())
    keys = [ResultKey("file", name, name, b"") for name in "abc"]
    with cache.reading():
        cache.discard_erased(["a"])
        cache.discard_erased(["b"])
        for key in keys:
            cache.remember(key, "result", 0)
    assert list(map(cache.recall, keys)) == [None, None, "result"]


def test_a_full_cache_keeps_what_is_in_use_and_evicts_the_rest_later(monkeypatch):
    clock = SimpleNamespace(monotonic=lambda: 0)
    monkeypatch.setattr(query_result_cache, "time", clock)
    cache = ResultCache(CacheBudget(2 * ENTRY_BYTES / RESULT_SHARE))
    used, unused, new = keys = [ResultKey(name, "", "", b"") for name in "abc"]
    for key in keys:
        cache.remember(key, "result", 0)
    assert cache.recall(new) is None

    clock.monotonic = lambda: PROTECTED_S
    assert cache.recall(used)
    cache.remember(new, "result", 0)

    assert list(map(cache.recall, (used, unused, new))) == ["result", None, "result"]
    assert cache.size_bytes == 2 * ENTRY_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("route", ["query", "query_range"])
def test_a_panel_that_refreshes_at_any_second_reads_no_file_again(route, searched):
    query = 'sum by (app) (bytes_over_time({app="web"} |= "paid" [4h]))'
    with random_log(0) as log:
        log.push("web")
        log.seal()
        for now_s in (START_S + 3 * HOUR_S + 7, START_S + 3 * HOUR_S + 38):
            searched.clear()
            params = {"query": query, "time": now_s, "start": now_s - HOUR_S, "end": now_s, "step": 600}
            assert log.http.simulate_get(f"/loki/api/v1/{route}", params=params).json["data"]["result"]
    assert searched == []


async def test_a_portion_takes_no_more_remembered_parts_than_fit_into_memory_and_into_an_exact_reply():
    node = await node_with(FILES)
    percentiles = Count(step_ms=1_000, of="n")
    await node.scan(percentiles)
    await node.table(BY_USER)

    def summarised(request, memory, snapshot):
        scan = Scan(reducer_of(request, memory))
        batches = (batch for portion in snapshot.portions("", ABOVE_ALL) for batch in portion.batches)
        return sum(scan.is_summarised(batch.index) for batch in batches)

    assert await node.journal.long_read(partial(summarised, table_request(BY_USER), DEFAULT_MEMORY)) == 3
    assert await node.journal.long_read(partial(summarised, table_request(BY_USER), QueryMemory.of(100))) == 1
    assert await node.journal.long_read(partial(summarised, percentiles, DEFAULT_MEMORY)) == 0


def test_a_packed_result_keeps_its_caveats_and_only_the_rows_of_a_slice():
    caveats = Caveats(approximate={"n"}, unreadable=UnreadableValue(Unreadable("took", "number"), "slow"))
    caveats.skip("n", 2, "many")
    result = ReducedBatch(2, caveats, {"main": pa.table({"n": pa.arange(0, 100_000)})[5:7]})
    assert cached_result_compression.packed(result, ReducedBatch, most_bytes=1_000).unpacked() == result
    assert cached_result_compression.packed(result, ReducedBatch, most_bytes=100) is None


def test_large_results_leave_room_for_small_ones():
    cache = ResultCache(CacheBudget(1_000_000 / RESULT_SHARE))
    keys = [ResultKey(str(number), "", "", b"") for number in range(10)]
    for key, size_bytes in zip(keys, [240_000] * 4 + [60_000] * 6, strict=True):
        cache.remember(key, "result", size_bytes)
    assert [key.file for key in keys if not cache.recall(key)] == ["2", "3"]
