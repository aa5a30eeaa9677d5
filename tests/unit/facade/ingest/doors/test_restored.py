"""A pushed line comes back as it was, alone and among many of its form."""

import json

import pytest

from common.protocol.log_message import FIELDS_BYTES, fields_of
from common.query.loki import restoring_pushed_lines
from common.query.values.text_normalisation import REMAINDER
from tests.support.bodies import MANY, TIME_NS, TIME_S, post

TIME = "2025-11-24T08:00:00Z"
GAP = "[...]"
MOST_VALUES = 300  # of a line that is restored from its fields


@pytest.fixture
def pushed(log):
    """Returns the stored messages of one stream, whose first `bare` lines have no metadata."""

    def send(*lines, labels=None, metadata=None, time_ns=TIME_NS, bare=0):
        values = [[str(time_ns), line, None if row < bare else metadata] for row, line in enumerate(lines)]
        return log.send(
            post("/loki/api/v1/push", {"streams": [{"stream": labels or {"app": "web"}, "values": values}]})
        ).messages

    return send


def as_pushed(message):
    return restoring_pushed_lines.restore(message.id, message.msg, fields_of(message.fields), "")


def restored(message):
    return as_pushed(message).line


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
        '{"msg":"paid","time":"2025-11-24T09:00:05.123456789+01:00"}',
        '{"msg":"paid","time":"2200-01-01T00:00:00Z"}',
        '{"MESSAGE":"paid","__CURSOR":"s=1","REPLY":[111,107,13]}',
        '{"msg":"paid","_BOOT_ID":"1","REPLY":[111,107,13]}',
        "plain text\n",
    ],
)
def test_an_odd_line_is_restored_and_stored_alike_alone_and_among_ordinary_ones(pushed, odd):
    lines = ['{"msg":"paid","n":1}'] * MANY + [odd]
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
def test_a_value_that_is_the_text_a_field_or_the_time_is_not_stored_twice(pushed, line):
    assert REMAINDER not in pushed(line)[0].fields


def test_the_next_line_of_one_form_may_have_its_values_in_other_places(pushed):
    lines = [f'{{"msg":"a","seen":"{seen}"}}' for seen in ("a", "\\u0061", "b")]
    assert lines == [*map(restored, pushed(*lines))]


def test_a_time_in_a_line_is_restored_although_the_record_gets_that_of_its_arrival(pushed):
    line = '{"msg":"a","time":"2200-01-01T00:00:00Z"}'
    assert line == restored(pushed(line, time_ns=7_258_118_400 * 10**9)[0])


@pytest.mark.parametrize("others", [0, MANY])
@pytest.mark.parametrize(
    "line",
    [
        "x" * 70_000,
        json.dumps({"msg": "paid", "dump": "x" * (2 * FIELDS_BYTES), "n": 1}),
        json.dumps({"msg": "x" * (2 * FIELDS_BYTES) + "\n", "price": "\b"}),
        json.dumps({"msg": "a", "list": ["x" * 70_000]}),
        json.dumps({"msg": "\u00e9" + "x" * 40_000, "dump": "\u00e9" + "y" * 40_000}),
        json.dumps({"msg": "paid"} | {f"k{n}": "x" * 400 for n in range(200)}),
    ],
    ids=["plain", "field", "text", "array", "only the notes are too large", "many values"],
)
def test_a_line_that_is_too_long_comes_back_in_parts(pushed, line, others):
    parts = pushed(*['{"msg":"a"}'] * others, line)[others:]

    assert line == "".join(map(restored, parts))
    assert {"web"} == {as_pushed(part).stream["app"] for part in parts}


@pytest.mark.parametrize(
    "lines",
    [
        [f'{{"msg": "a", "ids": [1, {number}]}}' for number in range(3)],
        [f'{{"msg":"a","time":{TIME_S}.{digits}}}' for digits in ("50", "10", "25")],
        [f'{{"msg":"a","time":"2025-11-24T0{8 - hours}:00:00-0{hours}:00"}}' for hours in (1, 2, 3)],
        ['{"msg":"a"}', '{"msg":"b\\n"}', '{"msg":"c\\r"}'],
    ],
    ids=["arrays with blanks", "spelled times", "offsets", "line ends"],
)
def test_lines_of_one_form_keep_their_own_spellings(pushed, lines):
    assert lines * 8 == [*map(restored, pushed(*lines * 8))]


def test_a_line_whose_fields_leave_no_room_for_the_notes_is_still_exact(pushed):
    long = json.dumps({"msg": "a", "dump": "x" * (FIELDS_BYTES - 40)}, separators=(",", ":"))

    *_, message = pushed(*['{"msg":"a","dump":"x"}'] * 6, long)

    assert len(message.fields) <= FIELDS_BYTES
    assert long == restored(message)


def test_many_lines_have_the_same_notes_about_their_metadata_as_one(pushed):
    line, metadata = '{"msg":"paid","n":1}', {"trace_id": "t"}

    assert pushed(line, metadata=metadata)[0].fields == pushed(*[line] * MANY, metadata=metadata)[0].fields


def test_a_second_line_of_one_form_is_not_taken_for_the_first(pushed):
    """Too few for a batch, so each is compared with the layout of the line before it."""
    forms = [
        ['{"msg":"a","first":1}', '{"msg":"b\\n","first":2}'],
        ['{"msg":"a","second":1}', '{"msg":"b","second":1.50}'],
        ['{"msg":"a","third":"x"}', '{"msg":"b","third":"\\/"}'],
        [f'{{"msg":"a","ts":"{TIME}"}}', '{"msg":"b","ts":"2025-11-24T08:00:01Z"}', '{"msg":"c","ts":"soon"}'],
        [f'{{"msg":"a","time":"2025-11-24T08:00:00.12345678{digit}Z"}}' for digit in (1, 2)],
        ['{"msg":"a","{b}":1}', '{"msg":"a","{b}":2}'],
    ]

    for lines in forms:
        assert lines == [*map(restored, pushed(*lines))]


def test_a_line_that_gets_the_time_of_its_arrival_does_not_use_the_clock_of_the_line_before(pushed):
    pushed(f'{{"msg":"a","seen":1,"time":"{TIME}"}}')
    line = '{"msg":"a","seen":1,"time":"2200-01-01T00:00:00Z"}'

    assert line == restored(pushed(line, time_ns=7_258_118_400 * 10**9)[0])


def test_lines_of_a_batch_may_have_times_in_several_notations_and_keep_their_nanoseconds(pushed):
    times = [f'"{TIME}"', '"2025-11-24T08:00:00.123456789Z"', '"2025-11-24T08:00:00.987654321Z"', TIME_S * 1_000 + 1]
    lines = [f'{{"msg":"a","time":{time}}}' for time in times] * 6

    assert lines == [*map(restored, pushed(*lines))]


def test_a_rare_escape_comes_back_from_the_remainder_also_after_an_ordinary_line(pushed):
    """A line filter relies on indexes, which do not know such escapes."""
    ordinary, rare = pushed('{"msg":"a","key":"x"}', '{"msg":"a","key":"\\b"}')

    assert REMAINDER not in ordinary.fields
    assert "\\b" == fields_of(rare.fields)[REMAINDER]


def test_a_number_that_equals_the_text_stays_a_number(pushed):
    line = '{"msg":"1.50","n":1.50}'

    assert line == restored(pushed(line)[0])


@pytest.mark.parametrize("count", [MOST_VALUES, MOST_VALUES + 2])
def test_a_line_with_more_values_than_fields_is_exact(pushed, count):
    line = json.dumps({"msg": "a"} | {f"{number:x}": 1 for number in range(count - 1)})

    assert line == restored(pushed(line)[0])


def test_labels_and_metadata_come_back_apart_as_texts_and_without_empty_ones(pushed):
    labels, metadata = {"app": "web", "port": 80, "empty": "", "none": None, "": "x"}, {"n": 1, "trace_id": "t"}

    sent = as_pushed(pushed("a", labels=labels, metadata=metadata)[0])

    assert {"app": "web", "port": "80"}.items() <= sent.stream.items()
    assert {"empty", "none", "", "n", "trace_id"}.isdisjoint(sent.stream)
    assert {"n": "1", "trace_id": "t"}.items() <= sent.metadata.items()


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        ({"app": "db"}, {"app_extracted": "db"}),
        ({"detected_level": "WARNING"}, {"detected_level": "warn"}),
        ({"detected_level": "loud"}, {"detected_level": "loud"}),
        ({"mood": "WARNING"}, {"mood": "WARNING"}),
        ({"ok": True}, {"ok": "true"}),
    ],
)
def test_metadata_comes_back_as_loki_has_it_and_changes_no_label(pushed, metadata, expected):
    sent = as_pushed(pushed("a", metadata=metadata)[0])

    assert expected.items() <= sent.metadata.items()
    assert "web" == sent.stream["app"]


def test_only_the_line_of_a_batch_that_has_metadata_gets_it_back(pushed):
    *_, without, last = pushed(*['{"msg":"a"}'] * MANY, metadata={"trace_id": "t"}, bare=MANY - 1)

    assert "trace_id" not in as_pushed(without).metadata
    assert "t" == as_pushed(last).metadata["trace_id"]


def test_labels_far_over_the_limit_lose_the_largest_ones_and_keep_the_service(pushed):
    labels = {"big": "x" * 50_000, "a": "1", "b": "2", "app": "a-long-name-of-a-service"}

    stream = as_pushed(pushed("a", labels=labels)[0]).stream

    assert "big" not in stream
    assert labels["app"] == stream["app"]
    assert "1" == stream["a"]


def test_metadata_that_is_too_large_is_truncated_and_the_labels_and_the_line_stay(pushed):
    sent = as_pushed(pushed("a", metadata={"dump": "x" * 70_000, "id": "7"})[0])

    assert "a" == sent.line
    assert "web" == sent.stream["app"]
    assert "7" == sent.metadata["id"]
    assert GAP in sent.metadata["dump"]


def test_a_line_with_large_fields_keeps_its_text_while_the_notes_fit(pushed):
    line = json.dumps({"msg": "paid", "dump": "x" * (FIELDS_BYTES // 2)})

    (message,) = pushed(line)

    assert "paid" == message.msg
    assert line == restored(message)


def test_a_batch_whose_lines_differ_in_their_metadata_has_the_notes_of_single_lines(pushed):
    line, metadata = '{"msg":"a","n":1}', {"trace_id": "t"}

    first, *_, last = pushed(*[line] * MANY, metadata=metadata, bare=1)

    assert pushed(line)[0].fields == first.fields
    assert pushed(line, metadata=metadata)[0].fields == last.fields


def test_a_label_that_is_no_text_comes_back_from_a_batch_as_from_a_single_line(pushed):
    line, labels = '{"msg":"a","n":1}', {"port": 80}

    assert {"port": "80"}.items() <= as_pushed(pushed(*[line] * MANY, labels=labels)[-1]).stream.items()
    assert pushed(line, labels=labels)[0].fields == pushed(*[line] * MANY, labels=labels)[-1].fields


@pytest.mark.parametrize("time", [TIME, "2025-11-24T08:00:00.123456789Z", "2025-11-24 08:00:00+0000"])
def test_a_batch_with_times_has_the_notes_of_a_single_line(pushed, time):
    line = f'{{"msg":"a","time":"{time}"}}'

    assert pushed(line)[0].fields == pushed(*[line] * MANY)[-1].fields


@pytest.mark.slow
def test_metadata_with_too_many_names_loses_some_and_the_labels_stay(pushed):
    metadata = {f"{number:0120}": "v" * 400 for number in range(300)}

    sent = as_pushed(pushed("a", metadata=metadata)[0])

    assert "web" == sent.stream["app"]
    assert 0 < len(sent.metadata) < len(metadata)
