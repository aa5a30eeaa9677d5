"""What an exporter of OpenTelemetry gets in response."""

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsPartialSuccess,
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)

from facade.compression_and_charsets import JSON, PROTOBUF
from tests.support.facade import NODES


def request(*records):
    """An OTLP request in JSON."""
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
    scope_logs = [{"scope": {"name": "cart"}, "logRecords": list(records)}]
    return {"resourceLogs": [{"resource": resource, "scopeLogs": scope_logs}], "unknown": 1}


@pytest.mark.slow
def test_an_exporter_learns_what_was_not_stored(http):
    """The status is 200, as OTLP has it: it must not send the others again."""
    posted = http.simulate_post("/v1/logs", json=request({"body": {"stringValue": "a"}}, 5))

    assert 200 == posted.status_code
    assert NODES[0] == posted.headers["x-logging-node"]
    assert "1" == posted.json["partialSuccess"]["rejectedLogRecords"]
    assert "record 1: a log record must be a JSON object" in posted.json["partialSuccess"]["errorMessage"]
    assert ["a"] == http.simulate_get("/facade").json["logs"]


def test_an_exporter_of_protobuf_gets_protobuf(http):
    """Without anything to report, the message is empty."""
    found = ExportLogsServiceRequest()
    found.resource_logs.add().scope_logs.add().log_records.add().body.string_value = "a"
    posted = http.simulate_post("/v1/logs", body=found.SerializeToString(), content_type=PROTOBUF)

    assert 200 == posted.status_code
    assert PROTOBUF == posted.headers["content-type"]
    assert not ExportLogsServiceResponse.FromString(posted.content).HasField("partial_success")
    assert ["a"] == http.simulate_get("/facade").json["logs"]


@pytest.mark.slow
def test_an_exporter_tries_again_when_no_node_confirmed(system, http):
    """503 is what exporters retry."""
    for node in NODES:
        system.transport.cut(node)
    posted = http.simulate_post("/v1/logs", json=request({"body": {"stringValue": "a"}}))

    assert 503 == posted.status_code
    assert "1" == posted.headers["retry-after"]


@pytest.mark.parametrize("content_type", [JSON, PROTOBUF])
def test_an_error_is_a_status_in_the_encoding_of_the_request(http, content_type):
    """As OTLP has it: exporters log its message."""
    refused = http.simulate_post("/v1/logs", body=b"{", content_type=content_type)

    assert 400 == refused.status_code
    assert content_type == refused.headers["content-type"]
    # A `google.rpc.Status` has its text in field 2, as this message has.
    of_protobuf = ExportLogsPartialSuccess.FromString
    message = refused.json["message"] if content_type == JSON else of_protobuf(refused.content).error_message
    assert message.startswith("the body is not an OTLP request for logs")
