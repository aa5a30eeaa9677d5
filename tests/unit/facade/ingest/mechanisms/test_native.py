"""Tests of facade.ingest.protocols.native: the memory of a batch, and the path for many messages."""

import json
import random
import tracemalloc
from collections.abc import Iterator

import pytest

from common.config import Limits
from common.errors import RequestError
from common.protocol.log_message import Message
from facade.compression_and_charsets import JSON, NDJSON
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.protocols import native
from facade.ingest.record_types import ExactBatch, MemberNames
from tests.support.ingest import converted

pytestmark = pytest.mark.usefixtures("endless_turns")


def read(content_type, body, member_names=None, limits=None):
    """Text and fields of the only message, or of each of a batch; the text of each error."""
    parsed = native.parse(content_type, body, limits or Limits(), member_names)
    if not isinstance(parsed, Iterator):
        return converted([parsed], limits)[0][1:3]
    return [item[1:3] if isinstance(item, Message) else item and str(item) for item in converted(parsed, limits)]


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


@pytest.mark.slow
def test_records_are_limited_by_their_bytes():
    """A shipper cannot send them in smaller batches."""
    assert 15_000 == len(read(NDJSON, b'{"log":"a"}\n' * 15_000, MemberNames("log")))
    assert 15_000 == len(read(JSON, b"[%b]" % b",".join([b'{"log":"a"}'] * 15_000), MemberNames("log")))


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
