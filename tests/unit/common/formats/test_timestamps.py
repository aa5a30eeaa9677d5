"""Tests of common.formats.timestamps."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from common.formats.timestamps import Timestamps, as_time, lacks_year, says_more, time_in, without_timestamp
from facade.ingest.parsing.record_times import ns_of


def ns(utc):
    """Nanoseconds since 1970 of a time in UTC."""
    return round(datetime.fromisoformat(f"{utc}Z").timestamp() * 1_000) * 10**6


BERLIN = Timestamps(ZoneInfo("Europe/Berlin"), lambda: ns("2026-01-02T12:00"))


@pytest.mark.parametrize(
    ("line", "utc"),
    [
        ("2025-11-24T08:00:00.123Z up", "08:00:00.123"),
        ("2025-11-24 08:00:00,123 - root - up", "07:00:00.123"),
        ("[2025-11-24 08:00:00 -0500] [7] up", "13:00"),
        ("2025-11-24 08:00:00 UTC [7] LOG: up", "08:00"),
        ("2025-11-24 08:00:00 +03 [7] LOG: up", "05:00"),
        ("2025-11-24 08:00:00 GMT+02:00 up", "06:00"),
        ("2025-11-24 08:00:00 1200 rows", "07:00"),
        ("2025-11-24 08:00:00 -10 degrees", "07:00"),
        ("2025-11-24 08:00:00-1234-INFO up", "07:00"),
        ("2025-11-24\t08:00:00\tup", "07:00"),
        ("2025-11-24  8:00:00 up", "07:00"),
        ("2025-11-24 08:00:00 Zookeeper is up", "07:00"),
        ("2025/11/24 08:00:00 [error] up", "07:00"),
        ("24.11.2025 8:00 up", "07:00"),
        ("24/11/2025 08:00:00 up", "07:00"),
        ("11/24/2025, 8:00:00 PM up", "19:00"),
        ("Nov 24 08:00:00 web-1 sshd[7]: up", "07:00"),
        ("<11>Nov 24 08:00:00.5 2001:db8::1 up", "07:00:00.5"),
        ("<11>1 2025-11-24T08:00:00+02:00 web-1 up", "06:00"),
        ("[Mon Nov 24 08:00:00.123000 2025] [error] up", "07:00:00.123"),
        ("Mon Nov 24 08:00:00 UTC 2025: up", "08:00"),
        ("24-Nov-2025 08:00:00.123 INFO up", "07:00:00.123"),
        ("Nov 24, 2025 8:00:00 AM Main run", "07:00"),
        ('192.0.2.1 - - [24/Nov/2025:08:00:00 +0000] "GET /"', "08:00"),
        ("E1124 08:00:00.123000 1 main.go:7] up", "07:00:00.123"),
        ('time="2025-11-24T08:00:00Z" level=info', "08:00"),
        ("\x1b[2m2025-11-24T08:00:00Z\x1b[0m up", "08:00"),
        ("[INFO] 20251124T080000Z up", "08:00"),
        ("1763971200.123 up", "08:00:00.123"),
        ("2025-11-24 08:00:00.123 EST [7] LOG: up", "13:00:00.123"),
        ("[24-Nov-2025 17:00:00 Asia/Tokyo] PHP Warning:  x", "08:00"),
        ("1:M 24 Nov 2025 08:00:00.123 * up", "07:00:00.123"),
        ("web-1  | 2025-11-24T08:00:00Z up", "08:00"),
        ("[GIN] 2025/11/24 - 08:00:00 | 200", "07:00"),
        ("[Nest] 7  - 11/24/2025, 8:00:00 AM LOG up", "07:00"),
        ("api.log.1.2025-01-01_13:53:08 2025-11-24 08:00:00.008 7 INFO up", "07:00:00.008"),
        ("logs/app.log:2025-11-24 08:00:00 up", "07:00"),
        ("20251124-8:0:0:5|Step|up", "07:00:00.005"),
        ("I20251124 08:00:00.123000 1 main.cc:7] up", "07:00:00.123"),
        ("11-24 08:00:00.811  1702  2395 D Window: up", "07:00:00.811"),
        ("[11.24 08:00:00] up", "07:00"),
        ("- 1763971200 2025.11.24 node-1 up", "08:00"),
        ("7 node-1 unix.hw up 1763971200 1 up", "08:00"),
        ("Nov 24, 2025 @ 08:00:00.123", "07:00:00.123"),
    ],
)
def test_the_timestamps_of_real_loggers_are_read(line, utc):
    """An offset overrides the zone."""
    assert ns(f"2025-11-24T{utc}") == BERLIN.leading(line)


@pytest.mark.parametrize(
    ("line", "utc"),
    [
        ("Jan  2 20:00:00 a", "2026-01-02T19:00"),
        ("Dec 31 23:00:00 a", "2025-12-31T22:00"),
        ("Jul  1 12:00:00 a", "2025-07-01T10:00"),
        ("Feb 29 12:00:00 a", "2024-02-29T11:00"),
    ],
)
def test_syslog_gets_the_latest_possible_year(line, utc):
    """Summer time is that of the date."""
    assert ns(utc) == BERLIN.leading(line)


@pytest.mark.parametrize(
    "line",
    [
        *("01/02/2025 08:00:00 a", "01-02-2025 08:00 a", "17/06/09 20:10:40 a", "081109 203615 a", "08:00:00 a"),
        *("2025-11-24 is the deadline", "due 2025-11-24T08:00:00Z", "1763971200 bytes", "2025-13-01 08:00:00 a"),
        *("[01.02 08:00:00] a", "7 1763971200 bytes"),
        *("Feb 30 08:00:00 a", "1970-01-01T00:00:01.5Z booting", "Mon Nov 24 08:00:00 CST 2014 a"),
    ],
)
def test_an_ambiguous_or_impossible_date_is_left_alone(line):
    """A wrong time would hide the line from a search."""
    assert BERLIN.leading(line) is None


DAYS = ("2025-11-24 ", "11/24/2025 ", "24-Nov-2025 ", "Mon, 24 Nov 2025 ", "Nov 24 ", "20251124 ")


def test_every_format_may_have_every_zone():
    """A member that holds only such a time need not be kept."""
    ends = {
        **dict.fromkeys((" GMT+3", " +03", "+0300", " UTC +3", " (UTC+03:00)", " MSK", " Europe/Moscow"), "05:00"),
        **dict.fromkeys((" p. m.", " P.M.", "\u202fPM", "pm", " PM CET", " pm +0100 CET"), "19:00"),
        " GMT+5:30": "02:30",
        " \u221203:00": "11:00",
        ":250 -0300": "11:00:00.25",
        " Uhr MESZ": "06:00",
        " utc": "08:00",
        **dict.fromkeys((", EET", " eet"), "06:00"),
    }
    for day in DAYS:
        for end, utc in ends.items():
            written, expected = f"{day}08:00:00{end}", ns(f"2025-11-24T{utc}")
            assert expected == BERLIN.leading(f"{written} ada@shop up") == ns_of(as_time(written, BERLIN)), written
            assert not says_more(written), written


@pytest.mark.parametrize(
    "rest", ["pm-db1", "PM-01", "pm.example", "pm2", "pm sshd[7]:", "EST-web", "GET", "AUDIT", "UTC=1"]
)
def test_a_word_after_a_time_is_not_part_of_it(rest):
    """In a member it may be an unknown zone, so that time is not read."""
    assert {ns("2025-11-24T07:00")} == {BERLIN.leading(f"{day}08:00:00 {rest} up") for day in DAYS}
    assert {None} == {as_time(f"{day}08:00:00 {rest}", BERLIN) for day in DAYS}


@pytest.mark.parametrize(
    "zone", ["CST", "IST", "PT", "(ET)", "pst", "UYT", "PST8PDT", "Europe/Nowhere", "GMT+25", "+11", "-3]"]
)
def test_a_time_in_an_unclear_zone_is_not_read(zone):
    """The line counts as undated."""
    assert {None} == {BERLIN.leading(f"{day}08:00:00 {zone} up") for day in DAYS}


def test_the_given_zone_explains_its_own_abbreviation():
    """A zone may also be a member of its own. A date of birth does not stand in for an unreadable time."""
    written, expected = "2025-11-24 08:00:00", ns("2025-11-24T14:00")

    for name in ("CST", "CT", "CST6CDT", "Central Time"):
        assert expected == Timestamps(ZoneInfo("America/Chicago")).leading(f"{written} {name} up")
    assert ns("2025-11-24T01:00") == Timestamps(ZoneInfo("Asia/Bangkok")).leading(f"{written} ICT up")
    assert expected == time_in({"datetime": {"date": written, "timezone": "America/Chicago"}}, BERLIN)[1]
    assert time_in({"time": f"{written} CST", "date": "2001-02-03"}, BERLIN)[1] is None


@pytest.mark.parametrize(
    ("line", "utc"),
    [
        ("2025-11-24 12:30:00 AM UTC", "2025-11-24T00:30"),
        ("2025-11-24 12:30:00 PM UTC", "2025-11-24T12:30"),
        ("01.02.2025 08:00:00Z", "2025-02-01T08:00"),
        ("02/02/2025 08:00:00Z", "2025-02-02T08:00"),
        ("2025-11-24 08:00:60Z", "2025-11-24T08:01"),
    ],
)
def test_the_edges_of_a_day_and_a_month_are_read(line, utc):
    assert ns(utc) == BERLIN.leading(line)


@pytest.mark.parametrize("line", ["2025-11-24 08:00:61 up", 'time="2025-11-24 08:00:00 XYZ" up'])
def test_a_timestamp_that_is_not_understood_whole_is_left_alone(line):
    assert BERLIN.leading(line) is None


def test_lines_of_one_minute_may_have_different_zones():
    for zone, utc in (("Z", "08:00"), ("+02:00", "06:00"), ("", "07:00")):
        assert ns(f"2025-11-24T{utc}") == BERLIN.leading(f"2025-11-24 08:00:00{zone} up")


@pytest.mark.parametrize(
    ("line", "lacks"),
    [
        ("Nov 24 08:00:00 a", True),
        ("E1124 08:00:00.1 a", True),
        ("Nov 24 08:00:00 2025 a", False),
        ("Nov 24 08:00:00 UTC 2025 a", False),
        ("a", False),
    ],
)
def test_a_year_may_follow_the_time_or_its_zone(line, lacks):
    assert lacks == lacks_year(line)


@pytest.mark.parametrize(
    "members",
    [
        {"time": {"seconds": 1_763_971_200, "nanos": 0}},
        {"t": {"$date": "2025-11-24T08:00:00Z"}},
        {"date": "2025-11-24", "time": "10:00:00", "tz": "+02:00"},
        {"date": "2025-11-24", "time": "08:00:00Z", "tz": "+02:00"},
        {"time": 0.25, "ts": 1_763_971_200},
        {"time": {"seconds": 7}, "ts": 1_763_971_200},
    ],
)
def test_a_record_has_its_first_plausible_time(members):
    _names, time, _written = time_in(members, BERLIN)
    assert ns("2025-11-24T08:00") == ns_of(time)


@pytest.mark.parametrize(
    ("line", "utc"),
    [
        ("12/13/2025 08:00:00Z", "2025-12-13T08:00"),
        ("13/12/2025 08:00:00Z", "2025-12-13T08:00"),
        ("12/12/2025 08:00:00Z", "2025-12-12T08:00"),
        ("05.12.2025 08:00:00Z", "2025-12-05T08:00"),
        ("05/12/2025 08:00:00Z", None),
        ("12/05/2025 08:00:00Z", None),
        ("2025-11-24 13:00:00 AM UTC", "2025-11-24T13:00"),
        ("Jan  3 13:00:00 a day ahead", "2026-01-03T12:00"),
        ("Jan  3 13:01:00 more than a day ahead", "2025-01-03T12:01"),
    ],
)
def test_an_ambiguous_date_is_not_read_and_a_date_without_a_year_is_at_most_a_day_ahead(line, utc):
    assert (utc and ns(utc)) == BERLIN.leading(line)


def test_only_a_timestamp_at_the_very_start_is_removed():
    assert "up" == without_timestamp("[2025-11-24 08:00:00] up")
    assert "INFO 2025-11-24 08:00:00 up" == without_timestamp("INFO 2025-11-24 08:00:00 up")


def test_a_value_says_more_if_anything_surrounds_its_timestamp():
    assert says_more("INFO 2025-11-24 08:00:00")
    assert says_more("11-24 08:00:00.000 I/tag")
    assert not says_more("2025-11-24 08:00:00 +0100 CET")
    assert not says_more(1_763_971_200)


def test_an_unreadable_time_gives_way_to_another_but_not_to_the_date_of_an_invoice():
    members = {"time": "01/02/2025 08:00:00", "Time": "soon", "created": "2025-11-24T08:00:00Z"}

    assert () == time_in(members, BERLIN)[0]
    assert ("t",) == time_in(members | {"t": "2025-11-24T08:00:00Z"}, BERLIN)[0]


@pytest.mark.parametrize(
    ("line", "utc"),
    [
        ('time="2025-11-24 08:00:00" up', "2025-11-24T07:00"),
        ('time="2025-11-24 08:00:00 +0200 EET m=+0.1" up', "2025-11-24T06:00"),
        ("Mon Nov 24 08:00:00 UTC 2014 up", "2014-11-24T08:00"),
        ("Mon Nov 24 08:00:00 2014 up", "2014-11-24T07:00"),
        ("03-04 08:00:00.811  1702  2395 D Window: up", "2025-03-04T07:00:00.811"),
        ("2025-11-24 0:30:00 UTC up", "2025-11-24T00:30"),
    ],
)
def test_what_follows_a_time_may_give_its_year_its_zone_or_the_order_of_its_date(line, utc):
    assert ns(utc) == BERLIN.leading(line)


def test_an_invalid_timestamp_never_gets_the_time_of_the_line_before_it():
    timestamps = Timestamps()
    valid, invalid = "2025-11-24 08:00:00 a", "2025-02-30 08:00:00 a"

    times = [timestamps.leading(line) for line in (valid, invalid, invalid, valid)]

    assert [ns("2025-11-24T08:00"), None, None, ns("2025-11-24T08:00")] == times


def test_a_column_of_seconds_is_not_the_start_of_its_line():
    line = "- 1763971200 2025.11.24 node-1 up"

    assert line == without_timestamp(line)
    assert says_more(line)


def test_a_value_says_more_than_its_time_with_a_level_of_logcat_or_a_text_after_many_spaces():
    assert lacks_year("11-24 08:00:00.000 I/")
    assert says_more("11-24 08:00:00.000 I/")
    assert says_more("2025-11-24 08:00:00" + " " * 300 + "rest")


@pytest.mark.parametrize(
    ("members", "names", "utc"),
    [
        ({"date": "2025-11-24", "time": "late", "clock": "09:00", "ts": "10:00"}, ("date", "clock"), "08:00"),
        ({"date": "2025-11-24", "time": "10:00", "tz": "", "timezone": "+02:00"}, ("date", "time"), "08:00"),
        ({"date": "2025-11-24", "time": "09:00", "tz": 3}, ("date", "time"), "08:00"),
        ({"date": "24 Nov 2025 09:00", "clock": "10:00"}, ("date",), "08:00"),
        ({"instant": {"epochSecond": 1_763_971_200, "nanoOfSecond": 250_000_000}}, ("instant",), "08:00:00.25"),
        ({"t": {"$date": {"$numberLong": "1763971200250"}}}, ("t",), "08:00:00.25"),
        ({"time": {"seconds": 1_763_971_260, "nanos": "0"}, "ts": 1_763_971_200}, ("ts",), "08:00"),
        ({"time": {"seconds": 1_763_971_260, "unit": "s"}, "ts": 1_763_971_200}, ("ts",), "08:00"),
    ],
)
def test_only_members_of_the_right_form_are_a_part_of_the_time(members, names, utc):
    used_names, time, _written = time_in(members, BERLIN)

    assert names == used_names
    assert ns(f"2025-11-24T{utc}") == ns_of(time)


@pytest.mark.parametrize(
    "minute", ["2025-11-04 08:00:", "2025/11/04T8:00:", "Nov  4 08:00:", "Tue Nov 04 08:00:", "1970-01-02 08:00:"]
)
def test_a_time_does_not_depend_on_an_earlier_one_of_its_minute(minute):
    ends = ("", "Z", " UTC", " PM", "+01:00", " CST", " 2024", " up", "1")
    texts = [minute + seconds + end for end in ends for seconds in ("07", "59,5", "60", "61", "08:123", "09.012345")]
    shared = Timestamps()
    for text in texts:
        assert shared.of_value(text) == Timestamps().of_value(text), text
        assert shared.leading(text) == Timestamps().leading(text), text
