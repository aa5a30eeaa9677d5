"""Tests of how the wire grows."""

import msgpack
import pytest

from common.errors import InvalidMessageError, RefusedError
from common.ids import first_id
from common.protocol import codec
from common.protocol.messages import WIRE, Append, Arrived, Code, Count, ReadSince
from common.protocol.replication import Record, Replicate
from common.protocol.versions import for_sender, negotiate

READ = ReadSince(position="", limit=1)
ARRIVED = Arrived(entries=(), positions=(), next="", more=False, node="a:1", truncated=True)


def fields(message):
    """The fields in the frame of a message."""
    return msgpack.unpackb(codec.encode(message))


@pytest.mark.parametrize("value", [1, {"nested": [None]}, bytes(100_000)], ids=type)
def test_an_unknown_field_is_ignored_in_a_reply_and_refused_in_a_request(value):
    """In a request it may be a condition."""
    assert ARRIVED == codec.decode_reply(msgpack.packb(fields(ARRIVED) | {"later": value}))
    with pytest.raises(InvalidMessageError, match="later"):
        codec.decode_request(msgpack.packb(fields(READ) | {"later": value}))


def test_only_a_sender_that_tolerates_added_fields_gets_them():
    """Version 5 would refuse the reply."""
    assert "truncated" not in fields(for_sender(READ, ARRIVED))
    assert fields(negotiate(READ, lambda sent: for_sender(sent, ARRIVED)))["truncated"]


def peer_without(*names):
    """A peer that refuses some fields, and else returns the request."""

    def send(request):
        for name in filter(names.__contains__, fields(request)):
            raise RefusedError("a:1", f"Object contains unknown field `{name}`", Code.INVALID)
        return request

    return send


def test_a_request_is_repeated_without_dispensable_fields_only():
    """A condition is never dropped."""
    count = Count(step_ms=1_000, by=("level",), session=((1, 1),))
    assert WIRE == negotiate(count, peer_without()).wire
    assert Count(step_ms=1_000, by=("level",)) == negotiate(count, peer_without("wire", "session"))
    with pytest.raises(RefusedError):
        negotiate(count, peer_without("by"))


@pytest.mark.parametrize("arrived_ms", [0, 5])
def test_a_record_keeps_its_six_members(arrived_ms):
    """Its time of arrival travels in a named field, if it has one."""
    records = (Record(1, first_id(1), "x", "key", arrived_ms=arrived_ms),)
    request = Replicate(node="a:1", incarnation=1, term=1, origin=1, after=0, upto=1, records=records, watermark=0)

    assert (6, bool(arrived_ms)) == (len(fields(request)["records"][0]), "arrivals" in fields(request))
    assert request == codec.decode_request(codec.encode(request))[0]
    with pytest.raises(InvalidMessageError, match="2 arrivals for 1 records"):
        codec.decode_request(msgpack.packb(fields(request) | {"arrivals": [1, 2]}))


def test_an_older_peer_loses_only_the_fields_of_later_versions():
    """Version 6 keeps its guarantees, and version 5 is still reached."""
    version_6 = peer_without("fresh", "ticket")
    assert Append(entries=(), arrived_ms=5) == negotiate(Append(entries=(), arrived_ms=5, fresh=True), version_6)
    count = Count(step_ms=1_000, session=((1, 1),), ticket=7)
    assert Count(step_ms=1_000, session=((1, 1),), wire=WIRE) == negotiate(count, version_6)
    assert Count(step_ms=1_000) == negotiate(count, peer_without("ticket", "wire", "session"))
