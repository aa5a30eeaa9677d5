"""The cuts that a node suggests follow the amount of data, not the clock."""

import bisect
import itertools
from types import SimpleNamespace

import pytest

from common import ids
from common.protocol.requests_and_replies import CUT_ROUNDS, Read
from nodes.query.scan import parallel_split_points

LENGTH = 10_000  # messages of a segment


def id_of(time_ms):
    """An id with some time after 2001."""
    return ids.first_id(10**12 + time_ms)


def log_of(bounds_ms, *, is_remote=False):
    """A catalog with a segment for each pair of times; `read` counts the entries that were read."""
    segments = [SimpleNamespace(first_id=id_of(a), last_id=id_of(b), messages=LENGTH) for a, b in bounds_ms]

    def extents(after, before, *, newest_first):
        for segment in segments[:: -1 if newest_first else 1]:
            if segment.last_id > after and segment.first_id < before:
                log.read += 1
                yield segment

    log = SimpleNamespace(extents=extents, read=0, is_remote=lambda _: is_remote)
    return log


def suggested(log, cursor_ms, ratio, after="", **options):
    """The cuts for three nodes."""
    return parallel_split_points.suggest(
        log, Read(after=after, limit=1, scanners=3, **options), id_of(cursor_ms), ratio
    )


@pytest.mark.parametrize("newest_first", [False, True])
def test_parts_have_equal_numbers_of_whole_segments(newest_first):
    """Although each segment takes twice the time of the one before it."""
    bounds = [(2**number, 2 ** (number + 1) - 1) for number in range(1, 34)]
    found = suggested(log_of(bounds), bounds[-3][0] if newest_first else bounds[2][1], 2, newest_first=newest_first)
    ends = [id_of(last) for _, last in bounds]

    assert ([25, 20, 15, 10, 5] if newest_first else [8, 13, 18, 23, 28]) == [bisect.bisect(ends, c) for c in found]


def test_segments_that_overlap_are_cut_inside():
    """As after a backfill host by host."""
    found = suggested(log_of([(0, 1_000)] * 50), 100, 4)

    assert pytest.approx([400, 700], abs=1) == [ids.time_ms(cut) - 10**12 for cut in found]


def test_a_long_catalog_is_read_only_near_the_cursor():
    """The last part then has the rest, and is cut later."""
    log = log_of((start, end - 1) for start, end in itertools.pairwise(range(0, 20_000, 10)))

    assert 3 * CUT_ROUNDS == len(suggested(log, 999, 3))
    assert log.read <= 2 * parallel_split_points.MOST_SEGMENTS


def test_a_small_rest_is_not_cut():
    """A part of the archive must be much larger than a local one, because a node fetches many objects at once."""
    bounds = [(start, start + 9) for start in range(0, 1_000, 10)]

    assert suggested(log_of(bounds), 99, 2)
    assert () == suggested(log_of(bounds), 899, 2) == suggested(log_of(bounds, is_remote=True), 99, 2)


def test_cuts_stay_within_the_range_and_follow_the_speed_since_its_start():
    found = suggested(log_of([(0, 1_000)] * 50), 200, 0.51, after=id_of(100), before=id_of(500))
    assert pytest.approx([250, 300, 350, 400, 450], abs=1) == [ids.time_ms(cut) - 10**12 for cut in found]


def test_cuts_of_a_descending_scan_follow_its_speed_since_its_upper_bound():
    segments = [(start, start + 9) for start in range(0, 1_000, 10)]
    found = suggested(log_of(segments), 400, 0.51, after=id_of(100), before=id_of(500), newest_first=True)
    assert pytest.approx([350, 300, 250, 200, 150], abs=2) == [ids.time_ms(cut) - 10**12 for cut in found]


def test_a_long_catalog_is_cut_downwards_for_the_newest_first(monkeypatch):
    monkeypatch.setattr(parallel_split_points, "MOST_SEGMENTS", 14)
    segments = [(start, start + 9) for start in range(0, 1_000, 10)]
    found = suggested(log_of(segments), 990, 1, newest_first=True)
    assert pytest.approx([*range(980, 860, -10)], abs=2) == [ids.time_ms(cut) - 10**12 for cut in found]


def test_one_archived_segment_among_the_next_makes_the_splits_long():
    log = log_of((start, start + 9) for start in range(0, 1_000, 10))
    log.is_remote = lambda segment: segment.first_id == id_of(110)
    assert not suggested(log, 99, 2)
    assert suggested(log, 59, 2)


def test_a_slow_scan_is_not_cut_into_less_than_row_groups():
    found = suggested(log_of([(0, 1_000)] * 3), 1, 0.001)
    assert len(found) == 3 * LENGTH // parallel_split_points.FEWEST_MESSAGES - 1
