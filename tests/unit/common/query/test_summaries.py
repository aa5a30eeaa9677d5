"""Tallies, summaries and histograms can be merged, and say what they have lost."""

from collections import Counter

import pytest

from common.query.functions.percentile import Percentile, Points, SlidingPoints
from common.query.grouping import percentile_sketch
from common.query.reducers.counts_by_value import KEPT_VALUES, REST, Summary, Tally, most_common
from common.query.reducers.histograms import Histogram
from common.query.reducers.numeric_statistics import Distribution


def distribution(*numbers):
    result = Distribution()
    result.add(sum(numbers), min(numbers), sorted(numbers), [1] * len(numbers))
    return result


def summary_of(groups, sort=""):
    summary = Summary.for_count(sort, 0)
    summary.values.add([(name, len(numbers)) for name, numbers in groups.items()], has_more=False)
    summary.numbers.update({name: distribution(*numbers) for name, numbers in groups.items()})
    return summary


def test_a_tally_keeps_the_most_frequent_values_and_orders_ties_by_value():
    tally = Tally()
    tally.add([("c", 2), ("b", 2), ("a", 1), ("d", 1)], has_more=False)
    tally.add([("d", 2)], has_more=False)

    tally.keep(4)
    assert list(tally.counts) == ["d", "b", "c", "a"]
    assert not tally.has_more

    tally.keep(2)
    assert tally.counts == {"d": 3, "b": 2}
    assert tally.has_more
    assert not tally.is_approximate


@pytest.mark.parametrize("truncated_part", [0, 1])
def test_a_sum_of_parts_is_approximate_if_any_part_has_dropped_values(truncated_part):
    tally = Tally()
    tally.add([("a", 1)], has_more=truncated_part == 0)
    assert not tally.is_approximate
    tally.add([("b", 1)], has_more=truncated_part == 1)
    assert tally.is_approximate


def test_a_tally_shrinks_to_its_limit_when_it_has_over_twice_as_many_values():
    tally = Tally(limit=1)
    tally.add([("a", 1), ("b", 3), ("c", 2)], has_more=False)
    assert tally.counts == {"b": 3}
    assert tally.has_more


def test_groups_are_kept_by_their_statistic_and_the_numbers_of_the_others_go_to_the_rest():
    summary = summary_of({"frequent": [1, 2, 3], "slow": [9], "tied": [9, 4], "fast": [0]}, sort="max")
    summary.values.add([("without numbers", 50)], has_more=False)

    summary.keep(2)

    assert list(summary.values.counts) == ["tied", "slow"]
    assert summary.values.has_more
    assert summary.numbers[REST].statistics([]) == {"count": 4, "sum": 6, "mean": 1.5, "min": 0, "max": 3}


def test_groups_that_get_one_name_are_added_up():
    summary = summary_of({"a": [1, 2], "b": [7]})
    summary.rename({"a": "both", "b": "both"})
    assert summary.values.counts == {"both": 3}
    assert summary.numbers["both"].statistic("sum") == 10


@pytest.mark.parametrize("huge", [-(2.0**60), 2.0**60])
def test_a_huge_number_at_either_end_makes_all_but_the_count_approximate(huge):
    assert distribution(1, huge).approximate(["50"]) == ["sum", "mean", "min", "max", "p50"]


def test_the_most_common_fields_are_kept_and_ties_are_ordered_by_name():
    assert list(most_common({"c": Summary(2), "rare": Summary(1), "b": Summary(2), "a": Summary(3)}, 3)) == list("abc")


@pytest.mark.parametrize("order", [list, reversed])
def test_histograms_with_different_cells_merge_in_any_order(order):
    histogram = Histogram(bins=3)
    for exponent, cells in order([(0, [(-1, 1), (15, 2)]), (1, [(1, 4)])]):
        histogram.add(exponent, cells)
    assert histogram.to_bins() == [(-10, 0, 1), (0, 10, 0), (10, 20, 6)]


@pytest.mark.parametrize(("highest", "width"), [(3, 1), (4, 2), (8, 5), (20, 10)])
def test_bins_have_the_narrowest_round_width_of_which_the_wanted_number_suffices(highest, width):
    bins = Histogram(4, 0, Counter([0, highest])).to_bins()
    assert {end - start for start, end, _ in bins} == {width}


def test_whole_numbers_get_no_fractional_bins():
    assert Histogram(100, -1, Counter([10, 20])).to_bins() == [(1, 2, 1), (2, 3, 1)]


def test_sketched_points_stay_approximate_when_exact_ones_are_added(monkeypatch):
    monkeypatch.setattr(percentile_sketch, "EXACT_POINTS", 4)
    sketched = Points()
    sketched.add_all([1_000 + number / 100 for number in range(20)], [1] * 20)
    exact = Points()
    exact.add(1_000)

    sketched.merge(exact)

    assert sketched.is_sketched


@pytest.mark.parametrize("kind", [Points, SlidingPoints])
@pytest.mark.parametrize(("different", "lowest"), [(3, 1_000), (4, 1_003)])
def test_percentiles_are_exact_up_to_the_limit_on_different_numbers(kind, different, lowest, monkeypatch):
    monkeypatch.setattr(percentile_sketch, "EXACT_POINTS", 3)
    points = kind()
    for number in [*range(1_000, 1_000 + different)] * 2:
        points.add(number)
    assert Percentile("0").result_of(points) == lowest
    assert points.is_sketched == (different > 3)


def test_a_number_stays_in_a_sliding_window_until_its_last_copy_has_left():
    points = SlidingPoints()
    for number in (1, 1, 5):
        points.add(number)
    points.remove(1)
    assert points.at_rank(1) == 1
    points.remove(1)
    assert points.at_rank(1) == 5


def test_a_percentile_includes_the_numbers_that_came_after_the_last_look():
    numbers = distribution(5, 6)
    assert numbers.statistic("p50") == 5
    numbers.merge(distribution(1, 2))
    assert numbers.statistic("p50") == 2


def test_a_thinned_distribution_keeps_its_statistics():
    numbers = distribution(*range(1, 11))
    numbers.thin(["25"])
    assert numbers.points.numbers == [3, 10]
    assert numbers.statistics(["25"]) == {"count": 10, "sum": 55, "mean": 5.5, "min": 1, "max": 10, "p25": 3}


def test_a_histogram_never_has_more_cells_than_a_reply_can_carry():
    histogram = Histogram(bins=1)
    histogram.add(0, [(cell, 1) for cell in range(11)])
    assert histogram.cells == {0: 10, 1: 1}


def test_a_tally_stays_exact_up_to_twice_its_limit():
    tally = Tally(limit=1)
    tally.add([("a", 1), ("b", 3)], has_more=False)
    assert tally.counts == {"a": 1, "b": 3}


def test_a_part_without_values_makes_no_count_approximate():
    tally = Tally()
    tally.add([("a", 1)], has_more=True)
    tally.add([], has_more=False)
    assert tally.has_more
    assert not tally.is_approximate


def test_a_count_that_is_sorted_by_a_statistic_keeps_rare_values():
    assert Summary.for_count("max", 0).values.limit > KEPT_VALUES
    assert Summary.for_count("", 0).values.limit == KEPT_VALUES


def test_a_histogram_without_numbers_has_no_bins():
    histogram = Histogram()
    histogram.add(0, [])
    assert histogram.to_bins() == []


def test_bins_are_as_narrow_as_the_last_decimal_of_any_number():
    assert Histogram(100, -2, Counter([100, 110])).to_bins() == [(1, 1.1, 1), (1.1, 1.2, 1)]
