"""Helpers for tests of the formats that a facade ingests."""

import json

from common.config import Limits
from common.topics import FilterSettings
from facade.ingest.encoding.message_maker import EncodedBatch, MessageMaker
from facade.ingest.filters.per_topic_masks_and_drops import Filters


def http_with(system, *, retention_days=0, days_in_force=None, topics=None, formats=None, **settings):
    """An HTTP client of a new facade. `settings` are keys of `[limits]`, and the drops and masks of `[storage]`.

    `days_in_force` returns the retention of a topic in the cluster; for `at_risk_until_ms` see `MessageMaker`.
    """
    limits = Limits(**{name: settings.pop(name) for name in Limits.__struct_fields__ if name in settings})
    at_risk = settings.pop("at_risk_until_ms", lambda _: 0)
    maker = MessageMaker(
        limits, retention_days=retention_days, topics=topics, days_in_force=days_in_force, at_risk_until_ms=at_risk
    )
    filters = Filters({"": FilterSettings(**settings)} if settings else {})
    return system.http(maker=maker, filters=filters, topics=topics or (), formats=formats)


def strict(names):
    """The names as strict ones for `mask_keys`."""
    return tuple(f"{name}!" for name in names)


def http_of(system, config):
    """An HTTP client of a new facade with the topics, drops and masks of a configuration."""
    return system.http(filters=Filters(config.filters), topics=config.topics)


def converted(items, limits=None, maker=None):
    """The items of a format, with the message of each record in its place."""
    batches = (maker or MessageMaker(limits)).batches(items)
    return [item for batch in batches for item in (batch.messages() if isinstance(batch, EncodedBatch) else [batch])]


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


def stored(http):
    """The text, time and fields of the first 1,000 messages behind a test client."""
    messages = http.simulate_get("/v1/messages?limit=1000").json["messages"]
    return [(message["msg"], message["time"], message.get("fields", {})) for message in messages]


def bulk(http, *lines, path="/elastic/logs/_bulk", agent="a client"):
    """Post lines, each a text or a JSON value."""
    body = "\r\n".join(x if isinstance(x, str) else json.dumps(x) for x in lines)
    return http.simulate_post(path, body=body, headers={"User-Agent": agent})
