"""Scans and readers by position take their messages in pieces of bounded work."""

import asyncio
import math

import pyarrow as pa
import pytest

from common.errors import StoreError
from nodes.storage.log import dividing_scans
from nodes.storage.read import new_messages_as_batches
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.search_index_exports import PartTests
from nodes.storage.value_types import ABOVE_ALL, MERGED_ORIGINS, SegmentLimits
from tests.unit.nodes.storage.segments.journals import messages
from tests.unit.nodes.storage.tiers import chunks_of, holding, in_topic, sent

ALL = messages(24)
IDS = [message.id for message in ALL]
SIZES = SegmentLimits(block_rows=2, group_rows=2, indexed_rows=1)


def snapshot_of(journal):
    return Snapshot(journal.tables.view())


@pytest.fixture(scope="module")
def three_files():
    """A journal with three files, one after the other, each of which has four row groups of two messages."""
    ranges = (sent(11, *ALL[start : start + 8], after=start) for start in (0, 8, 16))
    return asyncio.run(holding("files", *ranges, sizes=SIZES))


@pytest.fixture(scope="module")
def rows():
    return asyncio.run(holding("rows", sent(11, *ALL)))


def sizes_of(journal, after="", before=ABOVE_ALL, **options):
    """The number of messages in each portion of a scan that has some."""
    scan = snapshot_of(journal).portions(after, before, **options)
    return [size for portion in scan if (size := sum(map(len, portion.batches)))]


def first_batch(journal, after="", before=ABOVE_ALL):
    return next(iter(next(snapshot_of(journal).portions(after, before, likely_end=IDS[-1])).batches))


@pytest.mark.parametrize("newest_first", [False, True])
def test_portions_of_rows_grow_up_to_a_limit(rows, monkeypatch, newest_first):
    monkeypatch.setattr(dividing_scans, "FIRST_ROWS", 1)
    monkeypatch.setattr(dividing_scans, "MOST_ROWS", 8)
    assert [1, 4, 8, 8, 3] == sizes_of(rows, newest_first=newest_first)


def test_a_costly_search_takes_fewer_bytes_of_rows_but_at_least_one_row(rows, monkeypatch):
    monkeypatch.setattr(dividing_scans, "ROW_BYTES", 4 * len(ALL[0].msg + ALL[0].fields))
    assert [4] == sizes_of(rows, before=IDS[4])
    assert [1] * 4 == sizes_of(rows, before=IDS[4], cost=100 * dividing_scans.MOST_GROUPS)


@pytest.mark.parametrize(
    ("options", "sizes"),
    [
        pytest.param({}, [2, 6, 16], id="growing"),
        pytest.param({"newest_first": True}, [2, 6, 16], id="descending"),
        pytest.param({"cost": 16}, [2] * 12, id="costly"),
        pytest.param({"cost": 16, "usual_cost": 1}, [2, 6, 16], id="rarely costly"),
        pytest.param({"likely_end": IDS[10]}, [12, 12], id="with a likely end"),
    ],
)
def test_portions_in_files_begin_with_one_row_group_and_prefer_to_end_with_a_file(three_files, options, sizes):
    assert sizes == sizes_of(three_files, **options)


def test_a_portion_has_many_parts_whose_index_is_enough_unless_the_range_cuts_them(three_files):
    summarised = PartTests(is_summarised=lambda _: True)
    assert [24] == sizes_of(three_files, shortcuts=summarised)
    assert [1, 6, 16] == sizes_of(three_files, IDS[0], shortcuts=summarised)
    assert [2, 6] == sizes_of(three_files, shortcuts=PartTests(may_match=lambda part: part.entry.first_id == IDS[8]))


def test_a_scan_tells_the_read_ahead_its_range_and_the_parts_whose_rows_it_needs(three_files):
    log = three_files.tables.view()
    shortcuts = PartTests(may_match=lambda part: part.entry.first_id != IDS[16], is_summarised=lambda _: True)
    next(Snapshot(log).portions(IDS[0], ABOVE_ALL, newest_first=True, reads_texts=False, shortcuts=shortcuts))

    assert IDS[0] == log.course.after
    assert log.course.newest_first
    assert log.course.is_scan
    assert not log.course.reads_texts
    readers = map(log.reader, log.overlapping("", ABOVE_ALL))
    assert [True, False, False] == [log.course.needs_rows(reader, *reader.indexes) for reader in readers]


@pytest.mark.slow
async def test_a_portion_that_cuts_an_overlapping_file_is_longer_and_a_full_scan_cuts_none():
    journal = await holding("files", sent(11, *ALL[:16:2]), sent(12, *ALL[1:16:2]), sizes=SIZES)
    assert 4 == sizes_of(journal)[0]
    assert [16] == sizes_of(journal, reads_all=True)


def test_extents_are_listed_in_the_order_of_the_scan(three_files):
    extents = snapshot_of(three_files).extents(IDS[7], ABOVE_ALL, newest_first=True)
    assert [IDS[16], IDS[8]] == [extent.first_id for extent in extents]


@pytest.mark.parametrize("wanted", [[1], [0, 5], [0, 2, 3, 5]])
def test_a_batch_within_a_file_has_the_values_of_just_the_wanted_messages(three_files, wanted):
    """It begins and ends within a row group."""
    mask = pa.array([row in wanted for row in range(6)])
    texts = [ALL[1 + row].msg for row in wanted]
    batch = first_batch(three_files, IDS[0], IDS[7])

    assert texts == batch.field_where("a", mask).to_pylist()
    assert texts == batch.texts_where(mask).to_pylist()
    assert [message.msg for message in ALL[1:7]] == batch.texts().to_pylist()
    assert texts == batch.texts_where(mask).to_pylist()
    assert texts == [message.msg for message in batch.messages(wanted)]


@pytest.mark.parametrize("damaged", ["x'41ff41'", "x'41c3'"], ids=["the separator", "half a character"])
async def test_a_scan_reports_a_text_that_is_not_utf_8(damaged):
    journal = await holding("rows", sent(11, *ALL[:2]))
    journal.tables.query(f"UPDATE messages SET msg = CAST({damaged} AS TEXT) WHERE arrival = 1")  # noqa: S608
    with pytest.raises(StoreError, match="not UTF-8"):
        first_batch(journal).texts()


# Reads by position


def test_a_chunk_of_files_ends_near_its_size_and_begins_after_the_position(three_files, monkeypatch):
    monkeypatch.setattr(new_messages_as_batches, "FILE_FACTOR", 2)
    assert [IDS[3:10], IDS[10:17], IDS[17:]] == chunks_of(snapshot_of(three_files), 3, got={11: 3})


def test_a_chunk_of_large_messages_has_fewer_of_them(three_files, monkeypatch):
    monkeypatch.setattr(new_messages_as_batches, "CHUNK_BYTES", 1)
    for is_exact in (False, True):
        assert [IDS[22:23], IDS[23:]] == chunks_of(snapshot_of(three_files), 100, got={11: 22}, is_exact=is_exact)


async def test_a_page_merges_the_origins_that_arrived_first_and_finishes_those_that_are_begun():
    origins = list(range(20, 22 + MERGED_ORIGINS))
    first, *others = origins
    ranges = [sent(origin, message, after=1) for origin, message in zip(others[::-1], ALL, strict=False)]
    snapshot = snapshot_of(await holding("rows", *ranges, sent(first, *in_topic("app", ALL[-1]), after=1))).within([""])
    stored = dict.fromkeys(origins, 2)

    assert (origins[:MERGED_ORIGINS], math.inf) == snapshot.next_origins(origins[:MERGED_ORIGINS], {}, stored)
    got = {}
    assert (others[:0:-1], MERGED_ORIGINS + 1) == snapshot.next_origins(origins, got, stored)
    assert {first: 2} == got, "it has no message in this topic"
    got = dict.fromkeys(origins, 1)
    assert (others[:MERGED_ORIGINS], math.inf) == snapshot.next_origins(origins, got, stored)
    assert 2 == got[first]


async def test_a_record_is_a_repeat_only_if_the_reader_has_another_record_of_its_message():
    snapshot = snapshot_of(await holding("rows", sent(11, *ALL[:2]), sent(12, ALL[1])))
    other, holder, alias = snapshot.records([11, 12], {}, snapshot.vector)

    assert not snapshot.is_repeat(other, {12: 1})
    assert not snapshot.is_repeat(holder, {11: 1})
    assert snapshot.is_repeat(holder, {11: 1, 12: 1})
    assert not snapshot.is_repeat(alias, {11: 1})
    assert snapshot.is_repeat(alias, {11: 2})
