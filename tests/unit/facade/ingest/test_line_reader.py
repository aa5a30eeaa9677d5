"""Tests of facade.ingest.lines and pairs, without a route: the level, the time and the names that a line gives."""

import pytest

from facade.ingest.lines import LineReader, are_roundings
from facade.ingest.record_times import ns_of
from facade.ingest.records import Dated, LogRecord, Reading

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
