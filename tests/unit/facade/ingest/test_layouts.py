"""Tests of facade.ingest.layouts and runs: a pushed line comes back as it was, alone and among many of its form."""

import json

import pytest

from common.config import Limits
from common.protocol.content import FIELDS_BYTES
from common.query.loki import notes
from common.query.text import REMAINDER, fields_of
from facade.ingest.fields import FEWEST_ROWS, GAP
from facade.ingest.formats import loki
from facade.ingest.maker import MessageMaker
from facade.ingest.runs import RunReader
from tests.support.ingest import converted

TIME, NOW_MS = "2026-11-24T08:00:00Z", 1_795_507_200_000
NOW_NS = NOW_MS * 10**6


def pushed(*lines, labels=None, metadata=None, time_ns=NOW_NS):
    """The messages of one stream."""
    values = [[str(time_ns), line, metadata] for line in lines]
    body = json.dumps({"streams": [{"stream": labels or {"app": "web"}, "values": values}]}).encode()
    maker = MessageMaker(now_ms=lambda: NOW_MS + 60_000)
    return converted(RunReader(Limits(), storable_ns=maker.storable_ns()).read_all(loki.parse_json(body)), maker=maker)


def restored(message):
    return notes.restore(message.id, message.msg, fields_of(message.fields), "").line


@pytest.mark.parametrize(
    "odd",
    [
        '{"msg":"paid\\n","n":1}',
        '{"msg":"p\\u0061id","n":1}',
        '{"msg":"paid","n":1.50}',
        '{"msg":"paid","n":"1"}',
        '{"msg":"paid","n":[1, 2]}',
        '{"msg":"paid","n":1}\r\n',
        '{"msg": "paid", "n": 1}',
        '{"msg":"paid","n":1,"n":2}',
        '{"msg":"paid","app":"other"}',
        '{"msg":"paid","threefold.layout":"x"}',
        '{"msg":"paid","time":"2026-11-24T09:00:05.123456789+01:00"}',
        '{"msg":"paid","time":"2200-01-01T00:00:00Z"}',
        "plain text\n",
    ],
)
def test_an_odd_line_is_restored_and_stored_alike_alone_and_among_ordinary_ones(odd):
    lines = ['{"msg":"paid","n":1}'] * FEWEST_ROWS + [odd]
    messages = pushed(*lines)
    (alone,) = pushed(odd)
    assert lines == [*map(restored, messages)]
    assert odd == restored(alone)
    assert alone.msg == messages[-1].msg
    assert alone.fields == messages[-1].fields


@pytest.mark.parametrize(
    "line",
    ['{"msg":"paid\\n","n":1}', '{"msg":"paid","app":"other","ids":[1,2]}', f'{{"msg":"a","time":"{TIME}"}}', "a\n"],
)
def test_a_value_that_is_the_text_a_field_or_the_time_is_not_stored_twice(line):
    assert REMAINDER not in pushed(line)[0].fields


def test_the_next_line_of_one_form_may_have_its_values_in_other_places():
    lines = [f'{{"msg":"a","seen":"{seen}"}}' for seen in ("a", "\\u0061", "b")]
    assert lines == [*map(restored, pushed(*lines))]


def test_a_time_in_a_line_is_restored_although_the_record_gets_that_of_its_arrival():
    line = '{"msg":"a","time":"2200-01-01T00:00:00Z"}'
    assert line == restored(pushed(line, time_ns=7_258_118_400 * 10**9)[0])


def test_a_line_that_is_too_long_loses_only_the_middle_of_its_long_value():
    (message,) = pushed(json.dumps({"msg": "paid", "dump": "x" * (2 * FIELDS_BYTES), "n": 1}))
    members = json.loads(restored(message))
    assert len(message.fields) <= FIELDS_BYTES
    assert GAP in members.pop("dump")
    assert {"msg": "paid", "n": 1} == members


@pytest.mark.parametrize(
    "lines",
    [
        [f'{{"msg": "a", "ids": [1, {number}]}}' for number in range(3)],
        [f'{{"msg":"a","time":1795507200.{digits}}}' for digits in ("50", "10", "25")],
        [f'{{"msg":"a","time":"2026-11-24T0{8 - hours}:00:00-0{hours}:00"}}' for hours in (1, 2, 3)],
        ['{"msg":"a"}', '{"msg":"b\\n"}', '{"msg":"c\\r"}'],
    ],
    ids=["arrays with blanks", "spelled times", "offsets", "line ends"],
)
def test_lines_of_one_form_keep_their_own_spellings(lines):
    assert lines * 8 == [*map(restored, pushed(*lines * 8))]


@pytest.mark.parametrize("end", ["", "\n"])
def test_a_line_whose_text_is_too_long_loses_only_the_middle_of_it(end):
    (message,) = pushed(json.dumps({"msg": "x" * (2 * FIELDS_BYTES) + end, "price": "\b"}))

    assert {"msg": message.msg + end, "price": "\b"} == json.loads(restored(message))


def test_a_line_whose_fields_leave_no_room_for_the_notes_is_still_exact():
    long = json.dumps({"msg": "a", "dump": "x" * (FIELDS_BYTES - 40)}, separators=(",", ":"))

    *_, message = pushed(*['{"msg":"a","dump":"x"}'] * 6, long)

    assert len(message.fields) <= FIELDS_BYTES
    assert long == restored(message)


def test_many_lines_have_the_same_notes_about_their_metadata_as_one():
    line, metadata = '{"msg":"paid","n":1}', {"trace_id": "t"}

    assert pushed(line, metadata=metadata)[0].fields == pushed(*[line] * FEWEST_ROWS, metadata=metadata)[0].fields
