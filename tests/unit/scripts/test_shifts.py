"""Tests of the notes about groups whose numbers change."""

from datetime import UTC, datetime

import pytest

from scripts.client import Step
from scripts.commands.shifts import shifts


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
