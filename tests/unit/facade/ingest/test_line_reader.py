"""Tests of facade.ingest.lines and pairs, without a route: the level, the time and the names that a line gives."""

import pytest

from common.formats.timestamps import Timestamps
from facade.ingest.fields import FEWEST_ROWS
from facade.ingest.lines import LineReader, are_roundings
from facade.ingest.record_times import ns_of
from facade.ingest.records import Dated, LogRecord, Reading, RecordRun

TIME, TIME_NS = "2026-11-24T08:00:00Z", 1_795_507_200 * 10**9


def read(text, fields=None, **attributes):
    return LineReader().read(LogRecord(text, fields or {}, **attributes))


@pytest.mark.parametrize(
    ("fields", "level"),
    [
        ({"status": "Error", "service": "web"}, "error"),
        ({"status": "error", "ddsource": "nginx"}, "error"),
        ({"status": "error"}, None),
        ({"status": "error", "service": "web", "method": "GET"}, None),
        ({"status": "error", "service": "web", "severity": "info"}, None),
        ({"error_severity": "DEBUG2"}, "debug"),
        ({"error_severity": "LOG"}, "info"),
        ({"s": "D3", "c": "NETWORK", "ctx": "conn1"}, "debug"),
        ({"s": "E", "c": "NETWORK"}, None),
        ({"dyno": "web.1", "at": "error"}, "error"),
        ({"L": "ERROR", "M": "a"}, "error"),
        ({"L": "ERROR"}, None),
        ({"record": {"level": {"name": "ERROR"}}}, "error"),
    ],
)
def test_an_unusual_member_is_the_level_only_beside_the_others_of_its_logger(fields, level):
    assert level == read("a", fields).fields.get("level")


def test_the_text_gives_the_level_of_the_journal_only_for_the_default_priority():
    assert "error" == read("ERROR disk full", {"PRIORITY": "6"}).fields["level"]
    assert "level" not in read("ERROR disk full", {"PRIORITY": "4"}).fields


@pytest.mark.parametrize(
    ("member", "dated", "is_replaced"),
    [
        (f'"time":"{TIME}"', Dated.SHIPPED, True),
        (f'"time":"{TIME}"', Dated.LOGGED, False),
        ('"time":"2026-11-24T08:00:00"', Dated.SHIPPED, False),
        (f'"date":"{TIME}"', Dated.SHIPPED, False),
    ],
)
def test_only_an_exact_time_with_a_usual_name_replaces_that_of_a_shipper(member, dated, is_replaced):
    record = read(f'{{"msg":"a",{member}}}', time=TIME_NS + 10**9, dated=dated)
    assert (TIME_NS if is_replaced else TIME_NS + 10**9) == ns_of(record.time)
    assert 1 == len(record.fields)  # the time that has lost


@pytest.mark.parametrize(("delay_ns", "is_kept"), [(999_999, False), (1_000_000, True)])
def test_a_replaced_time_is_kept_only_if_it_differs_by_a_millisecond(delay_ns, is_kept):
    assert is_kept == bool(read(f'{{"msg":"a","time":"{TIME}"}}', time=TIME_NS + delay_ns).fields)


def test_the_time_of_a_line_precedes_that_of_its_neighbours():
    assert TIME_NS == ns_of(read(f"{TIME} a", nearby_time=TIME_NS + 1).time)
    assert TIME_NS + 1 == read("a", nearby_time=TIME_NS + 1).time


@pytest.mark.parametrize(
    ("delay_ms", "is_rounding"), [(-501, False), (-500, True), (0, True), (999, True), (1_000, False)]
)
def test_whole_seconds_may_be_a_rounded_or_a_truncated_time(delay_ms, is_rounding):
    assert [is_rounding] == are_roundings([TIME_NS], [delay_ms * 10**6])


def test_a_member_that_repeats_a_label_adds_nothing_and_a_contradicting_one_is_renamed():
    record = read('{"msg":"a","status":200,"app":"line"}', shared={"status": "200", "app": "label"})
    assert {"app_extracted": "line"} == record.fields


def test_a_verbatim_text_gives_no_fields():
    assert {} == read('{"msg":"a","user":"ada"}', reading=Reading.VERBATIM).fields
    assert {} == read("signed in user=ada role=admin", reading=Reading.VERBATIM).fields


def test_pairs_displace_no_other_field():
    record = LineReader(most_fields=8).read(LogRecord("done " + " ".join(f"p{n}={n}" for n in range(9)), {"own": 1}))
    assert "p0" in record.fields
    assert len(record.fields) <= 8


def test_a_pair_does_not_replace_a_default_of_the_sender():
    record = LineReader(defaults={"env": "prod"}).read(LogRecord("done env=test user=ada", {}))
    assert {"env_extracted": "test", "user": "ada"} == record.fields


@pytest.mark.parametrize(
    "fields",
    [
        {"status": "shipped", "service": "web", "s": "x"},
        {"s": "E", "ctx": "conn1"},
        {"dyno": "web.1", "at": "home"},
        {"L": 3, "M": "a"},
        {"record": 7},
    ],
)
def test_a_member_that_only_has_the_name_of_a_level_is_none(fields):
    assert fields == read("a", fields).fields


def test_serilog_means_info_only_if_nothing_else_names_a_level():
    assert "info" == read("paid", time=TIME, time_field="@t").fields["level"]
    assert "level" not in read("ERROR failed", time=TIME, time_field="@t").fields


def test_a_time_that_cannot_be_stored_does_not_replace_that_of_the_shipper():
    record = LogRecord(f'{{"msg":"a","time":"{TIME}"}}', {}, TIME_NS + 10**9)

    LineReader(storable_ns=range(TIME_NS + 1, 2**63)).read(record)

    assert TIME_NS + 10**9 == record.time
    assert {"time": TIME} == record.fields


def test_a_replaced_time_displaces_no_field_and_belongs_only_to_its_record():
    reader = LineReader()

    first = reader.read(LogRecord(f'{{"msg":"a","ts":"{TIME}"}}', {"time": "noon"}, TIME_NS + 10**9))
    second = reader.read(LogRecord('{"msg":"b"}', {}))

    assert {"time": "noon", "time_extracted": TIME_NS + 10**9} == first.fields
    assert {} == second.fields


@pytest.mark.parametrize(
    ("stamp", "member", "hour"),
    [
        (TIME, '"time":"2026-11-24T07:00:00Z"', 7),
        (TIME, '"time":"2026-11-24T07:00:00"', 8),
        (TIME, '"date":"2026-11-24T07:00:00Z"', 8),
        ("Nov 24 08:00:00", '"time":"2026-11-24T07:00:00"', 7),
    ],
)
def test_the_time_of_syslog_yields_to_an_inner_one_unless_that_is_less_certain(stamp, member, hour):
    reader = LineReader(Timestamps(now_ns=lambda: TIME_NS))

    record = reader.read(LogRecord(f'{stamp} web-1 shop[7]: {{"msg":"a",{member}}}', {}))

    assert TIME_NS + (hour - 8) * 3_600 * 10**9 == ns_of(record.time)


def test_a_prefix_keeps_its_field_apart_only_if_the_line_contradicts_it():
    record = read(f'{TIME} web-1 shop[7]: {{"msg":"a","host":"web-1","program":"cart"}}', reading=Reading.SPLIT)

    assert {"host": "web-1", "program": "cart", "prefix.program": "shop"} == record.fields
    assert record.text.startswith(TIME)


def test_a_line_cannot_write_our_notes():
    assert {"user": "ada"} == read("done threefold.cut=msg user=ada").fields
    assert {"threefold.service_extracted": "db"} == read('{"msg":"a","threefold.service":"db"}').fields


def test_a_pair_that_repeats_a_field_adds_nothing():
    assert {"user": "ada", "n": 1} == read("done user=ada n=1", {"user": "ada"}).fields


def test_a_pair_is_renamed_only_if_it_would_change_the_level():
    assert {"level_2": "error"} == read("INFO changed level=error").fields
    assert {"level": "error"} == read("ERROR changed level=error").fields
    assert {"level_2": 1} == read("INFO changed level=error", {"level_2": 1}).fields


@pytest.mark.parametrize(
    "odd",
    [
        f"ts={TIME} msg=a status=error service=web",
        f'ts={TIME} msg="a user=ada"',
        f"ts={TIME} msg=a job=backup",
        f'ts="{TIME} or later" msg=a',
        '::1 - - [24/Nov/2026:08:00:00 +0000] "GET / HTTP/1.1" 200 1 dyno=1',
        '::1 - - [24/Nov/2026:08:00:00 +0000] "GET / HTTP/1.1" 200 1 job=backup',
    ],
)
def test_a_line_that_needs_more_than_its_pairs_interrupts_a_run(odd):
    ordinary = [f"ts={TIME} msg=a"] * (FEWEST_ROWS + 2)

    parts = [*LineReader().in_runs([*ordinary, odd, *ordinary])]

    assert [list, RecordRun, list, RecordRun, list] == [*map(type, parts)]
    assert [ordinary[0], odd, ordinary[0]] == parts[2]
