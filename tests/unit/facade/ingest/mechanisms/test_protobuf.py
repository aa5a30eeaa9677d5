"""Tests of facade.ingest.protocols.protobuf: how a message is taken apart."""

import pytest
from google.protobuf.struct_pb2 import ListValue

from common.errors import TooLargeError
from facade.ingest.protocols import protobuf
from tests.support.ingest import field


def test_fields_of_other_numbers_and_types_are_skipped():
    varint, fixed_64, fixed_32 = b"\x08" + b"\xff" * 9 + b"\x01", b"\x09" + bytes(8), b"\x0d" + bytes(4)
    message = varint + field(1, b"a") + fixed_64 + field(2, b"other") + fixed_32 + field(1, b"b" * 200)
    long_tag = b"\x82\x01\x01x"
    message += long_tag + field(1, b"")

    assert [b"a", b"b" * 200, b""] == [*map(bytes, protobuf.fields(message, 1))]


def test_a_piece_has_the_fields_that_fit_or_a_single_longer_one():
    long, short = field(1, b"x" * 10), field(1, b"x")

    pieces = protobuf.pieces(memoryview(long + short * 3), 2 * len(short))

    assert [long, short * 2, short] == [*map(bytes, pieces)]


def test_a_long_message_has_a_limit_on_the_messages_at_any_depth_in_it(monkeypatch):
    raw = field(1, field(6, field(1, b"")))
    monkeypatch.setattr(protobuf, "SAFE_BYTES", len(raw))

    monkeypatch.setattr(protobuf, "VALUES", 3)
    assert 1 == len(protobuf.decode(ListValue, raw).values)
    monkeypatch.setattr(protobuf, "VALUES", 2)
    with pytest.raises(TooLargeError):
        protobuf.decode(ListValue, raw)


@pytest.mark.parametrize("length", [127, 128, 16_384])
def test_a_length_or_a_tag_may_take_several_bytes(length):
    field_16 = b"\x80\x01\x00"

    assert [b"a" * length] == list(protobuf.fields(field_16 + field(2, b"a" * length), 2))


def test_pieces_of_protobuf_are_limited_in_bytes_and_in_fields():
    def lengths(count, most_bytes):
        return [len(piece) for piece in protobuf.pieces(memoryview(field(1, b"") * count), most_bytes)]

    assert [4, 4, 2] == lengths(5, 4)
    assert [2 * protobuf.SLICE_ITEMS, 2] == lengths(protobuf.SLICE_ITEMS + 1, 10_000)
