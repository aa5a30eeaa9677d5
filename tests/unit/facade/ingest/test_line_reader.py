"""Tests of facade.ingest.parsing, without a route: the level, the time and the names that a line gives."""

import pytest

from common.formats.timestamps import Timestamps
from common.query.text import SERVICE_NOTE
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.parsing.lines import LineReader, are_roundings, may_have_layers
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.records import Dated, LogRecord, ParsedBatch, Reading

TIME, TIME_NS = "2026-11-24T08:00:00Z", 1_795_507_200 * 10**9
ACCESS = '::1 - - [24/Nov/2026:08:00:00 +0000] "GET / HTTP/1.1" 200 1'
HOUR_NS = 3_600 * 10**9


def read(text, fields=None, **attributes):
    return LineReader().read(LogRecord(text, fields or {}, **attributes))


def test_the_time_of_a_line_precedes_that_of_its_neighbours():
    assert TIME_NS == ns_of(read(f"{TIME} a", nearby_time=TIME_NS + 1).time)
    assert TIME_NS + 1 == read("a", nearby_time=TIME_NS + 1).time


@pytest.mark.parametrize(
    ("delay_ms", "is_rounding"), [(-501, False), (-500, True), (0, True), (999, True), (1_000, False)]
)
def test_whole_seconds_may_be_a_rounded_or_a_truncated_time(delay_ms, is_rounding):
    assert [is_rounding] == are_roundings([TIME_NS], [delay_ms * 10**6])


def test_pairs_displace_no_other_field():
    record = LineReader(most_fields=8).read(LogRecord("done " + " ".join(f"p{n}={n}" for n in range(9)), {"own": 1}))
    assert "p0" in record.fields
    assert len(record.fields) <= 8


def test_serilog_means_info_only_if_nothing_else_names_a_level():
    assert "info" == read("paid", time=TIME, time_field="@t").fields["level"]
    assert "level" not in read("ERROR failed", time=TIME, time_field="@t").fields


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
def test_a_line_that_needs_more_than_its_pairs_interrupts_a_batch(odd):
    ordinary = [f"ts={TIME} msg=a"] * (FEWEST_ROWS + 2)

    parts = [*LineReader().in_batches([*ordinary, odd, *ordinary])]

    assert [list, ParsedBatch, list, ParsedBatch, list] == [*map(type, parts)]
    assert [ordinary[0], odd, ordinary[0]] == parts[2]


@pytest.mark.parametrize("line", [ACCESS, f"ts={TIME} msg=a n=1", f'ts={TIME} msg="1=2 is false"'])
def test_a_batch_of_lines_has_the_fields_and_the_time_of_a_single_one(line):
    first, batch, last = LineReader().in_batches([line] * (FEWEST_ROWS + 2))

    assert [line] == first == last
    assert [read(line).fields] * FEWEST_ROWS == batch.fields
    assert [TIME_NS] * FEWEST_ROWS == batch.ns()


@pytest.mark.parametrize(
    ("line", "count"),
    [
        (f"ts={TIME} msg=a", FEWEST_ROWS + 1),
        ("plain", FEWEST_ROWS + 2),
        ("msg=a n=1", FEWEST_ROWS + 2),
        (f"ts={TIME} msg=a user=\x1b[1mada", FEWEST_ROWS + 2),
    ],
)
def test_few_undated_or_coloured_lines_are_no_batch(line, count):
    assert [[line] * count] == [*LineReader().in_batches([line] * count)]


@pytest.mark.parametrize(
    ("text", "may_have"), [("disk full", False), ('{"a":1}', True), ("a=1 b=2", True), (ACCESS, True)]
)
def test_only_a_text_with_a_structure_may_have_layers(text, may_have):
    assert may_have == may_have_layers(text)


@pytest.mark.parametrize(
    ("line", "reading", "text"),
    [
        ('{"msg": "a"}', Reading.KEEP, '{"msg": "a"}'),
        ('{"msg": "a"}', Reading.SPLIT, "a"),
        ('{"n": 1}', Reading.SPLIT, '{"n": 1}'),
        ('{"n": 1}', Reading.DOCKER, '{"n":1}'),
        ('{"log": "{\\"msg\\": \\"a\\"}"}', Reading.SPLIT, '{"msg": "a"}'),
    ],
)
def test_the_reading_decides_which_text_of_a_json_line_is_stored(line, reading, text):
    assert text == read(line, reading=reading).text


def test_the_time_of_a_member_is_that_of_the_application_and_keeps_its_name():
    record = read(f'{{"msg":"a","ts":"{TIME}"}}')

    assert TIME_NS == ns_of(record.time)
    assert "ts" == record.time_field
    assert Dated.LOGGED is record.dated
    assert {} == record.fields


def test_a_time_that_is_not_taken_leaves_the_name_and_is_a_field_only_if_it_differs():
    line = f'{{"msg":"a","ts":"{TIME}"}}'

    same, other = (read(line, time=TIME_NS + delay_ns, dated=Dated.LOGGED) for delay_ns in (999_999, 1_000_000))

    assert {} == same.fields
    assert {"ts": TIME} == other.fields
    assert "time" == other.time_field


def test_a_time_without_a_zone_replaces_one_that_is_only_guessed():
    record = read('{"msg":"a","ts":"2026-11-24T08:00:00"}', time=TIME_NS + HOUR_NS, dated=Dated.GUESSED)

    assert TIME_NS == ns_of(record.time)


def test_the_time_of_syslog_is_a_guess_and_belongs_only_to_its_record():
    reader = LineReader(Timestamps(now_ns=lambda: TIME_NS))
    line = "<14>Nov 24 08:00:00 web-1 shop[7]: paid"

    first = reader.read(LogRecord(line, {}))
    second = reader.read(LogRecord('{"msg":"a"}', {}))
    shipped = reader.read(LogRecord(line, {}, TIME_NS + 1))

    assert TIME_NS == ns_of(first.time)
    assert Dated.GUESSED is first.dated
    assert "shop" == first.fields["program"]
    assert not second.time
    assert TIME_NS + 1 == shipped.time
    assert Dated.SHIPPED is shipped.dated


def test_the_labels_come_first_only_if_the_members_of_a_line_would_displace_them():
    def names(most_fields):
        return [*LineReader(most_fields=most_fields).read(LogRecord('{"a":1,"b":2}', {}, shared={"app": "web"})).fields]

    assert ["a", "b"] == names(3)
    assert ["app", "a", "b"] == names(2)


def test_the_job_in_a_line_is_told_from_that_of_a_shipper():
    assert SERVICE_NOTE in read('{"msg":"a","job":"backup"}').fields
    assert SERVICE_NOTE not in read('{"msg":"a"}', {"job": "backup"}).fields


@pytest.mark.parametrize(
    ("text", "fields", "attributes"),
    [
        ("a", {"at": "error", "s": "x"}, {}),
        ("INFO started", {"PRIORITY": "6"}, {}),
        ("a", {"@l": "Verbose?"}, {"time_field": "@t"}),
        ("a", {"status": "error", "service": "web"}, {"shared": {"level": "info"}}),
    ],
)
def test_no_level_is_added_without_its_logger_or_beside_a_usual_one(text, fields, attributes):
    assert fields == read(text, fields, **attributes).fields


def test_a_relayed_line_of_syslog_has_the_time_of_its_outer_prefix():
    record = read(f'{TIME} relay-1 relay[1]: {{"msg":"2026-11-24T07:00:00Z web-1 shop[7]: paid"}}')

    assert TIME_NS == ns_of(record.time)


def test_an_access_line_with_an_impossible_date_keeps_the_guessed_time():
    record = read(ACCESS.replace("24/Nov", "31/Nov"), time=TIME_NS, dated=Dated.GUESSED)

    assert TIME_NS == record.time


def test_a_time_that_is_not_rfc_3339_does_not_interrupt_a_batch():
    _, batch, _ = LineReader().in_batches(['ts="2026/11/24 08:00:00" msg=a'] * (FEWEST_ROWS + 2))

    assert TIME_NS == batch.ns()[0]
