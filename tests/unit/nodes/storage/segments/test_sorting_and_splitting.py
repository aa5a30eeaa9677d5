"""Tests of nodes.storage.segments.arrow.sorting_and_splitting: which records share a segment."""

import pyarrow as pa
import pytest

from nodes.storage.segments.arrow import sorting_and_splitting
from nodes.storage.segments.parquet.columns import SIZE
from nodes.storage.value_types import SegmentLimits
from tests.unit.nodes.storage.segments.entries import id_of

DAY_S = 86_400


def batch_at(seconds):
    return pa.record_batch({"id": list(map(id_of, seconds)), "arrival": list(seconds)})


@pytest.mark.parametrize(
    ("seconds", "cuts"),
    [
        pytest.param([0], [0, 1], id="one record"),
        pytest.param([0, DAY_S], [0, 2], id="two records"),
        pytest.param(range(0, 200_000, 1_000), [0, 200], id="evenly spread"),
        pytest.param([-10, 0, 0, 0, 0, 9], [0, 6], id="buffered for seconds"),
        pytest.param([-11, 0, 0, 0, 0, 11], [0, 1, 5, 6], id="stragglers on both sides"),
        pytest.param([-DAY_S, -100, -100, -100, *[0] * 8], [0, 1, 4, 12], id="a straggler among stragglers"),
        pytest.param([*[0] * 16, *[100] * 4, 1_000, 1_000, DAY_S], [0, 16, 20, 23], id="only two rounds"),
        pytest.param([*[0] * 20, *range(100, 4_100, 100)], [0, 60], id="a small burst"),
        pytest.param([*[0] * 51, *range(100, 15_000, 100)], [0, 51, 200], id="a burst of a quarter"),
    ],
)
def test_records_that_lie_far_from_most_others_get_parts_of_their_own(seconds, cuts):
    assert cuts == sorting_and_splitting.straggler_cuts(batch_at(seconds))


@pytest.mark.parametrize(
    ("limits", "lengths"),
    [
        (SegmentLimits(), [10]),
        (SegmentLimits(segment_rows=9), [5, 5]),
        (SegmentLimits(segment_bytes=45), [4, 4, 2]),
    ],
    ids=["fitting", "too many rows", "too many bytes"],
)
def test_rows_are_divided_into_parts_of_about_equal_size(limits, lengths):
    parts = sorting_and_splitting.in_parts([pa.record_batch({SIZE: [10] * 10})], 10, 100, limits)
    assert lengths == [sum(map(len, part)) for part in parts]


def test_a_merge_interleaves_all_batches_and_opens_a_source_only_when_it_is_reached():
    opened = []

    def source(*batches):
        def read():
            opened.append(batches[0][0])
            yield from map(batch_at, batches)

        return sorting_and_splitting.OrderedSource(id_of(batches[0][0]), read())

    merged = sorting_and_splitting.ascending(
        [source([8, 9]), source([0, 2], [3, 7]), source([1, 5], [6]), source([2, 4])]
    )
    first = next(merged)
    assert [0, 1, 2] == opened
    assert list(range(10)) == pa.concat_batches([first, *merged])["arrival"].to_pylist()
