"""OpenTelemetry's traces and metrics are rejected with a partial success, and counted in Sources."""

import gzip
import json

import pytest
from google.protobuf import json_format
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2

from facade.compression_and_charsets import JSON, PROTOBUF
from facade.otlp import span_and_metric_counts as otlp_span_and_metric_counts
from tests.support.ingest import field, stored


def resource(service):
    return {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}


def spans(service, *counts):
    return {"resource": resource(service), "scopeSpans": [{"spans": [{"name": "GET"}] * count} for count in counts]}


DATA = ("gauge", "sum", "histogram", "exponentialHistogram", "summary")
METRICS = [{"name": "empty"}, *({"name": data, data: {"dataPoints": [{}, {"timeUnixNano": "1"}]}} for data in DATA)]
TRACES = {"resourceSpans": [spans("shop", 2, 3), spans("unknown_service:java", 1), spans("shop", 1), spans("idle")]}
SIGNALS = [
    (
        "traces",
        json_format.ParseDict(TRACES, trace_service_pb2.ExportTraceServiceRequest()),
        trace_service_pb2.ExportTraceServiceResponse,
        {"rejectedSpans": "7"},
        [(None, "span", 1), ("shop", "span", 6)],
    ),
    (
        "metrics",
        json_format.ParseDict(
            {"resourceMetrics": [{"resource": resource("shop"), "scopeMetrics": [{"metrics": METRICS}]}]},
            metrics_service_pb2.ExportMetricsServiceRequest(),
        ),
        metrics_service_pb2.ExportMetricsServiceResponse,
        {"rejectedDataPoints": "10"},
        [("shop", "metric point", 10)],
    ),
]


def declined(http, **params):
    rows = http.simulate_get("/v1/sources", params=params).json["declined"]
    return [(row["service"], row["kind"], row["count"]) for row in rows]


@pytest.mark.parametrize("encoding", ["protobuf", "json", "snake_case"])
@pytest.mark.parametrize(("signal", "sent", "response_type", "rejected", "rows"), SIGNALS, ids=["traces", "metrics"])
def test_all_items_are_rejected_and_counted(http, encoding, signal, sent, response_type, rejected, rows):
    if encoding == "protobuf":
        headers = {"Content-Type": PROTOBUF, "Content-Encoding": "gzip"}
        response = http.simulate_post(f"/v1/{signal}", body=gzip.compress(sent.SerializeToString()), headers=headers)
        answer = json_format.MessageToDict(response_type.FromString(response.content))
    else:
        body = json_format.MessageToDict(sent, preserving_proto_field_name=encoding == "snake_case")
        response = http.simulate_post(f"/v1/{signal}", json=body)
        answer = response.json

    assert 200 == response.status_code
    assert (PROTOBUF if encoding == "protobuf" else JSON) == response.headers["Content-Type"]
    assert f"OTEL_{signal.upper()}_EXPORTER=none" in answer["partialSuccess"].pop("errorMessage")
    assert {"partialSuccess": rejected} == answer
    assert rows == declined(http)
    assert [] == stored(http)


@pytest.mark.parametrize(("media_type", "body"), [(JSON, b"{}"), (PROTOBUF, b"")])
def test_an_empty_request_is_a_full_success(http, media_type, body):
    response = http.simulate_post("/v1/metrics", body=body, content_type=media_type)

    assert (200, body) == (response.status_code, response.content)


@pytest.mark.parametrize(
    ("media_type", "body", "status", "reason"),
    [
        (JSON, json.dumps(TRACES)[:-9], 400, b"not an OTLP request for traces"),
        (JSON, '{"resourceSpans": 7}', 400, b"resourceSpans must be a list"),
        (PROTOBUF, SIGNALS[0][1].SerializeToString()[:-1], 400, b"not valid protobuf"),
        (PROTOBUF, field(1, field(2, field(2, b"") * 50)), 413, b"send smaller batches"),
        ("text/plain", "span", 415, b"Content-Type must be"),
    ],
    ids=["torn JSON", "no list", "torn protobuf", "too many", "text"],
)
def test_an_invalid_request_is_refused_and_counts_nothing(http, monkeypatch, media_type, body, status, reason):
    monkeypatch.setattr(otlp_span_and_metric_counts, "MAX_NESTED", 50)
    response = http.simulate_post("/v1/traces", body=body, content_type=media_type)

    assert status == response.status_code
    assert reason in response.content
    assert [] == declined(http)


def test_the_counts_belong_to_the_topic_of_the_request(system):
    http = system.http(topics=["audit"])
    http.simulate_post("/v1/traces?topic=audit", json={"resourceSpans": [spans("bank", 1)]})

    assert [("bank", "span", 1)] == declined(http, topic="audit")
    assert [] == declined(http, topic="default")
