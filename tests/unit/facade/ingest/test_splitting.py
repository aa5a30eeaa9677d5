"""Tests of facade.ingest.jsontext and .protobuf, which read large bodies piece by piece."""

import json
import random
from itertools import chain

import pytest

from common.errors import RequestError, TooLargeError
from facade.coding import PROTOBUF
from facade.ingest import jsontext
from facade.ingest.formats import otlp, protobuf
from facade.ingest.jsontext import LENIENT, STRICT
from tests.support.ingest import field, otlp_record, otlp_request


def random_value(draw, depth=0):
    """A JSON value whose strings look like syntax; some have a lone surrogate, which only the slow path reads."""
    match draw.randrange(4 if depth < 3 else 2):
        case 0:
            return "".join(draw.choices([*'[]{},:"\\ a\n', "}{", "\ud800"], k=draw.randrange(5)))
        case 1:
            return draw.choice([None, 1.0, 1e-7, draw.randint(-(2**66), 2**66)])
        case 2:
            return [random_value(draw, depth + 1) for _ in range(draw.randrange(3))]
    return {name: random_value(draw, depth + 1) for name in draw.sample("abc", draw.randrange(3))}


@pytest.mark.parametrize("dialect", [STRICT, LENIENT])
def test_pieces_have_the_values_of_the_whole(dialect, monkeypatch):
    """As lines, concatenated, in an array, and within an object."""
    monkeypatch.setattr(jsontext, "CHUNK_BYTES", 40)
    draw = random.Random(2)
    for _ in range(200):
        values = [{"v": random_value(draw)} for _ in range(draw.randint(1, 8))]
        lines = [json.dumps(value).encode() for value in values]
        wrapped = json.dumps({"other": random_value(draw), "list": values}, indent=draw.choice([None, 1])).encode()

        assert repr(values) == repr([*chain.from_iterable(dialect.lines(b"\n".join(lines)))])
        assert values == [*chain.from_iterable(dialect.values(b"".join(lines)))]
        assert values == list(dialect.array(jsontext.members(wrapped, "list")["list"]))


@pytest.mark.parametrize("body", [b"[1,]", b"[1", b"[[1]", b"[1}", b"[1] x", b"[1],[2]", b'["a]', b"[1 2]", b"{}"])
def test_a_malformed_array_is_refused(body):
    """It is never taken for a shorter one."""
    with pytest.raises(RequestError, match="not valid JSON"):
        list(LENIENT.array(body))


def test_a_repeated_name_rejects_only_its_message():
    """Also beside an escaped colon."""
    error, valid = STRICT.array(rb'[{"a":1,"a":"\u003A"},{"a":1}]')

    assert "given twice" in str(error)
    assert valid == {"a": 1}


def test_the_values_of_a_record_are_limited_and_not_its_text():
    """A long text is truncated later."""
    text = "[1,2]," * 110_000
    wide, long = chain.from_iterable(LENIENT.lines(f'{{"a":[{text}0]}}\n{{"a":"{text}"}}'.encode()))

    assert "a record is over the limit of 100000 values" == str(wide)
    assert {"a": text} == long
    assert [text] == [record.text for record in otlp.parse(PROTOBUF, otlp_request({}, otlp_record(text)))]
    with pytest.raises(TooLargeError, match="100000 values"):
        list(otlp.parse(PROTOBUF, otlp_request({}, field(2, field(6, b"") * 110_000))))


def test_unknown_protobuf_fields_are_skipped():
    """Of every wire type, and with long tags."""
    unknown = b"\x18\xff\x01" + b"\x21" + bytes(8) + b"\x2d" + bytes(4) + b"\x82\x01\x01x"

    assert [b"a" * 300, b""] == list(protobuf.fields(field(2, b"a" * 300) + unknown + field(2, b""), 2))


@pytest.mark.parametrize("body", [b"\x0a\x05a", b"\x0a", b"\x00\x00", b"\x0f", otlp_request({}, field(2, b"\xff"))])
def test_malformed_protobuf_is_refused(body):
    """At any level."""
    with pytest.raises(RequestError, match="not valid protobuf"):
        list(otlp.parse(PROTOBUF, body))
