"""Tests of facade.ingest.json_decoding and .protobuf, which read large bodies piece by piece."""

import json
import random
from itertools import chain

import pytest

from common.errors import RequestError, TooLargeError
from facade.ingest import json_decoding
from facade.ingest.json_decoding import LENIENT, STRICT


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


@pytest.mark.sampled
@pytest.mark.parametrize("dialect", [STRICT, LENIENT])
def test_pieces_have_the_values_of_the_whole(dialect, monkeypatch):
    """As lines, concatenated, in an array, and within an object."""
    monkeypatch.setattr(json_decoding, "CHUNK_BYTES", 40)
    draw = random.Random(2)
    for _ in range(200):
        values = [{"v": random_value(draw)} for _ in range(draw.randint(1, 8))]
        lines = [json.dumps(value).encode() for value in values]
        wrapped = json.dumps({"other": random_value(draw), "list": values}, indent=draw.choice([None, 1])).encode()

        assert repr(values) == repr([*chain.from_iterable(dialect.lines(b"\n".join(lines)))])
        assert values == [*chain.from_iterable(dialect.values(b"".join(lines)))]
        assert values == list(dialect.array(json_decoding.members(wrapped, "list")["list"]))


@pytest.mark.parametrize("body", [b"[1,2]", b"[1] [ ] [2]"])
def test_arrays_may_have_exactly_the_limit_of_items(body):
    assert [1, 2] == list(LENIENT.array(body, 2))
    with pytest.raises(TooLargeError):
        list(LENIENT.array(body, 1))


def test_only_lines_with_content_count_towards_the_limit_of_a_large_body(monkeypatch):
    monkeypatch.setattr(json_decoding, "COUNTED_BYTES", 0)

    assert [1, 2] == [*chain.from_iterable(LENIENT.lines(b"1\n\n\n2\n", 2))]
    with pytest.raises(TooLargeError):
        next(LENIENT.lines(b"1\n2\n3", 2))


@pytest.mark.parametrize("body", [b'{"a":1}{"b":2}', b'{"a":1,2}', b'{"a":1,"a":2}'])
def test_no_member_of_an_envelope_is_lost_silently(body):
    with pytest.raises(RequestError):
        json_decoding.members(body, "a")


def test_an_object_is_not_taken_for_an_empty_array():
    with pytest.raises(RequestError, match="not valid JSON"):
        list(LENIENT.array(b"{}"))
