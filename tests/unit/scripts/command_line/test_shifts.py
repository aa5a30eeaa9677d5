"""Tests of the notes about groups whose numbers change."""

from datetime import UTC, datetime

import pytest

from scripts.client import Group, Step
from scripts.command_line.commands.count_jump_detection import shifts


@pytest.mark.parametrize(
    ("medians", "numbers", "expected"),
    [
        ([1, 1, 1, 25, 24, 26], 100, [(3, None, 25)]),
        ([1, 1, 9, 1, 1], 100, [(2, 3, 9)]),
        ([8, 8, 8, 2, 2], 100, [(3, None, 4)]),
        ([1, 1, 1, 1, 9, 1, 1], 10, []),
        ([1, 1, 1, 1, 9, 9, 9], 10, [(4, None, 9)]),
        ([50, 60, 40, 0, -1, 55], 100, []),
    ],
)
def test_a_large_change_is_found_with_its_start_and_end(medians, numbers, expected):
    """Constant slowness is no change, and neither are a few unusual numbers."""
    steps = [
        Step(
            datetime(2026, 1, 1, hour, tzinfo=UTC),
            numbers,
            {},
            {"count": numbers, "p50": median},
            {},
            approximate=False,
            more_values=False,
        )
        for hour, median in enumerate(medians)
    ]

    assert expected == [(shift.time.hour, shift.until and shift.until.hour, shift.factor) for shift in shifts(steps)]


def steps_of(*contents):
    """Hourly steps, each with some of the attributes of a step."""
    empty = {"messages": 0, "by": {}, "stats": {}, "stats_by": {}, "approximate": False, "more_values": False}
    return [Step(datetime(2026, 1, 1, hour, tzinfo=UTC), **empty | content) for hour, content in enumerate(contents)]


def by_value(stats):
    return {"stats": stats, "by": {"a": 30}, "stats_by": {"a": stats}}


def by_group(stats):
    return {"stats": stats, "groups": [Group(("a",), 30, stats)]}


@pytest.mark.parametrize("grouped", [by_value, by_group])
@pytest.mark.parametrize("statistic", ["p50", "mean"])
def test_a_step_without_numbers_does_not_hide_the_change_of_a_group(grouped, statistic):
    [shift] = shifts(steps_of(grouped({"count": 30, statistic: 1}), {}, grouped({"count": 30, statistic: 3})))
    assert ("a",) == shift.values
    assert statistic == shift.statistic
    assert 2 == shift.time.hour


@pytest.mark.parametrize(("before", "after"), [(29, 30), (30, 29)])
def test_each_side_of_a_change_needs_thirty_numbers(before, after):
    assert [] == shifts(steps_of({"stats": {"count": before, "p50": 1}}, {"stats": {"count": after, "p50": 9}}))


def test_a_step_is_compared_with_the_recent_ones_so_that_a_slow_drift_is_no_change():
    assert [] == shifts(steps_of(*({"stats": {"count": 30, "p50": 1.15**hour}} for hour in range(24))))
