"""Tests of facade.ingest.parsing.record_text_parser: which lines are read by column."""

import pytest

from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.parsing.record_text_parser import LineReader, may_have_layers
from facade.ingest.record_types import LogRecord, ParsedBatch

TIME, TIME_NS = "2026-11-24T08:00:00Z", 1_795_507_200 * 10**9
ACCESS = '::1 - - [24/Nov/2026:08:00:00 +0000] "GET / HTTP/1.1" 200 1'


def read(text, fields=None, **attributes):
    return LineReader().read(LogRecord(text, fields or {}, **attributes))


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


def test_the_labels_come_first_only_if_the_members_of_a_line_would_displace_them():
    def names(most_fields):
        return [*LineReader(most_fields=most_fields).read(LogRecord('{"a":1,"b":2}', {}, shared={"app": "web"})).fields]

    assert ["a", "b"] == names(3)
    assert ["app", "a", "b"] == names(2)


def test_a_time_that_is_not_rfc_3339_does_not_interrupt_a_batch():
    _, batch, _ = LineReader().in_batches(['ts="2026/11/24 08:00:00" msg=a'] * (FEWEST_ROWS + 2))

    assert TIME_NS == batch.ns()[0]
