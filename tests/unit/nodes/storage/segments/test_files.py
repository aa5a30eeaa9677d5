"""Segment files without a journal: their deletion, their known damage, and fetching them from the bucket."""

import asyncio
import errno
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.db.segment_folder import Folder
from nodes.storage.segments import bucket_range_reads, file_state_across_threads
from nodes.storage.segments.bucket_range_reads import DAMAGED, FAILED, GAP_BYTES, Downloads, Fetch, NotFetchedError
from nodes.storage.segments.catalog import HISTORY, ending_of
from nodes.storage.segments.file_state_across_threads import MOST_RANGES, ChangedRanges, Segments
from nodes.storage.segments.parquet import sparse_file_buffers
from nodes.storage.value_types import IdRange
from tests.unit.nodes.storage.segments.entries import entry, id_of

DATA = b"0123456789"
FILE = "1" + ending_of(DATA, "", "")
OBJECT = f"{HISTORY}/{FILE}"
WHOLE = (0, len(DATA))


@pytest.fixture
def segments(tmp_path):
    return Segments(Folder(tmp_path / "segments"))


def listed(name):
    return entry(0, 0, 1, name=name)


def nothing_is_listed(_name):
    return False


def bucket_with(data):
    """A bucket with one object, which is missing if `data` is None."""

    def get_ranges(_name, ranges):
        return data and [data[start:end] for start, end in ranges]

    return SimpleNamespace(failure="", get=Mock(return_value=data), get_ranges=Mock(side_effect=get_ranges))


def test_a_sweep_deletes_a_new_file_only_if_it_is_not_listed(segments):
    segments.write(FILE, DATA)
    segments.write("2" + FILE, DATA)
    assert segments.needs_sweep
    assert segments.sweep(lambda name: name == FILE)
    assert [FILE] == list(segments.folder.names())
    assert not segments.needs_sweep


def test_an_unlisted_file_stays_for_the_reads_that_may_need_it_and_not_for_later_ones(segments):
    segments.write(FILE, DATA)
    with segments.pinned():
        assert not segments.sweep(nothing_is_listed)
        assert segments.folder.has(FILE)
        assert segments.needs_sweep
    with segments.pinned():
        assert segments.sweep(nothing_is_listed)
        assert not segments.folder.has(FILE)


def test_a_file_that_is_written_again_stays_for_the_reads_since_then(segments):
    segments.write(FILE, DATA)
    with segments.pinned():
        segments.sweep(nothing_is_listed)
    segments.write(FILE, DATA)
    with segments.pinned():
        segments.sweep(nothing_is_listed)
        assert segments.folder.has(FILE)


def test_a_sweep_forgets_the_damage_and_the_cached_columns_of_a_deleted_file(segments):
    segments.write(FILE, DATA)
    segments.report(FILE, "it has rotted")
    segments.columns.put((FILE, "msg"), "an erased text", 10)
    segments.sweep(nothing_is_listed)
    assert not segments.is_damaged(FILE)
    assert segments.columns.peek((FILE, "msg")) is None


def test_a_missing_or_truncated_file_is_damage_and_a_missing_copy_is_not(segments):
    segments.write("intact", DATA)
    segments.write("short", DATA[:-1])
    segments.look_for(map(listed, ["intact", "short", "absent", OBJECT, "+block"]))
    segments.verify(OBJECT)
    assert {"short": "it has the wrong size", "absent": "it is missing"} == segments.damaged
    assert {} == segments.lost


def test_a_file_is_damaged_until_it_matches_its_hash_again(segments, logged):
    segments.write(FILE, DATA[::-1])
    segments.verify(FILE)
    with pytest.raises(DamagedError, match="checksum is wrong"):
        segments.require_intact(FILE)
    assert 1 == sum(line["event"] == "a segment is damaged" for line in logged)

    segments.write(FILE, DATA)
    segments.verify(FILE)
    assert not segments.is_damaged(FILE)


@pytest.mark.parametrize("shortage", [MemoryError(), OSError(errno.EMFILE, "Too many open files")])
def test_a_shortage_of_memory_or_descriptors_is_no_damage(segments, shortage):
    assert not isinstance(segments.report(FILE, shortage), DamagedError)
    assert not segments.is_damaged(FILE)


def test_a_damaged_copy_is_renamed_and_does_not_count_against_its_object(segments):
    segments.write(OBJECT, DATA[::-1])
    segments.verify(OBJECT)
    assert segments.is_remote(listed(OBJECT))
    assert not segments.is_damaged(OBJECT)


def test_lost_objects_are_listed_by_their_last_failure(segments):
    for name in ("a", "b", "c", "a"):
        segments.report_lost(name, "it is lost")
    segments.clear_damage(["c"])
    assert ["b", "a"] == list(segments.lost)


def test_a_small_object_is_fetched_whole_and_cached_until_it_is_lost(segments):
    segments.remote = bucket_with(DATA)
    assert {(OBJECT, WHOLE): DATA} == segments.fetch(listed(OBJECT), [(2, 4)])
    assert DATA == segments.cached(OBJECT, WHOLE)
    segments.report_lost(OBJECT, "it is lost")
    assert segments.cached(OBJECT, WHOLE) is None


@pytest.mark.parametrize(("data", "reason"), [(None, "missing"), (DATA[:-1], "wrong size"), (DATA[::-1], "checksum")])
def test_a_fetch_notices_a_damaged_object(segments, data, reason):
    segments.remote = bucket_with(data)
    with pytest.raises(DamagedError, match=reason):
        segments.fetch(listed(OBJECT), [WHOLE])
    assert segments.is_damaged(OBJECT)


def test_a_large_object_that_is_damaged_is_downloaded_once(segments, monkeypatch):
    monkeypatch.setattr(file_state_across_threads, "SMALL_BYTES", 1)
    segments.remote = bucket_with(DATA[::-1])
    for _ in range(2):
        with pytest.raises(DamagedError):
            segments.fetch(listed(OBJECT), [WHOLE])
    segments.remote.get.assert_called_once()


def test_a_fetch_fails_at_once_without_a_working_bucket(segments):
    with pytest.raises(StoreError, match="url is not set"):
        segments.fetch(listed(OBJECT), [WHOLE])
    segments.remote = bucket_with(DATA)
    segments.remote.failure = "the bucket is away"
    with pytest.raises(StoreError, match="the bucket is away"):
        segments.fetch(listed(OBJECT), [WHOLE])
    assert not segments.is_damaged(OBJECT)


def test_parts_with_a_small_gap_share_a_request():
    data = bytes(range(251)) * 100
    parts = [(2 * GAP_BYTES + 11, 2 * GAP_BYTES + 20), (GAP_BYTES + 5, GAP_BYTES + 10), (1, 5)]
    bucket = bucket_with(data)
    assert {(start, end): data[start:end] for start, end in parts} == bucket_range_reads.fetch(bucket, OBJECT, parts)
    bucket.get_ranges.assert_called_once_with(OBJECT, [(1, GAP_BYTES + 10), parts[0]])


def start(call):
    """Stands in for a thread."""

    async def run():
        return call()

    return asyncio.ensure_future(run())


def miss_of(call):
    return NotFetchedError(name=OBJECT, columns=None, needed=[Fetch((OBJECT, WHOLE), call)], group=None)


async def test_reads_that_need_the_same_part_share_one_download():
    running, download = {}, Mock(return_value={(OBJECT, WHOLE): DATA})
    first, second = Downloads(start, running), Downloads(start, running)
    await asyncio.gather(first.complete(miss_of(download)), second.complete(miss_of(download)))
    download.assert_called_once()
    assert {(OBJECT, WHOLE): DATA} == first.fetched == second.fetched
    assert {} == running


@pytest.mark.parametrize(("error", "marker"), [(StoreError, FAILED), (DamagedError, DAMAGED)])
async def test_a_failed_download_is_left_to_the_reader_of_its_object(error, marker):
    downloads = Downloads(start, {})
    await downloads.complete(miss_of(Mock(side_effect=error("the reason"))))
    assert {(OBJECT, marker): b"the reason"} == downloads.fetched


async def test_a_read_holds_only_a_limited_amount_of_the_bucket(monkeypatch):
    monkeypatch.setattr(bucket_range_reads, "HELD_BYTES", len(DATA) - 1)
    with pytest.raises(StoreError, match="this read needs over"):
        await Downloads(start, {}).complete(miss_of(partial(dict, {(OBJECT, WHOLE): DATA})))


def test_too_many_changed_ranges_of_a_topic_become_one_that_covers_them_all():
    changed = ChangedRanges()
    for segment in (entry(0, 1, topic="app"), entry(1, 999), *(entry(second, 500) for second in range(MOST_RANGES))):
        changed.note(segment)
    assert {"": {IdRange(id_of(0), id_of(999))}, "app": {IdRange(id_of(0), id_of(1))}} == changed.take()
    assert {} == changed.take()


async def test_a_read_waits_for_its_read_ahead_first_and_fetches_the_missing_bytes_only_if_they_still_lack():
    """It does not wait for the rest of the read-ahead, which may fail or be cancelled, and begins each fetch once."""
    futures = {}

    def start_at_once(call):
        name = call()
        assert name not in futures
        futures[name] = future = asyncio.get_running_loop().create_future()
        if name in ("ahead", "needed"):
            future.set_result({(name, WHOLE): DATA})
        return future

    miss, downloads = miss_of(lambda: "needed"), Downloads(start_at_once, {})
    miss.ahead = [Fetch((name,), partial(str, name)) for name in ("ahead", "slow", "failing", "cancelled")]
    await downloads.complete(miss)
    assert ["ahead", "slow", "failing", "cancelled"] == list(futures)
    assert {OBJECT} == downloads.missed

    futures["slow"].set_result({("slow", WHOLE): DATA})
    futures["failing"].set_exception(StoreError("the reason"))
    futures["cancelled"].cancel()
    await asyncio.sleep(0)
    await downloads.complete(miss)
    assert {"ahead", "slow", "needed"} == {name for name, _ in downloads.fetched}


def test_an_object_is_damaged_if_any_of_its_parts_is_short(segments, monkeypatch):
    monkeypatch.setattr(file_state_across_threads, "SMALL_BYTES", 0)
    segments.remote = bucket_with(DATA[:-1])
    with pytest.raises(DamagedError, match="wrong size"):
        segments.fetch(listed(OBJECT), [(0, 2), (8, 10)])


def test_a_damaged_copy_that_cannot_be_renamed_is_still_reported_as_damage():
    segments = Segments(Mock(path=Path("segments"), rename=Mock(side_effect=PermissionError)))
    assert isinstance(segments.report(OBJECT, "its checksum is wrong"), DamagedError)
    assert not segments.is_damaged(OBJECT)


@pytest.mark.parametrize(
    ("size", "start", "end"),
    [
        (10, 2, 5),
        (sparse_file_buffers.FILE_BYTES, 0, 1),
        (
            3 * sparse_file_buffers.FILE_BYTES,
            2 * sparse_file_buffers.FILE_BYTES,
            2 * sparse_file_buffers.FILE_BYTES + 1,
        ),
    ],
    ids=["small", "the largest in a reused mapping", "larger"],
)
def test_images_of_a_file_have_its_size_and_do_not_share_memory_while_they_are_borrowed(size, start, end):
    with (
        sparse_file_buffers.borrowed(size, start, end) as first,
        sparse_file_buffers.borrowed(size, start, end) as second,
    ):
        first[start], second[start] = 1, 2
        assert size == len(first)
        assert 1 == first[start]
