"""A read of archived history fetches ahead what it will probably need, and no more."""

import contextlib
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from nodes.storage.log import bucket_read_ahead
from nodes.storage.log.reader import Course, Log, together
from nodes.storage.segments import bucket_range_reads, catalog
from nodes.storage.segments.bucket_range_reads import NotFetchedError
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.value_types import ABOVE_ALL
from tests.support.nodes.memory import MemoryTables
from tests.unit.nodes.storage.segments.entries import as_object, entry, id_of
from tests.unit.nodes.storage.tiers import journal_on

PAGE = Course("", ABOVE_ALL, newest_first=False)
SCAN = PAGE._replace(is_scan=True)
PARTS = [range(2), range(2, 4), range(4, 6)]  # The row group n has the seconds from 10 n to 10 n + 9.


OBJECTS = [as_object(entry(second, second)) for second in range(20)]
RUNS = [as_object(entry(100 + number, 160, run_set="abc")) for number in range(3)]
LOCAL = entry(0, 1)
SEGMENTS = {segment.name: segment for segment in (*OBJECTS, *RUNS, LOCAL)}


@pytest.fixture(scope="module")
def tables():
    tables = journal_on(MemoryTables(), seals=False).tables
    catalog.add(tables.connection, [catalog.Entry(segment, [], []) for segment in SEGMENTS.values()])
    return tables


def reader_of(*, has_parts=False, indexes=()):
    """Stands in for the reader of a file with six row groups."""
    footer = SimpleNamespace(
        parts=PARTS if has_parts else [],
        first_ids=[id_of(10 * group) for group in range(6)],
        last_ids=[id_of(10 * group + 9) for group in range(6)],
    )
    return Mock(footer=footer, parts=PARTS if has_parts else [range(6)], indexes=indexes)


@pytest.fixture
def plan(tables, monkeypatch):
    """Returns each segment that a plan fetches, with the columns and row groups that it requires there."""

    def fetch_for(reader, _segments, segment, read):
        reader.require.reset_mock()
        read(reader)
        return segment, *(call.args for call in reader.require.call_args_list)

    def plan(course, segment, *, columns=("id",), group=None, missed=(), **options):
        reader = reader_of(**options)
        monkeypatch.setattr(bucket_read_ahead, "fetch_for", partial(fetch_for, reader))
        log = Log(tables.connection, Segments(tables.folder))
        log.course, log.file_reader = course, lambda _segment: reader
        miss = NotFetchedError(segment.name, columns, [], group)
        fetches = bucket_read_ahead.plan(log, miss, [other.name for other in (segment, *missed)])
        assert len(fetches) == len({fetch.key for fetch in fetches})
        return [fetch.call() for fetch in fetches]

    return plan


def segments_in(planned):
    return [segment for segment, *_ in planned]


def test_a_look_up_and_a_segment_that_is_gone_get_no_plan(plan):
    assert [] == plan(None, OBJECTS[0])
    assert [] == plan(SCAN, as_object(entry(50, 51)))


@pytest.mark.parametrize(("misses", "count"), [(0, 1), (1, 4), (2, 16), (3, 16)])
def test_a_page_looks_further_ahead_with_each_segment_that_it_has_missed(plan, misses, count):
    assert OBJECTS[3 : 3 + count] == segments_in(plan(PAGE, OBJECTS[3], missed=OBJECTS[:misses]))


def test_a_plan_follows_the_direction_and_the_range_of_its_read_and_skips_local_files(plan):
    assert OBJECTS[:3] == segments_in(plan(SCAN._replace(before=id_of(3)), OBJECTS[0]))
    assert OBJECTS[5:2:-1] == segments_in(plan(SCAN._replace(after=id_of(2), newest_first=True), OBJECTS[5]))


@pytest.mark.parametrize(("newest_first", "group"), [(False, 1), (True, 3)])
def test_a_page_fetches_only_the_first_row_group_in_its_range(plan, newest_first, group):
    assert [(OBJECTS[12], (None, [group]))] == plan(Course(id_of(9), id_of(40), newest_first), OBJECTS[12])


@pytest.mark.parametrize(
    ("reads_texts", "columns", "required"),
    [(True, ["id"], [(None, None)]), (False, ["id"], [(("id",), None)]), (True, [], [])],
    ids=["all columns", "the missed columns", "only the index"],
)
def test_a_scan_fetches_of_the_next_objects_what_it_has_missed_in_one(plan, reads_texts, columns, required):
    planned = plan(SCAN._replace(reads_texts=reads_texts), OBJECTS[1], columns=columns, group=0)
    assert [(segment, *required) for segment in OBJECTS[1:17]] == planned


def test_only_scans_of_whole_objects_are_limited_by_their_size(plan, monkeypatch):
    monkeypatch.setattr(bucket_read_ahead, "MOST_BYTES", 3 * OBJECTS[0].size_bytes)
    assert 3 == len(plan(SCAN, OBJECTS[0]))
    assert 3 < len(plan(SCAN, OBJECTS[0], columns=()))
    assert 4 == len(plan(PAGE, OBJECTS[1], missed=OBJECTS[:1]))


@pytest.mark.parametrize(
    ("course", "group", "parts"),
    [
        pytest.param(SCAN, 1, PARTS[:1], id="in the first part"),
        pytest.param(SCAN, 2, PARTS[1:], id="beyond the first part"),
        pytest.param(SCAN._replace(newest_first=True), 3, PARTS[1::-1], id="descending"),
        pytest.param(SCAN._replace(before=id_of(40)), 2, PARTS[1:2], id="up to a part"),
        pytest.param(SCAN._replace(after=id_of(19)), 2, PARTS[1:2], id="from a part on"),
        pytest.param(SCAN._replace(before=id_of(20)), 2, [], id="outside the range"),
    ],
)
def test_a_scan_fetches_the_rest_of_a_large_object_only_once_it_has_passed_its_first_part(plan, course, group, parts):
    assert [(OBJECTS[0], (None, part)) for part in parts] == plan(course, OBJECTS[0], group=group, has_parts=True)


def test_a_scan_fetches_no_part_for_which_the_index_is_enough(plan):
    course = SCAN._replace(before=id_of(1), needs_rows=lambda _reader, index: index == "needed")
    assert [(OBJECTS[0], (None, PARTS[1]))] == plan(course, OBJECTS[0], has_parts=True, indexes=["", "needed", ""])
    assert [(OBJECTS[0],)] == plan(course, OBJECTS[0], has_parts=True, indexes=["", "", ""])


def test_the_runs_of_a_set_are_fetched_side_by_side(plan):
    first, second, third = RUNS
    assert RUNS == segments_in(plan(PAGE, first, group=2, has_parts=True))
    assert [(run, (None, PARTS[0])) for run in (second, first, third)] == plan(SCAN, second, group=0, has_parts=True)
    later = [(run, (None, part)) for run in (second, first, third) for part in PARTS[1:]]
    assert later == plan(SCAN, second, group=2, has_parts=True)


def test_a_run_with_a_local_copy_is_not_fetched(tables):
    log = Log(tables.connection, Segments(Mock(has=RUNS[1].name.__eq__)))
    assert RUNS[2:] == log.other_remote_runs(RUNS[0])


def test_the_misses_of_several_segments_become_one_round_trip():
    def work(segment):
        if segment.is_archived:
            raise NotFetchedError(segment.name, (), [segment])

    with pytest.raises(NotFetchedError) as raised:
        together(work, [OBJECTS[0], LOCAL, *OBJECTS[1:3]])
    assert OBJECTS[0].name == raised.value.name
    assert OBJECTS[:3] == raised.value.needed


@pytest.mark.parametrize(
    ("fetched_bytes", "has_progress", "ends_early"), [(4, True, True), (3, True, False), (4, False, False)]
)
def test_a_page_ends_early_only_with_progress_and_after_enough_bytes(
    monkeypatch, fetched_bytes, has_progress, ends_early
):
    monkeypatch.setattr("nodes.storage.log.reader.ENOUGH_BYTES", 4)
    log = Log(
        None,
        None,
        {("a", bucket_range_reads.CHECKSUMS): b"x", ("b", bucket_range_reads.CHECKSUMS): bytes(fetched_bytes - 1)},
    )
    with (
        contextlib.nullcontext() if ends_early else pytest.raises(NotFetchedError),
        log.ending_early(lambda: has_progress),
    ):
        raise NotFetchedError("c", (), [])
