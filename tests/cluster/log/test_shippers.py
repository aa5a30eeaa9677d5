"""Tests of programs that send logs, with the examples of docs/examples, on a real facade.

Vector is on no package index, so what it sends is sent here, as its configuration says. The exporter of OpenTelemetry
is the real one. Requests of Fluent Bit and the Collector are in tests/unit/facade/ingest/tables/test_recorded.py.
"""

import gzip
import json
import logging
import os
import subprocess

import yaml
from opentelemetry._logs import SeverityNumber
from opentelemetry.exporter.otlp.proto.http._log_exporter import OTLPLogExporter
from opentelemetry.sdk._logs import LoggerProvider
from opentelemetry.sdk._logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import TracerProvider

from scripts.client import Client
from scripts.launcher.background_processes import ROOT
from tests.support.http_client import client

EXAMPLES = ROOT / "docs" / "examples"


def url(cluster):
    """The URL of the facade."""
    return f"http://{cluster.settings.facade.address}"


def found(cluster, **query):
    """All messages that a query finds."""
    return list(Client(url(cluster)).find(query))


def send(cluster, uri, content_type, body):
    """Send what a shipper sends, compressed."""
    headers = {"Content-Type": content_type, "Content-Encoding": "gzip"}
    with client(cluster.settings.facade.address) as http_client:
        assert 200 == http_client.call("POST", uri, gzip.compress(body), headers).status


def test_vector_ships_events(embedded_cluster):
    """An array of events, each with its line in `message`. A source that knows the true time adds `timestamp`."""
    sink = yaml.safe_load((EXAMPLES / "vector.yaml").read_text())["sinks"]["threefold"]
    assert "http" == sink["type"]
    assert "json" == sink["encoding"]["codec"]
    assert "framing" not in sink
    assert "gzip" == sink["compression"]
    event = {"file": "/var/log/app/a", "host": "h", "message": "a vector line", "timestamp": "2026-11-24T08:00:00.123Z"}
    uri = sink["uri"].partition("5000")[2]
    send(embedded_cluster, uri, "application/json", json.dumps([event]).encode())

    (stored,) = found(embedded_cluster, contains="vector line")
    assert "2026-11-24T08:00:00.123Z" == stored["time"]
    assert {"file": "/var/log/app/a", "host": "h"} == stored["fields"]


def test_curl_sends_a_batch(embedded_cluster):
    """The script needs nothing but curl."""
    environ = os.environ | {"FACADE_URL": url(embedded_cluster)}
    subprocess.run(["sh", EXAMPLES / "curl.sh"], env=environ, check=True, capture_output=True, timeout=60)

    stored = found(embedded_cluster, **{"field.job": "backup"})
    assert [("backup begins", None), ("backup ends", 12.5)] == [
        (one["msg"], one["fields"].get("seconds")) for one in stored
    ]


def test_a_pipe_ships_what_a_program_writes(embedded_cluster):
    """Both streams of it, with its name; its exit status is kept."""
    environ = os.environ | {
        "FACADE_URL": url(embedded_cluster),
        "FACADE_CLIENT": str(ROOT / "scripts" / "threefold"),
    }
    program = ["sh", "-c", "echo from a pipe; echo and its errors >&2; exit 7"]
    ended = subprocess.run(
        ["sh", EXAMPLES / "pipe.sh", *program], env=environ, check=False, capture_output=True, timeout=60
    )

    assert 7 == ended.returncode
    assert b"" == ended.stdout
    assert b"" == ended.stderr

    stored = found(embedded_cluster, **{"field.program": "sh"})
    assert ["from a pipe", "and its errors"] == [one["msg"] for one in stored]


def test_the_exporter_of_opentelemetry_stores_every_record(embedded_cluster):
    """With severity, attributes, resource and the trace in which it was logged."""
    provider = LoggerProvider(resource=Resource.create({"service.name": "shop"}))
    provider.add_log_record_processor(
        BatchLogRecordProcessor(OTLPLogExporter(endpoint=f"{url(embedded_cluster)}/v1/logs"), schedule_delay_millis=50)
    )
    logger = provider.get_logger("cart")
    with TracerProvider().get_tracer("test").start_as_current_span("order") as span:
        for number in range(1_000):
            logger.emit(
                body=f"otel {number}",
                severity_number=SeverityNumber.ERROR,
                severity_text="ERROR",
                attributes={"order": number, "express": number % 2 == 0},
            )
    assert provider.force_flush(30_000)
    provider.shutdown()
    logging.getLogger("opentelemetry").handlers.clear()

    trace_id = f"{span.get_span_context().trace_id:032x}"
    stored = found(embedded_cluster, **{"field.trace_id": trace_id, "field.severity": "error"})
    assert [f"otel {number}" for number in range(1_000)] == [one["msg"] for one in stored]
    assert list(range(1_000)) == [one["fields"]["order"] for one in stored]
    assert {"shop"} == {one["fields"]["resource.service.name"] for one in stored}
    assert 500 == len(found(embedded_cluster, **{"field.trace_id": trace_id, "field.express": "true"}))
