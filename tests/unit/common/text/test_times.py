"""Tests of common.text.times."""

import time
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal

import pytest

from common.text import times

SECOND = 1_795_507_200  # 2026-11-24T08:00:00Z
EAST = timezone(timedelta(hours=2))


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("2026-11-24T08:00:00Z", "0"),
        ("2026-11-24t08:00:00.1234567z", "0.1234567"),
        ("2026-11-24 09:00:00,5 +0100", "0.5"),
        ("2026-11-24T09:00:00 01:00", "0"),  # a + in a URL
        ("2026-11-24T09:00:00+01", "0"),
        ("2026-11-24 08:00:00.5 +0000 UTC", "0.5"),
        ("2026/11/24 08:00:00 UTC", "0"),
        ("2026-11-24T07:59:60Z", "0"),  # a leap second
        ("Tue Nov 24 08:00:00 UTC 2026", "0"),
        ("Tue, 24 Nov 2026 08:00:00 GMT", "0"),
        ("Tue Nov 24 11:00:00 +03 2026", "0"),  # `date` in Istanbul
        ("Tue Nov 24 01:45:00 PM +0545 2026", "0"),
        ("Tue 24 Nov 2026 12:00:00 AM -08", "0"),
        ("Tue 24 Nov 2026 12:00:00 PM +04", "0"),
        ("Tue 24 Nov 2026 13:00:00 PM +05", "0"),
        ("Tue Nov 24 09:00:00 2026 +0100", "0"),  # git
        ("Tuesday, 24-Nov-2026 08:00:00.25 GMT", "0.25"),
        ("Nov 24 2026 09:00:00 +01:00", "0"),
        ("Tue, 24 Nov 2026 08:00:00 +0000 UTC", "0"),
        ("Tue, 24 Nov 26 09:00:00 +0100", "0"),
        ("November 24, 2026, 1:30 pm GMT+5:30", "0"),
        ("2026-11-24T09:00:00+01:00[Europe/Berlin]", "0"),
        ("2026-11-24 09:00:00.5 +0100 CET m=+0.001", "0.5"),
        ("24/Nov/2026:09:00:00 +0100", "0"),
        ("Tue Nov 24 2026 09:00:00 GMT+0100 (Central European Standard Time)", "0"),
        *(
            (text, "0")
            for text in ("20261124T080000Z", "2026-11-24T08Z", "2026-W48-2T08:00Z", "2026-11-24T09+01:00:00")
        ),
        (f"{SECOND}.25", "0.25"),
        (f"{SECOND}123", "0.123"),
    ],
)
def test_a_time_is_read_in_the_forms_that_programs_write(text, seconds):
    """Those of RFC 3339, SQL, Go, Python's log, `date`, mail and web servers, and numbers since 1970."""
    assert (SECOND + Decimal(seconds)) * 10**9 == times.ns_of_text(text)


@pytest.mark.parametrize(
    "text", ["2026-11-24 08:00:00", "2026-11-24T08:00", "Tue Nov 24 08:00:00 2026", "24 Nov 2026 08:00:00"]
)
def test_a_time_without_an_offset_is_that_of_a_zone(text):
    """Without a zone it is an error of its own: any guess would be hours off."""
    assert SECOND * 10**9 == times.ns_of_text(text, UTC)
    assert (SECOND - 7_200) * 10**9 == times.ns_of_text(text, EAST)
    with pytest.raises(times.NoOffsetError):
        times.ns_of_text(text)


@pytest.mark.parametrize(
    "text",
    [
        *("", "yesterday", "24.11.2026", "2026-13-01", "2026-11-24T25:00:00Z", "2026-11-24T08:00:00+99"),
        *("Nov 24 08:00:00", "99/Nov/2026:09:00:00 Z", "Tue Nov 24 08:00:00 CET 2026"),
        *("24 Nov 2026 08:00:00 Berlin", "24 Nov 2026 08:00:00 (CET)", "24 Abc 2026 08:00:00 Z", "-5", "1e9", "9" * 30),
    ],
)
def test_other_texts_are_no_times(text):
    """Names of zones are not guessed either."""
    with pytest.raises(ValueError, match=r"."):
        times.ns_of_text(text, UTC)


@pytest.mark.parametrize("unit", [1, 10**3, 10**6, 10**9])
def test_the_size_of_a_number_tells_its_unit(unit):
    """A float is exact to the microsecond: 1797580801.25 is not a quarter of a second less a bit."""
    assert SECOND * 10**9 == times.ns_of_number(SECOND * unit)
    assert 1_797_580_801_250_000_000 == times.ns_of_number(1_797_580_801.25)
    for wrong in (-1, float("nan"), float("inf"), 10**20):
        with pytest.raises(ValueError, match="not a timestamp from 2000"):
            times.ns_of_number(wrong)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1h", "10:00:00"),
        ("90 min ago", "09:30:00"),
        ("1.5 hours", "09:30:00"),
        ("10s", "10:59:50"),
        ("14:30", "14:30:00"),
        ("14:30:05", "14:30:05"),
        ("08:00+03:00", "07:00:00"),
        ("today", "00:00:00"),
        ("2026-11-24 08:00", "08:00:00"),
        *((text, "09:30:00") for text in ("1h30m", "1h 30 min", "-90m", "now-90m", "9:30", "today 9:30")),
        *((text, "00:00:00") for text in ("20261124", "24.11.2026", "2026-11-24", "2026-11-24+02:00")),
        ("2026-11-24Z", "02:00:00"),
        ("8:00Z", "10:00:00"),
        ("now", "11:00:00"),
    ],
)
def test_people_type_a_duration_or_a_time_of_today(text, expected):
    """Of the zone that they are in, which is two hours ahead of UTC here, where it is 11 o'clock."""
    now = datetime(2026, 11, 24, 11, tzinfo=EAST)
    found = times.ns_of_typed(text, int(now.timestamp()) * 10**9, EAST)

    assert f"2026-11-24T{expected}+02:00" == datetime.fromtimestamp(found // 10**9, EAST).isoformat()


@pytest.mark.parametrize(("text", "lacks_offset"), [("14:30", True), ("yesterday", True), ("25:00", False)])
def test_only_a_valid_time_is_refused_for_its_missing_offset(text, lacks_offset):
    """The advice to add an offset would not help with `25:00`."""
    with pytest.raises(ValueError, match=r"offset|hour") as refused:
        times.ns_of_typed(text, SECOND * 10**9)

    assert lacks_offset == isinstance(refused.value, times.NoOffsetError)


def test_a_day_may_be_yesterday_and_the_zone_that_of_the_machine(monkeypatch):
    """With its summer time at that date."""
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    try:
        found = [times.ns_of_typed(one, SECOND * 10**9, "local") for one in ("yesterday", "2026-07-01", "2026-12-01")]
    finally:
        monkeypatch.undo()
        time.tzset()

    assert ["2026-11-22T23:00", "2026-06-30T22:00", "2026-11-30T23:00"] == [
        datetime.fromtimestamp(one // 10**9, UTC).isoformat()[:16] for one in found
    ]


@pytest.mark.parametrize(("name", "minutes"), [("+05:30", 330), (" 0530", 330), ("-03:30", -210), ("z", 0)])
def test_a_zone_may_be_an_offset(name, minutes):
    assert timedelta(minutes=minutes) == times.zone_of(name).utcoffset(None)


def test_today_is_the_day_in_the_zone_of_the_typed_offset():
    """At 8 o'clock UTC it is still the day before in Hawaii."""
    assert (SECOND - 3_600) * 10**9 == times.ns_of_typed("21:00-10:00", SECOND * 10**9, UTC)


def test_a_number_is_a_time_from_the_year_2000_on_or_zero():
    assert times.SINCE_S * 10**9 == times.ns_of_number(times.SINCE_S)
    assert 0 == times.ns_of_number(0)
    with pytest.raises(ValueError, match="not a timestamp from 2000"):
        times.ns_of_number(times.SINCE_S - 1)


def test_an_empty_text_is_not_today():
    with pytest.raises(ValueError, match="not a time"):
        times.ns_of_typed(" ", SECOND * 10**9, UTC)


def test_an_hour_after_noon_keeps_its_value_whatever_half_of_the_day_is_named():
    assert SECOND * 10**9 == times.ns_of_text("24 Nov 2026 13:00:00 AM +05")
