"""The order of a log and the time of writing settle the repeated hour of autumn, and the year of a date without one."""

import base64
import json
import os
import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from scripts.command_line.commands.send_parse import ParsingSender
from tests.support.facades.ambiguous_times import BERLIN, LAYOUTS, at, log_of, ns, stored_times
from tests.support.filtering import collect_body
from tests.support.sources import restarted


def collect(http, data, **chunk):
    response = http.simulate_post("/v1/collect", json=collect_body(data, **chunk), params={"tz": "Europe/Berlin"})
    return response.json["chunks"][0]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_order_of_a_file_settles_the_repeated_hour(http, layout):
    moments = at(*range(-90, 90, 3))

    collect(http, log_of(moments, layout), changed_ns=ns(moments[-1]))

    assert stored_times(http) == moments


@pytest.mark.parametrize(
    "minutes",
    [
        (20, 21),
        (-40, -39),
        (-70, -50, -20),
        (-70, 20, 21),
        (-50, -10, 5),
        (-1, 0, -0.5, 1),  # a thread writes its line late
    ],
)
def test_the_time_of_writing_settles_new_lines(http, minutes, monkeypatch):
    monkeypatch.setattr("facade.ingest.encoding.old_or_missing_timestamps.RECENT_DAYS", 10_000)
    moments = at(*minutes)

    collect(http, log_of(moments), backlog=0, written_ns=ns(moments[-1]))

    assert stored_times(http) == moments


def test_a_format_with_its_own_zone_and_layout_is_settled_too(system):
    table = '[formats.shop]\npattern = "<time> | <msg>"\ntime = "%d/%m/%Y %H:%M"\ntz = "Europe/Berlin"\n'
    http = restarted(system, table)
    moments = at(*range(-90, 90, 5))
    lines = (f"{moment.astimezone(BERLIN):%d/%m/%Y %H:%M} | line {number}" for number, moment in enumerate(moments))

    http.simulate_post("/v1/ingest", body="\n".join(lines), params={"parse": "shop"})

    assert stored_times(http) == moments


def test_a_backlog_in_small_chunks_keeps_its_order(http):
    moments = at(*range(-80, 80, 2))
    repeated_ns = 0
    for start in range(0, len(moments), 7):
        data = log_of(moments[start : start + 8], first=start)  # the last entry is left for the next chunk
        end = "limit" if start + 8 < len(moments) else "close"
        result = collect(http, data, end=end, changed_ns=ns(moments[-1]), repeated_ns=repeated_ns)
        repeated_ns = result.get("repeated_ns", 0)

    assert stored_times(http) == moments


@pytest.mark.parametrize("layout", ["text", "syslog"])
def test_a_line_after_the_repeated_hour_ends_its_echo(http, layout):
    last, later = at(59, 61)

    result = collect(http, log_of([later], layout), changed_ns=ns(later), repeated_ns=ns(last))

    assert "repeated_ns" not in result


def test_an_upload_is_settled_by_its_order(http):
    moments = at(*range(-90, 90, 3))

    http.simulate_post("/v1/ingest", body=log_of(moments), params={"tz": "Europe/Berlin"})

    assert stored_times(http) == moments


@pytest.mark.parametrize("door", ["upload", "shipper", "syslog"])
def test_the_time_of_arrival_settles_a_line_without_a_file(http, door, monkeypatch):
    moments = at(20)
    clock = SimpleNamespace(time_ns=lambda: ns(moments[0]) + 10**9)
    monkeypatch.setattr("facade.ingest.pipeline.time", clock)
    monkeypatch.setattr("facade.ingest.protocols.collector_chunks.time", clock)
    line = log_of(moments).strip()

    if door == "syslog":
        collect(http, b"", entries=[base64.b64encode(line).decode()])
    else:
        body = line if door == "upload" else json.dumps([{"message": line.decode()}])
        http.simulate_post("/v1/ingest", body=body, params={"tz": "Europe/Berlin"})

    assert stored_times(http) == moments


@pytest.mark.parametrize("minutes", [range(-90, 90, 3), (20, 21)])
def test_send_settles_a_file_by_its_order_and_its_last_change(tmp_path, minutes):
    moments = at(*minutes)
    path = tmp_path / "syslog"
    path.write_bytes(log_of(moments, "syslog"))
    os.utime(path, ns=(ns(moments[-1]),) * 2)
    sender = ParsingSender(
        SimpleNamespace(store=lambda lines, **_: map(json.loads, lines)), {}, BERLIN, may_repeat=False
    )

    records = list(sender.send([path.read_bytes()], lambda: False, str(path)))

    assert [record["_time"] for record in records] == list(map(ns, moments))


@pytest.mark.parametrize(
    "days_ago",
    [
        (500, 499),
        (*range(800, 0, -20), 0),
        (700, 520, 340, 160, 0),
        (40, 39, 41, 38),  # lines of several hosts are out of order
        (3, 2, 200, 200, 2, 1),  # a machine has booted with a wrong date
    ],
)
def test_the_last_change_and_the_order_settle_the_year(http, days_ago):
    now = datetime.fromtimestamp(int(time.time()), UTC).replace(hour=12) - timedelta(days=1)
    moments = [now - timedelta(days=days) for days in days_ago]

    collect(http, log_of(moments, "syslog"), changed_ns=ns(moments[-1]))

    assert stored_times(http) == moments
