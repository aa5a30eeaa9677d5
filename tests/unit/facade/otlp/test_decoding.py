"""Tests of facade.otlp.decoding: the limit on recursion."""

import json

from google.protobuf import json_format
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from facade.compression_and_charsets import JSON, PROTOBUF
from facade.otlp import decoding as otlp
from tests.support.ingest import converted


def request(*records):
    """An OTLP request in JSON."""
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
    scope_logs = [{"scope": {"name": "cart"}, "logRecords": list(records)}]
    return {"resourceLogs": [{"resource": resource, "scopeLogs": scope_logs}], "unknown": 1}


def read(body, content_type=JSON):
    """What becomes of a request."""
    body = body if isinstance(body, bytes) else json.dumps(body).encode()
    return converted(otlp.parse(content_type, body))


def attributes_in_both_encodings(*pairs):
    """The fields that a record with these attributes gets from JSON, if protobuf gives the same."""
    body = request({"body": {"stringValue": "a"}, "attributes": [{"key": key, "value": value} for key, value in pairs]})
    encoded = json_format.ParseDict(body, ExportLogsServiceRequest(), ignore_unknown_fields=True).SerializeToString()
    (of_json,), (of_protobuf,) = read(body), read(encoded, PROTOBUF)
    assert of_json.fields == of_protobuf.fields
    return json.loads(of_json.fields)


def test_objects_count_towards_the_limit_on_nesting_as_arrays_do(monkeypatch):
    monkeypatch.setattr(otlp, "DEPTH", 1)
    value = {"stringValue": "x" * otlp.CACHED_BYTES}
    for key in ("b", ""):
        value = {"kvlistValue": {"values": [{"key": key, "value": value}]}}

    assert otlp.TOO_DEEP == attributes_in_both_encodings(("deep", value))["deep.unnamed.b"]
