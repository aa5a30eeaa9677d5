"""Where a page by position ends, and what its positions promise."""

import math

import pytest

from common import ids
from common.errors import OverrunError
from common.protocol.requests_and_replies import ReadSince
from common.query.protocol.search import search_cost
from nodes.query import live_feed
from nodes.query.query_engine import Scanner
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.storage.value_types import MERGED_ORIGINS
from tests.unit.nodes.query.small_logs import NOW_MS, ORIGINS, Node, message, search_of


def texts_of(*pages):
    return [entry.msg for page in pages for entry in page.entries]


async def all_pages(node, position="", **options):
    pages = [await node.since(position, **options)]
    while pages[-1].more:
        pages.append(await node.since(pages[-1].next, **options))
    return pages


async def test_a_position_does_not_pass_records_that_the_snapshot_lacks():
    node = Node()
    await node.add([message("old")])
    early = await Scanner(node.journal).since(ReadSince(position="", limit=10), {ORIGINS[0]: 2, ORIGINS[1]: 1}, [])
    await node.add([message("new")])
    await node.add([message("other")], ORIGINS[1])
    assert texts_of(await node.since(early.next)) == ["new", "other"]


async def test_records_beyond_the_committed_vector_wait_for_a_later_page():
    node = Node()
    await node.add([message("committed"), message("later")])
    page = await Scanner(node.journal).since(ReadSince(position="", limit=10), {ORIGINS[0]: 1}, [])
    assert texts_of(page) == ["committed"]
    assert not page.more


async def test_messages_of_more_origins_than_a_page_merges_come_in_the_order_of_their_arrival():
    node = Node()
    origins = [*ORIGINS[: MERGED_ORIGINS + 1], ORIGINS[0]]
    for number, origin in enumerate(origins):
        await node.add([message(str(number))], origin)
    assert texts_of(*await all_pages(node)) == [str(number) for number in range(len(origins))]


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"search": search_of("text")}], ids=["all", "search"])
@pytest.mark.parametrize(("limit", "size"), [("SCANNED", 2), ("PAGE_BYTES", 1_500)])
async def test_a_page_ends_at_its_limit_on_records_or_bytes(limit, size, options, monkeypatch):
    monkeypatch.setattr(live_feed, limit, size)
    node = Node()
    await node.add([message("text" * 250) for _ in range(3)])
    assert [len(page.entries) for page in await all_pages(node, **options)] == [2, 1]


async def test_a_reader_can_resume_after_each_message():
    node = Node()
    await node.add([message("a"), message("b")])
    await node.add([message("c")], ORIGINS[1])
    page = await node.since(each=True)
    assert [texts_of(await node.since(position)) for position in page.positions] == [["b", "c"], ["c"], []]


async def test_each_message_that_does_not_fit_a_stage_is_counted_by_one_page():
    node = Node()
    await node.add(list(map(message, ["x", "x", "took 1ms", "x", "took 2ms"])))
    pages = await all_pages(node, limit=1, search=search_of('| extract "took <ms>ms" | ms>0'))
    assert [page.unmatched for page in pages] == [2, 1]


@pytest.mark.slow
async def test_a_gap_is_reported_once_on_the_way_through_it_and_not_to_a_new_reader():
    node = Node()
    await node.add([message("read")])
    position = await node.now()
    await node.add([message("a"), message("b"), message("lost", ms=NOW_MS - 10), message("c")])
    await node.remove(await node.journal.plan_cutoffs(ids.last_id(NOW_MS - 5)))
    pages = await all_pages(node, position, limit=1)
    assert texts_of(*pages) == ["a", "b", "c"]
    assert [page.truncated for page in pages] == [True, False, False]
    assert not (await node.since("")).truncated


async def test_a_page_has_more_although_it_has_read_one_of_its_origins_to_the_end():
    node = Node()
    await node.add([message("a")])
    await node.add([message("b")], ORIGINS[1])
    page = await node.since(limit=1)
    assert page.more
    assert page.positions == []


async def test_the_positions_of_a_page_count_towards_its_bytes(monkeypatch):
    node = Node()
    await node.add([message("a") for _ in range(3)])
    monkeypatch.setattr(live_feed, "PAGE_BYTES", len((await node.since(each=True)).positions[0]))
    assert len((await node.since()).entries) == 3
    assert len((await node.since(each=True)).entries) == 1


@pytest.mark.parametrize(("limit", "per_cost"), [("SCANNED_COST", 1), ("STEP_WORK", 1_500)])
async def test_a_costly_search_gets_shorter_pages(limit, per_cost, monkeypatch):
    search = search_of("text OR other OR more")
    monkeypatch.setattr(live_feed, limit, per_cost * search_cost(search))
    node = Node()
    await node.add([message("text" * 250) for _ in range(3)])
    assert len((await node.since(search=search)).entries) == 2
    assert len((await node.since(search=search_of("text"))).entries) == 3


async def test_a_cancelled_search_by_position_stops():
    node, limits = Node(), ScanLimits(math.inf)
    await node.add([message()])
    limits.cancel()
    request = ReadSince(position="", limit=1, search=search_of("text"))
    with pytest.raises(OverrunError):
        await node.journal.long_read(
            lambda snapshot: live_feed.read(snapshot, request, limits, stored=node.vector, live=[])
        )


async def test_a_reader_that_has_passed_a_gap_has_the_position_of_one_that_had_none():
    node = Node()
    await node.add([message("read")])
    position = await node.now()
    await node.add([message("lost", ms=NOW_MS - 10), message("kept")])
    await node.remove(await node.journal.plan_cutoffs(ids.last_id(NOW_MS - 5)))
    page = await node.since(position)
    assert page.truncated
    assert page.next == await node.now()
