"""The states of aggregates can be merged, and know when their result is not exact."""

import math

import pyarrow as pa
import pytest

from common.query import functions
from common.query.functions.base import Finishing, Groups
from common.query.functions.percentile import Percentile, Points, SlidingPoints
from common.query.functions.quantile import Quantile
from common.query.functions.rate import Rate
from common.query.functions.sum import ExactSum, Sum
from common.query.grouping import percentile_sketch, time_buckets
from common.query.pipelines.column_types import Timeframe


def state_of(kind, *numbers):
    state = kind()
    for number in numbers:
        state.add(number)
    return state


@pytest.mark.parametrize(
    ("name", "result"),
    [("first", 4), ("last", 6), ("min", 2), ("max", 8), ("count", 4), ("sum", 20), ("mean", 5), ("variance", 5)],
)
def test_merged_states_give_the_result_of_all_their_numbers_also_if_some_are_empty(name, result):
    function = functions.aggregates()[name]()
    merged = function.accumulator()
    for numbers in [], [4.0, 2.0], [], [8.0, 6.0], []:
        merged.merge(state_of(function.accumulator, *numbers))
    assert merged.count == 4
    assert function.result_of(merged) == result


@pytest.mark.parametrize("name", ["min", "max"])
def test_not_a_number_loses_against_any_number(name):
    function = functions.aggregates()[name]()
    assert function.result_of(state_of(function.accumulator, math.nan, 3.0, math.nan)) == 3


def test_a_sum_is_approximate_if_a_merged_part_has_long_numbers_although_they_cancel():
    total = state_of(ExactSum, 1.0)
    total.merge(state_of(ExactSum, 1 / 3, -1 / 3))
    assert total.number == 1
    assert Sum().is_approximate(total)


def test_a_sum_takes_in_every_part_of_the_state_of_a_table():
    total = ExactSum()
    total.add_state({"whole": 2.0, "fraction": 5 * 10**17, "thousandths": 250.0, "rest": None})
    assert total.number == 2.75
    assert not Sum().is_approximate(total)
    total.add_state({"rest": 0.125, "long_numbers": 1.0})
    assert total.number == 2.875
    assert total.long_numbers == 1
    assert not total.is_too_large


@pytest.mark.parametrize("part", ["magnitude", "thousandths"])
def test_a_sum_is_too_large_from_where_floats_skip_integers(part):
    total = ExactSum()
    total.add_state({part: 2.0**53})
    assert total.is_too_large
    zeros = dict.fromkeys(Sum.merges, pa.array([0.0]))
    assert not Sum.is_too_large(zeros)
    assert Sum.is_too_large(zeros | {part: pa.array([2.0**53])})


def test_a_sum_with_infinity_is_infinite():
    assert state_of(ExactSum, 1.0, math.inf).number == math.inf


def sum_state(**parts):
    return {part: pa.array(parts.get(part, [None]), pa.float64()) for part in Sum.merges}


@pytest.mark.parametrize(
    ("parts", "total", "is_approximate"),
    [
        ({"whole": [2.0], "thousandths": [100.0]}, 2.1, False),
        ({"whole": [2.0], "long_numbers": [1.0]}, 2, True),
        ({"whole": [4e12], "thousandths": [1.0]}, 4_000_000_000_000.001, True),
        ({"whole": [2.0**53 - 1]}, 2**53 - 1, False),
        ({"whole": [1_234_567_890_123_457.0]}, 1_234_567_890_123_457, False),
        ({}, None, False),
    ],
)
def test_the_sum_of_a_table_is_marked_if_its_numbers_or_its_result_have_too_many_digits(parts, total, is_approximate):
    marks = []
    result = Sum().finish(sum_state(**parts), Finishing(1, None, None, lambda: marks.append(True)))
    assert result.to_pylist() == [total]
    assert bool(marks) == is_approximate


def test_a_column_counts_its_long_numbers():
    assert Sum().add(pa.array([1 / 3, 0.5]))["long_numbers"].to_pylist() == [1, 0]


@pytest.mark.parametrize(
    ("from_ms", "to_ms", "start_ms", "rate"),
    [
        (0, 40_000, 10_000, 6),
        (16_000, 40_000, 10_000, 15),
        (0, 12_000, 10_000, 30),
        (0, None, 20_000, 12),
        (0, 40_000, 20_000, 6),
        (0, None, 30_000, 6),
        (5_000, None, None, 3),
        (5_000, 35_000, None, 2),
        (25_000, None, None, 60_000),
    ],
)
def test_a_rate_divides_by_the_part_of_its_step_that_is_asked_for_and_has_passed(from_ms, to_ms, start_ms, rate):
    timeframe = Timeframe(from_ms, to_ms, now_ms=25_000, step_at=lambda time_ms: time_buckets.step_at(time_ms, 10_000))
    starts = None if start_ms is None else pa.array([float(start_ms)])
    assert Rate().finish(sum_state(whole=[60.0]), Finishing(1, starts, timeframe, pytest.fail)).to_pylist() == [rate]


def test_states_are_reduced_in_the_order_of_their_groups():
    groups = Groups(pa.array([1, 0, 1, 0]))
    cells = pa.array([1.0, 5.0, 2.0, None])
    assert groups.sum(cells).to_pylist() == [5, 3]
    assert groups.min(cells).to_pylist() == [5, 1]
    assert groups.spread(groups.max(cells)).to_pylist() == [2, 5, 2, 5]


@pytest.mark.parametrize(("percent", "number"), [("0", 1), ("25", 1), ("25.1", 2), ("75", 2), ("100", 9)])
def test_a_percentile_is_the_number_at_the_nearest_rank(percent, number):
    assert Percentile(percent).of_values([1, 2, 9], [1, 2, 1]) == number


@pytest.mark.parametrize(("share", "number"), [("0", 10), ("0.125", 12.5), ("", 20), ("1", 40)])
def test_a_quantile_interpolates_between_ranks(share, number):
    assert Quantile(share).result_of(state_of(Points, 40, 10, 20)) == number
    assert Quantile(share).finish(pa.array([[10.0, 20.0, 40.0]]), pa.array([[1, 1, 1]]), None).to_pylist() == [number]


def test_exact_points_become_a_sketch_when_they_take_one_in():
    sketched = state_of(Points, 1_001, 5, 1_000)
    sketched.to_sketch()
    assert sketched.numbers == [5, 1_001]
    assert sketched.weights == [1, 2]
    points = state_of(Points, 1_002)
    points.merge(sketched)
    assert points.at_rank(2) == 1_002
    assert points.is_sketched


def test_settled_points_have_each_number_once():
    points = state_of(Points, 2, 1, 2)
    points.settle()
    assert points.numbers == [1, 2]
    assert points.weights == [1, 2]


def test_repeated_numbers_in_ascending_order_do_not_count_towards_the_limit(monkeypatch):
    monkeypatch.setattr(percentile_sketch, "EXACT_POINTS", 2)
    points = state_of(Points, 1_000, 1_000, 1_001)
    assert points.at_rank(1) == 1_000
    assert not points.is_sketched


def test_thinned_points_keep_only_their_percentiles_and_the_maximum():
    points = state_of(Points, 5, 4, 3, 2, 1)
    points.thin([Percentile("40")])
    assert points.numbers == [2, 5]
    assert points.weights == [2, 3]


def test_a_sliding_window_is_exact_again_when_enough_numbers_have_left(monkeypatch):
    monkeypatch.setattr(percentile_sketch, "EXACT_POINTS", 2)
    points = state_of(SlidingPoints, 1_000, 1_001)
    points.add(1_002, 3)
    points.add(2_000)
    points.remove(1_002, 3)
    assert points.at_rank(1) == 1_001
    assert points.at_rank(3) == 2_000
    points.remove(2_000)
    assert points.count == 2
    assert not points.is_sketched
    assert points.at_rank(1) == 1_000
