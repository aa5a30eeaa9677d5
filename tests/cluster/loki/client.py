"""A client of Loki's read API that checks the form of each response.

Grafana decodes responses as a stream, so the order of keys matters, and it rejects unknown keys and numeric samples.
"""

import json
import re
from typing import NamedTuple
from urllib.parse import urlencode

from tests.support.http_client import HttpClient

PREFIX = "/loki/api/v1/"
CATEGORIZE = {"X-Loki-Response-Encoding-Flags": "categorize-labels"}


class Entry(NamedTuple):
    """A returned line, with its labels by category."""

    time_ns: int
    text: str
    stream: dict
    metadata: dict
    parsed: dict

    @property
    def labels(self):
        return self.stream | self.metadata | self.parsed


class StrictClient(HttpClient):
    """Its methods take the parameters of the API as keywords."""

    def ingest(self, records):
        """Store records through our own route, which takes their texts and fields as they are."""
        lines = (json.dumps(record.fields | {"_text": record.text, "_time": record.time_ns}) for record in records)
        path = "/v1/ingest?msg_field=_text&time_field=_time"
        reply = self.call("POST", path, "\n".join(lines), {"Content-Type": "application/x-ndjson"})
        assert reply.status < 300, reply.document

    def get(self, path, headers=None, **parameters):
        return self.call("GET", f"{PREFIX}{path}?{urlencode(parameters, doseq=True)}", headers=headers)

    def data(self, path, headers=None, **parameters):
        reply = self.get(path, headers, **parameters)
        assert 200 == reply.status, (reply.document, parameters)
        assert reply.headers["content-type"].startswith("application/json")
        warnings = reply.document.pop("warnings", ["none"])
        assert warnings
        assert all(isinstance(warning, str) for warning in warnings)
        status, data = _members(reply.document, "status", "data")
        assert "success" == status
        return data

    def entries(self, query, *, categorize=True, **parameters):
        """The entries of all streams, oldest first."""
        data = self.data("query_range", CATEGORIZE if categorize else None, query=query, **parameters)
        if categorize:
            kind, flags, result = _members(data, "resultType", "encodingFlags", "result")
            assert ["categorize-labels"] == flags
        else:
            kind, result = _members(data, "resultType", "result")
        assert "streams" == kind
        entries = []
        for labels, values in _by_labels(result, "stream", "values").items():
            stream = [_entry(dict(labels), value, categorize) for value in values]
            times = [entry.time_ns for entry in stream]
            assert sorted(times, reverse=parameters.get("direction") != "forward") == times
            entries += stream
        return sorted(entries, key=lambda entry: entry.time_ns)

    def matrix(self, query, **parameters):
        """{(labels, milliseconds): value}. Grafana sends its header with metric queries, too."""
        kind, result = _members(self.data("query_range", CATEGORIZE, query=query, **parameters), "resultType", "result")
        assert "matrix" == kind
        points = {}
        for labels, values in _by_labels(result, "metric", "values").items():
            samples = list(map(_sample, values))
            assert sorted(dict(samples)) == [time_ms for time_ms, _ in samples]
            points |= {(labels, time_ms): value for time_ms, value in samples}
        return points

    def vector(self, query, **parameters):
        """{(labels, milliseconds): value}, in the order of the response."""
        kind, result = _members(self.data("query", CATEGORIZE, query=query, **parameters), "resultType", "result")
        assert "vector" == kind
        samples = {labels: _sample(value) for labels, value in _by_labels(result, "metric", "value").items()}
        return {(labels, time_ms): value for labels, (time_ms, value) in samples.items()}


def _members(document, *keys):
    assert list(keys) == list(document)
    return document.values()


def _by_labels(result, *keys):
    assert isinstance(result, list)
    contents = {}
    for item in result:
        labels, content = _members(item, *keys)
        assert content, f"{labels} has no values"
        contents[frozenset(_labels(labels).items())] = content
    assert len(result) == len(contents), "a set of labels is repeated"
    return contents


def _labels(labels):
    for name, value in labels.items():
        assert re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", name)
        assert isinstance(value, str)
    return labels


def _entry(stream, value, categorize):
    assert (3 if categorize else 2) == len(value)
    assert re.fullmatch(r"\d{19}", value[0])
    assert isinstance(value[1], str)
    metadata, parsed = map(_labels, _members(value[2], "structuredMetadata", "parsed")) if categorize else ({}, {})
    entry = Entry(int(value[0]), value[1], stream, metadata, parsed)
    assert len(entry.labels) == len(stream) + len(metadata) + len(parsed), "a label is in two categories"
    return entry


def _sample(sample):
    seconds, value = sample
    assert type(seconds) in {int, float}
    assert re.fullmatch(r"-?\d+(\.\d+)?(e[+-]\d+)?|NaN|[+-]Inf", value)
    return round(seconds * 1_000), float(value)
