"""Objects of history are merged into large ones, of which reads fetch only small ranges."""

import asyncio
import random

import pytest

from common import ids
from common.protocol.log_message import Message
from common.protocol.search import Search
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import encoded_search
from common.query.protocol.summary_requests import Count
from common.query.syntax.parser import parse
from nodes.query.query_engine import Scanner
from nodes.storage.archive.bucket import Bucket
from nodes.storage.recovery.restore_from_bucket import restore_journal
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import Downloads
from nodes.storage.segments.catalog import Tier
from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import ORIGIN, check_journal, execute, range_of, search_page
from tests.support.storage.compacted_runs import SIZES, UNEVEN, assert_whole, with_fields
from tests.support.storage.damage import as_in_0_3_0
from tests.unit.nodes.storage.archive.nodes import archived_ids, objects
from tests.unit.nodes.storage.segments.journals import LARGE, erase, everything, files, messages

ALL = messages(120)


async def lengths(node):
    """The rows of each object, in the order of time."""
    listed = await node.journal.engine.in_background(lambda log: list(catalog.in_tier(log.sql, Tier.OBJECT)))
    return [segment.length for segment in sorted(listed, key=lambda segment: segment.first_id)]


@pytest.mark.slow
async def test_history_in_the_bucket_is_merged_and_stays_large(node, tmp_path):
    """A node that was away switches from its own files to the large object."""
    first, second = node("first", leads=True, sizes=LARGE), node("second", sizes=LARGE)
    for one in (first, second):
        await one.journal.commit([range_of(ALL)], None)
        await one.journal.engine.sealer.seal_all()
    while await first.archiver.step():
        pass
    assert [80, 20, 20] == await lengths(first)
    await second.archiver.flush()
    assert [80, 20, 20] == await lengths(second)
    assert ALL == await everything(second.journal)
    assert not [file for file in files(second.path) if file.is_file()]

    await erase(first.journal, [ALL[50]])
    await first.settle()
    await second.catch_up(first)
    await second.archiver.flush()
    assert [one.id for one in ALL[:50] + ALL[51:]] == archived_ids(tmp_path)
    for one in (first, second):
        assert [79, 40] == await lengths(one)
        assert ALL[:50] + ALL[51:] == await everything(one.journal)
        await check_journal(one.journal)


@pytest.mark.slow
async def test_short_reads_fetch_little_of_a_large_object(memory_node, tmp_path):
    """Also with empty caches. A search that goes on fetches the other parts."""
    draw = random.Random(0).randbytes
    entries = [one._replace(msg=f"{one.msg} {draw(8_000).hex()}") for one in ALL[:80]]
    first = memory_node("first", leads=True, sizes=LARGE)
    await first.journal.commit([range_of(entries)], None)
    await first.settle()
    (file,) = objects(tmp_path)

    def search(text):
        first.journal.scan_s = 600
        return search_page(first.journal, "", 1, newest_first=True, search=encoded_search(parse(f'"{text}"')))

    for read, expected in (
        (lambda: first.journal.get([entries[45].id]), entries[45].msg),
        (lambda: first.journal.read(entries[41].id, 2), entries[43].msg),
        (lambda: first.journal.load(ORIGIN, 50, 55), entries[54].msg),
        (lambda: search("<79>"), entries[79].msg),
    ):
        first.open()
        assert expected in repr(await read())
        assert 0 < first.bucket.received_bytes < file.stat().st_size / 2
    assert [entries[0]] == bare((await search("<0>")).entries)


@pytest.mark.slow
async def test_a_scan_fetches_the_runs_of_a_set_together_and_only_those_that_it_needs(node, monkeypatch):
    monkeypatch.setattr("nodes.storage.segments.index.id_bloom_filter.MOST_KEYS", 100)  # keeps the index small
    draw, complete, rounds = random.Random(0).randbytes, Downloads.complete, []
    entries = with_fields(48, lambda number: {"service": f"s{number % 4}"})
    entries = [one._replace(msg=f"{one.msg} {draw(3_000).hex()}") for one in entries]
    first = node("first", leads=True, sizes=SegmentLimits(segment_rows=4, large_parts=12, indexed_rows=0))
    await first.journal.commit([range_of(entries)], None)
    await first.settle()

    async def with_all_ahead(downloads, miss):
        rounds.append(miss.name)
        await complete(downloads, miss)
        for fetched in await asyncio.gather(*downloads._begun.values()):
            downloads.fetched.update(fetched)

    async def received_for(query):
        first.open()
        first.journal.scan_s = 600
        await Scanner(first.journal).scan(Count(step_ms=ALL_MS, search=encoded_search(parse(query))))
        return first.bucket.received_bytes

    monkeypatch.setattr(Downloads, "complete", with_all_ahead)
    for limit in ("file_state_across_threads.SMALL_BYTES", "file_reader.TAIL_BYTES"):
        monkeypatch.setattr(f"nodes.storage.segments.{limit}", 0)
    whole = await received_for('msg~"0.1.2"')
    assert len(rounds) <= 3  # the indexes, the first part of each run, and the other parts
    assert await received_for('@service=s1 msg~"0.1.2"') < 0.7 * whole


@pytest.mark.slow
async def test_objects_gain_indexes_that_spare_the_bucket(node, tmp_path):
    """Then a search and a count fetch the end of each object once, and rows only where the word is."""
    draw, sizes = random.Random(0), SegmentLimits(segment_rows=4_000, large_parts=1)
    entries = [
        Message(ids.new_id(), f"hay {' '.join(str(draw.getrandbits(22)) for _ in range(25))}") for _ in range(12_000)
    ]
    entries[5_000] = entries[5_000]._replace(msg="ERROR needle")
    first = node("first", leads=True, sizes=sizes)
    first.journal.engine.sizes = sizes._replace(indexed_rows=10**6)
    await first.journal.commit([range_of(entries)], None)
    await first.settle()
    earlier = objects(tmp_path)
    execute(first.path, "DELETE FROM segment_states")
    first.open()
    await first.settle()
    assert 3 == len(objects(tmp_path))
    assert set() == {*earlier} & {*objects(tmp_path)}

    first.open()
    first.journal.scan_s, first.bucket.requests_left = 600, 3
    assert [] == (await search_page(first.journal, "", 10, search=Search("nothing"))).entries
    counted = await Scanner(first.journal).scan(Count(step_ms=ALL_MS, by_level=True))
    assert [(12_000, (("error", 1),))] == [(step.messages, step.values) for step in counted.summaries]
    first.bucket.requests_left = 1
    assert [entries[5_000]] == bare((await search_page(first.journal, "", 10, search=Search("needle"))).entries)


@pytest.mark.slow
@pytest.mark.parametrize("noted", [0, 1])
async def test_an_upgrade_does_not_rewrite_objects_that_have_an_earlier_index(node, tmp_path, noted):
    first = node("first", leads=True, sizes=SegmentLimits(segment_rows=200, large_parts=1))
    with as_in_0_3_0():
        await first.journal.commit([range_of([Message(ids.new_id(), "hay") for _ in range(400)])], None)
        await first.settle()
    assert (earlier := objects(tmp_path))
    execute(first.path, f"UPDATE segment_states SET has_index = {noted}")  # noqa: S608
    first.open()
    await first.settle()
    assert earlier == objects(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("large_parts", [1, 16])
async def test_objects_with_an_outdated_index_are_scanned_for_exact_answers(node, tmp_path, large_parts):
    entries = [Message(ids.new_id(), "hay") for _ in range(600)]
    entries[450] = entries[450]._replace(msg="ERROR nee\x1b[1mdle")
    first = node("first", leads=True, sizes=SegmentLimits(segment_rows=200, large_parts=large_parts))
    with as_in_0_3_0():
        await first.journal.commit([range_of(entries)], None)
        await first.settle()
    assert objects(tmp_path)
    first.open()
    first.journal.scan_s = 600

    assert [entries[450]] == bare(
        (await search_page(first.journal, "", 10, search=encoded_search(parse("needle")))).entries
    )
    counted = await Scanner(first.journal).scan(Count(step_ms=ALL_MS, by_level=True))
    assert [(600, (("error", 1),))] == [(step.messages, step.values) for step in counted.summaries]


@pytest.mark.slow
async def test_a_large_object_of_0_4_0_is_divided_in_the_background(node):
    """Another node adopts its runs."""
    earlier = node("first", leads=True, sizes=SIZES._replace(segment_rows=len(UNEVEN)))
    await earlier.journal.commit([range_of(UNEVEN)], None)
    await earlier.settle()
    earlier.close()
    second = node("second", sizes=SIZES)
    await second.journal.commit([range_of(UNEVEN)], None)
    await second.archiver.flush()
    assert [128] == await lengths(second)

    first = node("first", leads=True, sizes=SIZES)
    while await first.archiver.step():
        pass
    await second.archiver.flush()

    for one in (first, second):
        assert [4, 4, 12, 108] == sorted(await lengths(one))
        await assert_whole(one.journal, UNEVEN)


@pytest.mark.slow
async def test_a_restore_reads_no_run(node, tmp_path):
    """It compares objects that overlap. For sets, that would fetch the ids of the whole archive."""
    first = node("first", leads=True, sizes=SIZES)
    await first.journal.commit([range_of(UNEVEN)], None)
    await first.settle()
    assert 4 == len(objects(tmp_path))
    for file in objects(tmp_path):
        file.write_bytes(b"unreadable")

    await restore_journal(Bucket(first.url), "test", tmp_path / "restored" / "journal.sqlite")

    assert [4, 4, 12, 108] == sorted(await lengths(node("restored")))
