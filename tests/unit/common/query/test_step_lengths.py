"""Tests of common.query.grouping.time_buckets."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from common.query.grouping import time_buckets
from common.query.grouping.time_buckets import HOUR_MS

BERLIN = ZoneInfo("Europe/Berlin")
DAY_MS = 24 * HOUR_MS


def ms(text):
    return int(datetime.fromisoformat(text).timestamp()) * 1_000


@pytest.mark.parametrize(
    ("time", "step", "zone", "start", "end"),
    [
        ("2026-03-29T12:00Z", DAY_MS, BERLIN, "2026-03-28T23:00Z", "2026-03-29T22:00Z"),
        ("2026-01-01T23:00Z", DAY_MS, BERLIN, "2026-01-01T23:00Z", "2026-01-02T23:00Z"),
        ("2026-01-02T01:00Z", DAY_MS, ZoneInfo("America/New_York"), "2026-01-01T05:00Z", "2026-01-02T05:00Z"),
        ("2026-10-25T01:30Z", HOUR_MS, BERLIN, "2026-10-25T01:00Z", "2026-10-25T02:00Z"),
        ("2026-01-01T10:00Z", HOUR_MS, ZoneInfo("Asia/Kathmandu"), "2026-01-01T09:15Z", "2026-01-01T10:15Z"),
        ("2026-01-04T12:00Z", "week", None, "2025-12-29T00:00Z", "2026-01-05T00:00Z"),
        ("2026-12-31T23:30Z", "month", BERLIN, "2026-12-31T23:00Z", "2027-01-31T23:00Z"),
    ],
)
def test_a_step_follows_the_clocks_of_its_zone(time, step, zone, start, end):
    start_ms, end_ms = time_buckets.step_at(ms(time), step, zone)
    assert start_ms == ms(start)
    assert end_ms == ms(end)


@pytest.mark.parametrize("step", [DAY_MS, "week", "month"])
def test_no_step_starts_before_1970(step):
    start_ms, _ = time_buckets.step_at(0, step, BERLIN)
    assert start_ms == 0


def test_only_steps_of_up_to_an_hour_are_even_in_a_time_zone():
    assert time_buckets.even_ms(HOUR_MS, BERLIN) == HOUR_MS
    assert time_buckets.even_ms(2 * HOUR_MS, BERLIN) is None
    assert time_buckets.even_ms(DAY_MS) == DAY_MS
    assert time_buckets.even_ms("week") is None


def test_a_trend_takes_the_shortest_step_of_which_60_suffice():
    assert time_buckets.trend_step_ms(0, 59_999) == 1_000
    assert time_buckets.trend_step_ms(0, 60_000) == 5_000


def test_a_step_may_be_as_short_and_as_long_as_its_limits():
    assert time_buckets.parse_step("1s", 1_000) == 1_000
    assert time_buckets.parse_step("999999d") == time_buckets.LONGEST_MS
    for text in ("999ms", "1000000d"):
        with pytest.raises(ValueError, match="step must be"):
            time_buckets.parse_step(text, 1_000)


@pytest.mark.parametrize("zone", [None, BERLIN, ZoneInfo("America/New_York")], ids=str)
def test_the_step_for_the_whole_log_is_the_same_in_every_zone(zone):
    assert time_buckets.step_at(1_000, time_buckets.ALL_MS, zone) == (0, time_buckets.ALL_MS)


def test_the_calendar_goes_on_after_the_year_9999():
    later_ms = 20 * 146_097 * DAY_MS  # 8,000 years
    start_ms, end_ms = time_buckets.step_at(ms("2028-02-10T00:00Z") + later_ms, "month")
    assert start_ms == ms("2028-02-01T00:00Z") + later_ms
    assert end_ms - start_ms == 29 * DAY_MS
