"""Weeks and months follow the calendar of a time zone, in counts and in tables."""

from datetime import datetime

import pytest

from common import ids
from common.protocol.log_message import Message
from common.query.grouping.time_buckets import step_at
from common.text.times import zone_of

TIMES = ["2025-02-28T23:30Z", "2025-03-30T21:30Z", "2025-03-30T22:30Z", "2025-03-31T22:30Z"]


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1_000)


@pytest.fixture(autouse=True)
def _messages(system):
    system.store([Message(ids.id_at(ms(time) * 10**6, 1), "done", "{}") for time in TIMES])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "tz", "expected"),
    [
        ("month", "", {"02-01T00": 1, "03-01T00": 3}),
        ("month", "Europe/Berlin", {"02-28T23": 3, "03-31T22": 1}),
        ("week", "", {"02-24T00": 1, "03-24T00": 2, "03-31T00": 1}),
        ("week", "Europe/Berlin", {"02-23T23": 1, "03-23T23": 1, "03-30T22": 2}),
        ("1w", "", {"02-27T00": 1, "03-27T00": 3}),
    ],
)
def test_counts_and_tables_have_the_same_steps(get, step, tz, expected):
    rows = [[f"2025-{hour}:00:00.000Z", messages] for hour, messages in expected.items()]

    assert rows == [[counted["time"], counted["messages"]] for counted in get("counts", step=step, tz=tz)["counts"]]
    assert rows == get("table", q="| stats count()", step=step, tz=tz)["rows"]


def test_fill_and_rate_know_the_length_of_each_month(get):
    bounds = {"from": "2025-01-01T00:00:00+01:00", "to": "2025-05-01T00:00:00+02:00"}
    rows = get("table", q="| stats rate() | fill", step="month", tz="Europe/Berlin", **bounds)["rows"]

    assert [0, 0, 3 / (31 * 86_400 - 3_600), 1 / (30 * 86_400)] == [rate for _, rate in rows]


@pytest.mark.parametrize("unit", ["week", "month"])
@pytest.mark.parametrize(
    ("zone", "time_ms"),
    [
        ("America/Asuncion", ms("2023-10-01T04:00Z")),  # it has no midnight
        ("America/St_Johns", ms("2009-11-01T02:45Z")),  # it is October again
        ("America/New_York", 0),
        ("Asia/Tokyo", ids.HIGHEST_MS),
    ],
)
def test_a_step_contains_its_time_and_ends_where_the_next_begins(unit, zone, time_ms):
    begin_ms, end_ms = step_at(time_ms, unit, zone_of(zone))

    assert begin_ms <= time_ms < end_ms
    assert end_ms == step_at(end_ms, unit, zone_of(zone))[0]
