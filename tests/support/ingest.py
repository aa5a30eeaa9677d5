"""Helpers for tests of the formats that a facade ingests."""

from facade.api.ingest.maker import MessageMaker
from facade.api.ingest.records import ExactRecord, LogRecord


def converted(items, limits=None):
    """The items of a format, with the message of each record in its place."""
    convert = MessageMaker(limits).converter()
    return [convert(item) if isinstance(item, LogRecord | ExactRecord) else item for item in items]


def field(number, data):
    """A length-delimited field of protobuf."""
    length, varint = len(data), b""
    while length >= 0x80:
        length, varint = length >> 7, varint + bytes([length & 0x7F | 0x80])
    return bytes([number << 3 | 2]) + varint + bytes([length]) + data


def otlp_request(resource, records):
    """An OTLP request in protobuf, of text attributes and encoded records."""
    pairs = (field(1, name.encode()) + field(2, field(1, value.encode())) for name, value in resource.items())
    return field(1, field(1, b"".join(field(1, pair) for pair in pairs)) + field(2, records))


def otlp_record(text):
    """An encoded record for `otlp_request`."""
    return field(2, field(5, field(1, text.encode())))
