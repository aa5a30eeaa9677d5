"""Tests of facade.ingest.protocols.native: what is accepted as the body of a POST."""

import json
import random
import tracemalloc
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from common import ids
from common.config import Limits
from common.errors import MediaTypeError, RequestError, TooLargeError
from common.protocol.content import MESSAGE_BYTES, Message
from facade.coding import JSON, NDJSON, TEXT
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.protocols import native
from facade.ingest.records import ExactBatch, MemberNames, is_blank, record_of
from tests.support.ingest import converted

pytestmark = pytest.mark.usefixtures("endless_turns")


def read(content_type, body, member_names=None, limits=None):
    """Text and fields of the only message, or of each of a batch; the text of each error."""
    parsed = native.parse(content_type, body, limits or Limits(), member_names)
    if not isinstance(parsed, Iterator):
        return converted([parsed], limits)[0][1:3]
    return [item[1:3] if isinstance(item, Message) else item and str(item) for item in converted(parsed, limits)]


def message(content_type, body):
    """The text of the body of `POST /facade`."""
    return native.parse_legacy(content_type, body, Limits()).text


@pytest.mark.slow
@given(st.text(st.characters(exclude_categories=["Cs"]), min_size=1))
def test_any_text_is_kept_as_it_is(text):
    """Any Unicode text is read as it was sent, escaped or not."""
    assert text == message(JSON, json.dumps({"msg": text}).encode())
    assert text == message("Application/JSON; charset=utf-8", json.dumps({"msg": text}, ensure_ascii=False).encode())


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (b"", "not valid JSON"),
        (b"{", "not valid JSON"),
        (b"\xff", "not valid UTF-8"),
        (b'{"msg": "a"} x', "not valid JSON: Extra data"),
        (b'{"msg": NaN}', "NaN is not JSON"),
        (b'{"x": -Infinity, "msg": "a"}', "-Infinity is not JSON"),
        (b'{"msg": "a", "msg": "b"}', "a key is given twice"),
        (b'{"x": ' + b"9" * 5_000 + b"}", "not valid JSON"),
        (b"[" * 100_000, "not valid JSON"),
        (b'{"msg":' * 100_000, "not valid JSON"),
        (b"[]", "the body must be a JSON object, not an array"),
        (b'"msg"', "the body must be a JSON object, not a string"),
        (b"5", "the body must be a JSON object, not a number"),
        (b"{}", "No message provided"),
        (b'{"msg": ""}', "No message provided"),
        (b'{"text": "a"}', "No message provided"),
        (b'{"msg": 5}', "msg must be a JSON string, not a number"),
        (b'{"msg": true}', "msg must be a JSON string, not a boolean"),
        (b'{"msg": null}', "msg must be a JSON string, not null"),
        (b'{"msg": ["a"]}', "msg must be a JSON string, not an array"),
        (b'{"msg": "\\ud800"}', "msg is not valid Unicode text"),
    ],
)
def test_an_invalid_body_is_refused_with_one_sentence(sent, reason):
    """The error says what is wrong, for everything that json.loads rejects and for what it accepts wrongly."""
    with pytest.raises(RequestError) as caught:
        message(JSON, sent)

    assert reason in str(caught.value)


def test_a_text_or_body_over_its_limit_is_refused_with_both_sizes():
    """The error has the size and the limit; a text at the limit is accepted."""
    text = "é" * (MESSAGE_BYTES // 2)

    assert text == message(JSON, json.dumps({"msg": text}).encode())
    with pytest.raises(TooLargeError, match="msg has 65537 bytes of UTF-8, over the limit of 65536"):
        message(JSON, json.dumps({"msg": text + "x"}).encode())
    with pytest.raises(TooLargeError, match="the body has 1048577 bytes, over the limit of 1048576"):
        message(JSON, b" " * (Limits().body_bytes + 1))


@pytest.mark.parametrize(
    "content_type", [None, "", "text/plain", "application/x-www-form-urlencoded", "application/jsonx"]
)
def test_only_json_is_accepted(content_type):
    """A form, or a body without a media type, is refused."""
    with pytest.raises(MediaTypeError, match="Content-Type must be application/json, not"):
        message(content_type, b'{"msg": "a"}')


@pytest.mark.parametrize(
    ("content_type", "item", "between"), [(JSON, b"1", b","), (JSON, b"[]", b","), (NDJSON, b"1", b"\n")]
)
@pytest.mark.slow
def test_a_batch_with_too_many_items_costs_little_memory(content_type, item, between):
    """The items are counted before they are decoded: 10 MiB of the smallest ones would take hundreds of MiB."""
    joined = between.join([item] * (Limits().batch_bytes // 3))
    sent = joined if content_type == NDJSON else b"[%b]" % joined
    tracemalloc.start()
    try:
        with pytest.raises(RequestError, match="a batch has 1 to 10000 messages, not more"):
            all(native.parse(content_type, sent, Limits()))
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 8 * 2**20


def test_only_the_items_of_a_batch_are_counted():
    """Commas and newlines inside of items, and blank lines, do not count; a batch at the limit is accepted."""
    limits = Limits(batch_messages=3)
    array = b'[{"msg": "a,b,c", "fields": {"x": 1, "y": 2}}, {"msg": "d"} , {"msg": "e"}]'
    lines = b'\n \n{"msg": "a"}\r\n\n\t{"msg": "b"}\n{"msg": "c"}\n\n'

    assert [("a,b,c", '{"x":1,"y":2}'), ("d", ""), ("e", "")] == read(JSON, array, limits=limits)
    assert [("a", ""), ("b", ""), ("c", "")] == read(NDJSON, lines, limits=limits)
    for empty, content_type in ((b"[]", JSON), (b" \n", NDJSON), (b"", NDJSON)):
        with pytest.raises(RequestError, match="a batch has 1 to 3 messages, not 0"):
            read(content_type, empty, limits=limits)


@pytest.mark.parametrize(
    "body",
    [
        b'{"msg":"a"}{"msg":"b"}',
        b'\n {"msg":"a"} {"msg":"b"}',
        b'{"msg":"a"}\r\n \n{"msg":"b"}\n',
        b'\x1e{"msg":"a"}\n\x1e{"msg":"b"}\n',
    ],
)
@pytest.mark.parametrize("content_type", [JSON, "application/x-ndjson", "application/jsonl", "application/json-seq"])
def test_objects_may_follow_each_other(content_type, body):
    """Whatever stands between them: `curl -d @file` removes the line ends."""
    if content_type == JSON:
        body = body.lstrip(b"\x1e")
    assert [("a", ""), ("b", "")] == read(content_type, body)


def test_what_follows_an_object_and_is_none_is_an_error_of_its_own():
    """The messages before it are stored."""
    first, second, third = read(NDJSON, b'{"msg":"a"} x\n{"msg":"b"}')

    assert [("a", ""), ("b", "")] == [first, third]
    assert "the body is not valid JSON" in second
    with pytest.raises(RequestError, match="a batch has 1 to 3 messages, not more"):
        read(NDJSON, b'{"msg":"a"}{"msg":"a"}\n' * 2, limits=Limits(batch_messages=3))


@pytest.mark.parametrize(
    ("content_type", "encoding"),
    [
        ("application/json; charset=ISO-8859-1", "utf-8"),  # a wrong label
        ("application/json; charset=ISO-8859-1", "latin-1"),
        ("application/json; charset=utf-16", "utf-16"),
        ("application/json", "utf-16"),
        ("application/json", "utf-8-sig"),
        ("application/x-ndjson; charset=utf-8", "utf-16-le"),
    ],
)
def test_json_is_read_in_its_encoding(content_type, encoding):
    """What is valid UTF-8 is UTF-8 whatever its label says, and UTF-16 shows itself."""
    body = '{"msg":"café"}'.encode(encoding)

    assert ("café", "") in (found := read(content_type, body)) or ("café", "") == found


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (b'{"log":"a\\n","n":1}', ("a", '{"n":1}')),
        (b'{"log":"a","n":NaN,"m":-Infinity}', ("a", '{"n":"NaN","m":"-Infinity"}')),
        (b'{"log":"a\tb","n":1,"n":2}', ("a\tb", '{"n":2,"n_2":1}')),
        (b'{"log":"caf\xe9"}', ("café", "")),
        (b'{"log":{"a":1}}', ('{"a":1}', "")),
        (b'{"level":"x"}', ('{"level":"x"}', '{"level":"x"}')),
        (b'{"log":null,"level":"x"}', ('{"log":null,"level":"x"}', '{"level":"x"}')),
        (b'{"log":"\\n"}', None),
        (b'{"log":"","file":"app.log"}', None),
        (b'{"log":" ","stream":"stdout","kubernetes":{"pod":"web-1"},"log.file.path":"/a"}', None),
        (b'{"log":"","user":"7"}', ('{"log":"","user":"7"}', '{"user":"7"}')),
        (b'{"log":"cut \\ud83d"}', ("cut \N{REPLACEMENT CHARACTER}", "")),
        (b'{"log":"GET \\x22/\\x22 \\\\x22"}', ('GET "/" \\x22', "")),
        (rb'{"log":"caf\xC3\xA9 caf\xe9 \x5Cx41"}', (r"café café \x41", "")),
        (b"5", "a record must be a JSON object, not a number"),
        (b"{", "the body is not valid JSON"),
    ],
)
def test_an_odd_value_never_costs_a_record(record, expected):
    """Only what is no record at all is an error, and it costs itself alone; an empty line is left out."""
    lines = [b'{"log":"first"}', record, b'{"log":"last"}']
    bodies_of_both = [(NDJSON, b"\n".join(lines))]
    if record != b"{":  # then an array has no end
        bodies_of_both.append((JSON, b"[%b]" % b",".join(lines)))
    for content_type, body in bodies_of_both:
        found = read(content_type, body, MemberNames("log"))

        assert [("first", ""), ("last", "")] == found[::2]
        assert found[1] == expected or expected in found[1]


def test_a_number_of_any_length_is_kept_as_far_as_it_fits():
    """Python reads no number of over 4,300 digits."""
    found = read(JSON, b'{"log":"a","n":' + b"9" * 70_000 + b"}", MemberNames("log"))

    assert found[1].startswith('{"n":"99999')
    assert found[1].endswith('99","threefold.cut":"n"}')


@pytest.mark.parametrize(
    "body", [b'[{"log":"a"},{"log":"b"}]\n[{"log":"c"}]', b'[{"log":"a"},\n{"log":"b"},{"log":"c"}]']
)
def test_an_array_may_be_sent_as_lines(body):
    """Some shippers do."""
    assert [("a", ""), ("b", ""), ("c", "")] == read(NDJSON, body, MemberNames("log"))


@pytest.mark.slow
def test_records_are_limited_by_their_bytes():
    """A shipper cannot send them in smaller batches."""
    assert 15_000 == len(read(NDJSON, b'{"log":"a"}\n' * 15_000, MemberNames("log")))
    assert 15_000 == len(read(JSON, b"[%b]" % b",".join([b'{"log":"a"}'] * 15_000), MemberNames("log")))


@pytest.mark.parametrize("mark", ["\ufeff", ""])
def test_a_text_in_utf_16_is_read_or_refused(mark):
    """By its mark; without one it would be stored as garbage."""
    body = f"{mark}disk full".encode("utf-16-le")
    if mark:
        assert ("disk full", "") == read(TEXT, body)
    else:
        with pytest.raises(RequestError, match="looks like UTF-16 without a byte order mark: name its charset"):
            read(TEXT, body)


def test_a_name_with_dots_finds_a_nested_member():
    """For the text and for the time."""
    record = b'{"log":{"message":"a","level":"x"},"event":{"created":"2026-11-24T08:00:00Z"}}'
    member_names = MemberNames("log.message", "event.created")
    (found,) = converted([native.parse(JSON, record, Limits(), member_names)])

    assert "a" == found.msg
    assert '{"log.level":"x"}' == found.fields
    assert 1_795_507_200_000 == ids.time_ms(found.id)


@pytest.mark.parametrize("first", [b"[INFO] started", b"[1]"])
def test_a_first_line_that_begins_like_an_array_costs_itself_alone(first):
    """The lines after it are stored."""
    assert [("a", "")] == read(NDJSON, first + b'\n{"log":"a"}', MemberNames("log"))[1:]


@pytest.mark.parametrize("body", ['\ufeff{"log":"a"}\r\n\ufeff{"log":"b"}', r'{"log":"\x61"}{"log":"\x62"}'])
def test_records_that_were_joined_are_read_as_each_alone(body):
    """Files of Windows after `cat`, and lines of nginx after `curl -d`."""
    assert [("a", ""), ("b", "")] == read(NDJSON, body.encode(), MemberNames("log"))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_a_text_is_read_by_its_mark(encoding):
    """That of UTF-32 begins like that of UTF-16."""
    assert ("café", "") == read(TEXT, "\ufeffcafé".encode(encoding))


@pytest.mark.slow
@pytest.mark.parametrize(
    "member_names", [MemberNames("log", "time"), MemberNames("log"), MemberNames("log", "k.t", "id")]
)
def test_a_record_of_a_batch_is_read_as_it_is_alone(member_names):
    """Also beside blank lines, odd texts and odd times."""
    draw = random.Random(3)
    odd = [{"log": text} for text in ("", " \n", None, 5, {"a": 1}, "a\r\n", "b\r")] + [{"time": "soon"}, {"time": 0}]
    records = [
        {"time": "2025-11-24T08:00:00Z", "log": f"line {number}\n", "k": {"t": 1763971200, "pod": "p"}, "id": number}
        | (draw.choice(odd) if draw.random() < 0.03 else {})
        for number in range(1_200)
    ]
    lines = [json.dumps(value).encode() for value in (*records, [], {"log": ""})]

    assert [read(NDJSON, line, member_names)[0] for line in lines[:-2]] == read(
        NDJSON, b"\n".join(lines), member_names
    )[:-2]
    assert ["a record must be a JSON object, not an array", None] == read(NDJSON, b"\n".join(lines), member_names)[-2:]


ODD_VALUES = ["", "é\n", "a b", "\ud800", "x" * 70_000, None, 0, 1e30, 1e-7, 1.5, True, 10**30, [], [1], {}, {"": 1}]


@pytest.mark.sampled
@pytest.mark.parametrize("member_names", [None, MemberNames("msg", key_field="key")])
@pytest.mark.parametrize(
    "member",
    [
        "msg",
        "key",
        "fields",
        pytest.param("other", marks=pytest.mark.slow),
        pytest.param("fields.a", marks=pytest.mark.slow),
    ],
)
def test_a_message_among_many_ordinary_ones_is_read_as_it_is_alone(member, member_names):
    """Ordinary messages are converted column by column."""

    def items(values):
        parsed = native.parse(NDJSON, "\n".join(map(json.dumps, values)).encode(), Limits(), member_names)
        return [item[1:4] if isinstance(item, Message) else str(item) for item in converted(parsed)]

    ordinary = {"msg": "text", "key": "k", "fields": {"a": 1.5, "b": "é"}}
    changes = [{"fields": {"a": value}} if member == "fields.a" else {member: value} for value in ODD_VALUES]
    without = {name: value for name, value in ordinary.items() if name != member}
    for odd in [without, *(ordinary | change for change in changes)]:
        assert items([ordinary]) * FEWEST_ROWS + items([odd]) == items([ordinary] * FEWEST_ROWS + [odd])
        assert items([odd]) * FEWEST_ROWS == items([odd] * FEWEST_ROWS)


TIGHT = Limits(message_bytes=8, fields=2, fields_bytes=100, key_characters=4)


@pytest.mark.parametrize(
    ("odd", "is_valid"),
    [
        ({"msg": "éééé", "key": "kkkk", "fields": {"a": 1, "b": 2}}, True),
        ({"fields": {"a": 1, "b": 2, "c": None}}, True),
        ({"msg": "éééée"}, False),
        ({"msg": ""}, False),
        ({"msg": 5}, False),
        ({"key": "kkkkk"}, False),
        ({"key": "k k"}, False),
        ({"key": ""}, False),
        ({"fields": {"a": 1, "b": 2, "c": 3}}, False),
        ({"fields": {"a": "x" * 100}}, False),
        ({"fields": {"a": [1]}}, False),
        ({"fields": {"": 1}}, False),
    ],
    ids=str,
)
def test_a_message_among_many_ordinary_ones_has_the_limits_of_a_single_one(odd, is_valid):
    ordinary = {"msg": "a", "key": "k"}
    body = json.dumps([ordinary] * FEWEST_ROWS + [ordinary | odd]).encode()
    *others, last = converted(native.parse("application/json", body, TIGHT), TIGHT)
    assert is_valid != isinstance(last, RequestError)
    assert ["a"] * FEWEST_ROWS == [message.msg for message in others]


def test_a_further_member_of_a_message_among_many_becomes_a_field():
    body = json.dumps([{"msg": "a"}] * FEWEST_ROWS + [{"msg": "a", "user": "ada"}]).encode()
    assert '{"user":"ada"}' == converted(native.parse("application/json", body, Limits()))[-1].fields


def test_the_key_of_a_header_and_that_of_a_message_must_agree():
    assert "k" == native.key_of('"k"', "k", Limits())
    with pytest.raises(RequestError, match="differ"):
        native.key_of("other", "k", Limits())


@pytest.mark.parametrize(("given", "key"), [("k", "k"), (7, "7"), ("k k", ""), ("kkkkk", ""), (1.5, "")])
def test_a_key_of_a_shipper_that_is_not_valid_stays_a_field(given, key):
    record = record_of({"log": "a", "id": given}, MemberNames("log", key_field="id"), 4)
    assert key == record.key
    assert ({} if key else {"id": given}) == record.fields


@pytest.mark.parametrize(
    ("fields", "is_skipped"),
    [
        ({"host": {"name": "a"}, "stream": "stdout"}, True),
        ({"user": ""}, True),
        ({"user": 0}, False),
        ({"a": {"b": 1}}, False),
    ],
)
def test_an_empty_text_is_a_blank_line_only_if_its_fields_say_just_where_it_was_read(fields, is_skipped):
    assert is_skipped == is_blank("\n", fields, "log")


def test_many_objects_that_follow_each_other_are_a_batch():
    assert FEWEST_ROWS == len(read(JSON, b'{"msg":"a"}' * FEWEST_ROWS))
    assert FEWEST_ROWS == len(read(JSON, b'{"log":"a"}' * FEWEST_ROWS, MemberNames("log")))


@pytest.mark.parametrize(
    "odd",
    [
        b'{"msg":"a","fields":{"n":1e-07}}',
        b'{"msg":"a","fields":{"n":1e999}}',
        b'{"msg":"a","fields":{"n":1.50}}',
        b'{"msg":"a","fields":{"n":1.50,"threefold.numbers":"x"}}',
        b"5",
    ],
)
def test_an_unusual_number_is_stored_or_refused_alike_alone_and_among_many(odd):
    (alone,) = read(NDJSON, odd)

    assert alone == read(NDJSON, b'{"msg":"a"}\n' * FEWEST_ROWS + odd + b"\n")[-1]


def test_fields_may_have_exactly_their_limit_whatever_the_spelling_of_their_numbers():
    body, kept = b'{"msg":"a","fields":{"n":1.50}}', '{"n":1.5}'

    assert kept == native.parse(JSON, body, Limits(fields_bytes=len(kept))).fields
    with pytest.raises(TooLargeError):
        native.parse(JSON, body, Limits(fields_bytes=len(kept) - 1))


def test_a_single_message_may_have_exactly_the_limit_of_its_body():
    body, limits = b'{"msg":"a"}'.ljust(1_024), Limits(body_bytes=1_024)

    assert "a" == native.parse(JSON, body, limits).text
    with pytest.raises(TooLargeError):
        native.parse(JSON, body + b" ", limits)


def test_the_plain_text_of_a_shipper_is_truncated_instead_of_being_refused():
    text, _ = read(TEXT, b"a" * 100, MemberNames("log"), Limits(message_bytes=10))

    assert "a" * 10 == text


def test_the_plain_text_of_a_shipper_must_not_be_empty():
    with pytest.raises(RequestError, match="No message"):
        native.parse(TEXT, b"", Limits(), MemberNames("log"))


def test_a_single_blank_record_of_a_shipper_is_a_batch_with_nothing_to_store():
    assert [None] == read(JSON, b'{"log":""}', MemberNames("log"))


@pytest.mark.parametrize(("content_type", "body"), [(JSON, b'[{"msg":"a"},\n{"ms'), (NDJSON, b'[{"msg":"a"},{"ms\n')])
def test_a_truncated_array_is_refused_whole(content_type, body):
    with pytest.raises(RequestError, match="JSON"):
        read(content_type, body)


def test_no_message_beyond_the_limit_of_a_batch_is_yielded():
    items = native.parse(NDJSON, b'{"msg":"a"}\n' * 3, Limits(batch_messages=2))

    with pytest.raises(RequestError, match="1 to 2"):
        next(items)


@pytest.mark.parametrize("number", ["1e999", "1e+30", "1e-07"])
@pytest.mark.parametrize("usual", ["1.5", "1.50"])
def test_an_unusual_number_beside_usual_ones_is_read_as_it_is_alone(usual, number):
    line = f'{{"msg":"a","fields":{{"a":{usual},"b":{number},"c":"text"}}}}\n'.encode()

    assert read(NDJSON, line) * FEWEST_ROWS == read(NDJSON, line * FEWEST_ROWS)


def test_many_ordinary_messages_are_converted_together_with_or_without_keys():
    for key in ("", '"key":"k",'):
        line = f'{{"msg":"a",{key}"fields":{{"a":1.5,"b":1.50,"c":"text"}}}}\n'.encode()
        assert [ExactBatch] == [*map(type, native.parse(NDJSON, line * FEWEST_ROWS, Limits()))]
