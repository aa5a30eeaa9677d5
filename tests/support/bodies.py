"""A request for each route of ingestion, for the rows of `tests.support.tables`."""

import base64
import json
import uuid
from typing import NamedTuple

JSON, NDJSON, TEXT = "application/json", "application/x-ndjson", "text/plain"
PROTOBUF = "application/x-protobuf"
FORM = "application/x-www-form-urlencoded"  # curl labels every body so by default

EARLIER, TIME, LATER = "2025-11-24T07:00:00.000Z", "2025-11-24T08:00:00.000Z", "2025-11-24T08:00:09.000Z"
TIME_S = 1_763_971_200
TIME_NS = TIME_S * 10**9
MANY = 30  # so many records are read by column


class Post(NamedTuple):
    """A route with its parameters, a body, and the settings of the server that gets them."""

    path: str
    body: bytes
    headers: dict
    settings: dict

    def under(self, **settings):
        """The same request to a server with these keys of config.toml; see `http_with`."""
        return self._replace(settings=self.settings | settings)


def compact(value):
    """JSON without blanks."""
    return json.dumps(value, separators=(",", ":"))


def file_of(*lines):
    """The bytes of some lines, each of which is bytes, a text or a JSON value. The last one gets no line end."""
    texts = (line if isinstance(line, str | bytes) else compact(line) for line in lines)
    return b"\n".join(text.encode() if isinstance(text, str) else text for text in texts)


def post(path, body, content_type=JSON, headers=None):
    """A body for any route."""
    return Post(path, file_of(body), ({"Content-Type": content_type} if content_type else {}) | (headers or {}), {})


def upload(*lines, query="", content_type=None):
    """A file for `/v1/ingest`."""
    return post(f"/v1/ingest?{query}", file_of(*lines), content_type)


def ship(value, query=""):
    """JSON for `/v1/ingest`, as a shipper sends it."""
    return upload(value, query=query, content_type=JSON)


def messages(body, query="", content_type=JSON):
    """A body for our own API."""
    return post(f"/v1/messages?{query}", body, content_type)


def push(*lines, labels=None, metadata=None, delay_ns=0, query=""):
    """One stream for Loki's API, pushed at TIME."""
    values = [[str(TIME_NS + delay_ns), file_of(line).decode(), *filter(None, [metadata])] for line in lines]
    return post(f"/loki/api/v1/push?{query}", {"streams": [{"stream": labels or {}, "values": values}]})


def chunk(data=b"", head=b"", entries=(), **members):
    """A chunk for `collect_chunks`."""

    def encoded(value):
        return base64.b64encode(file_of(value)).decode()

    return {"data": encoded(data), "head": encoded(head), "entries": [*map(encoded, entries)], **members}


def collect_chunks(*chunks, query="", key=None):
    """A request of the collector."""
    return post(f"/v1/collect?{query}", {"key": key or uuid.uuid4().hex, "chunks": chunks})


def collect(*lines, query="", **members):
    """A request of the collector with one chunk of complete lines."""
    return collect_chunks(chunk(file_of(*lines, ""), **members), query=query)
