"""Tests of common.telemetry.tracing: spans, as a collector of OpenTelemetry receives them."""

import asyncio
import importlib.util
import json
import os
import subprocess
import sys
import threading
from contextlib import ExitStack
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from common.client.log_client import RetryPolicy
from common.errors import FatalError
from common.rpc.client import PipelinedTransport, WaitingTransport
from common.telemetry import request_context, tracing
from facade.client.client import Client
from facade.greenlet_scheduler import Scheduler
from registry.service_directory import Directory
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.facade import MemorySystem
from tests.support.memory_node import MemoryNode, register_nodes
from tests.support.servers import serving

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


@dataclass
class Traced:
    """What a process did that was told to record spans.

    Attributes:
        spans: that the collector received.
        post_id: the request id of the POST with a traceparent.
    """

    spans: list[Span] = field(default_factory=list)
    post_id: str = ""

    def name_path(self, span):
        """The names of the spans above this one, from the first one on, and its own name."""
        above = [one for one in self.spans if one.span_id == span.parent_span_id]
        return [*(self.name_path(above[0]) if above else []), span.name]


@pytest.fixture(scope="module")
def traced():
    """The spans of a process that posted a message through a facade, a registry and a node."""
    found = Traced()

    class Collector(BaseHTTPRequestHandler):
        """Receives spans over OTLP."""

        def do_POST(self):
            """Keep the spans."""
            body = self.rfile.read(int(self.headers["Content-Length"]))
            for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
                for scope in resource.scope_spans:
                    found.spans.extend(scope.spans)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            """Log nothing."""

    with HTTPServer(("127.0.0.1", 0), Collector) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        endpoint = f"http://127.0.0.1:{server.server_port}"
        try:
            ended = subprocess.run(
                [sys.executable, "-c", f"import {__name__} as scenario; scenario.post_a_message()"],
                cwd=ROOT,
                env={**os.environ, tracing.ENDPOINT: endpoint, "NO_PROXY": "127.0.0.1"},
                capture_output=True,
                text=True,
                check=True,
                timeout=60,
            )
        finally:
            server.shutdown()
            thread.join()
    found.post_id = json.loads(ended.stdout.splitlines()[-1])
    return found


def post_a_message():
    """Configure tracing, and post a message; run by a process of its own, which exports its spans when it exits."""
    tracing.configure("test")
    directory = Directory({}, {}, clock=lambda: 0.0)  # its clock stands still, so no lease lapses
    with ExitStack() as stack:
        scheduler = Scheduler()
        pipelines = PipelinedTransport(loop=scheduler.loop)
        transport = WaitingTransport(pipelines, scheduler.wait)
        stack.callback(pipelines.close)
        (address,) = free_addresses(1)
        stack.enter_context(serving(MemoryNode(address).handle, address=address))
        asyncio.run(register_nodes(directory, [address]))
        registry = stack.enter_context(serving(directory.handle))
        system = MemorySystem()
        system.client = Client(scheduler, transport, [registry], RetryPolicy(5.0, 10.0))
        stack.callback(system.scheduler.close)
        http = system.http()
        posted = http.simulate_post("/facade", json={"msg": "hi"}, headers={"traceparent": f"00-{TRACE}-{SPAN}-01"})
        assert 200 == posted.status_code
    scheduler.close()
    print(json.dumps(posted.headers["x-request-id"]))  # noqa: T201 (for its parent)


@pytest.mark.slow
def test_one_trace_leads_from_a_post_to_the_registry_and_the_node(traced):
    """Each span is below that of its caller, and the first one below that of the client."""
    in_trace = [span for span in traced.spans if span.trace_id.hex() == TRACE]

    for request in ("Lookup", "Append"):
        (at_server,) = [span for span in in_trace if (span.name, span.kind) == (request, Span.SPAN_KIND_SERVER)]
        assert ["HTTP POST", request, request] == traced.name_path(at_server)
    (first,) = [span for span in in_trace if span.name == "HTTP POST"]
    assert SPAN == first.parent_span_id.hex()
    assert {"request.id": traced.post_id}.items() <= {
        one.key: one.value.string_value for one in first.attributes
    }.items()


@pytest.fixture
def exported(monkeypatch):
    """Returns the spans that have ended. They stay in memory, and the process gets no global provider."""
    from opentelemetry.sdk.trace.export import SimpleSpanProcessor, in_memory_span_exporter  # noqa: PLC0415 (slow)

    exporter = in_memory_span_exporter.InMemorySpanExporter()
    monkeypatch.setattr("common.telemetry.spans.OTLPSpanExporter", lambda: exporter)
    monkeypatch.setattr("common.telemetry.spans.BatchSpanProcessor", SimpleSpanProcessor)
    monkeypatch.setattr(
        trace, "set_tracer_provider", lambda new: monkeypatch.setattr(trace, "get_tracer", new.get_tracer)
    )
    return exporter.get_finished_spans


@pytest.fixture
def recording(exported):  # noqa: ARG001
    """A copy of the module `tracing` that records spans, while that of other tests does not."""
    module = importlib.util.module_from_spec(tracing.__spec__)
    tracing.__spec__.loader.exec_module(module)
    module.configure("test", {tracing.ENDPOINT: ""})
    with request_context.use(None):
        yield module


def test_each_span_is_below_that_of_its_caller(recording, exported):
    request = recording.start_request("HTTP POST", "order-7", f"00-{TRACE}-{SPAN}-01", "vendor=1")
    with recording.client_span("Append", "a:1"):
        sent = request_context.current()
    with request_context.use(sent), recording.server_span("Append"):
        pass
    recording.end_request(request, 500)

    client, server, root = exported()
    assert "order-7" == sent.request_id
    assert "vendor=1" == sent.tracestate
    assert int(SPAN, 16) == root.parent.span_id
    assert root.context.span_id == client.parent.span_id
    assert client.context.span_id == server.parent.span_id
    assert not root.status.is_ok
    assert ["SERVER", "CLIENT", "SERVER"] == [span.kind.name for span in (root, client, server)]
    assert {"request.id": "order-7", "http.response.status_code": 500} == dict(root.attributes)
    assert {"server.address": "a:1"} == dict(client.attributes)


def test_a_request_without_a_trace_gets_one_and_background_work_does_not(recording, exported):
    """Its request id is that of its trace."""
    with recording.client_span("Ping", "a:1"):
        pass
    recording.end_request(recording.start_request("HTTP GET", None, None, None), 404)

    (span,) = exported()
    assert f"{span.context.trace_id:032x}" == request_context.current().request_id
    assert span.status.is_ok


def test_without_an_endpoint_no_span_is_recorded():
    """The request context stays as it is."""
    tracing.configure("test", {})
    context = request_context.from_headers("order-7", f"00-{TRACE}-{SPAN}-01")
    with request_context.use(context), tracing.client_span("Ping", "a:1"):
        assert not trace.get_current_span().get_span_context().is_valid
        assert context == request_context.current()


def test_an_endpoint_without_the_packages_is_an_error(monkeypatch):
    """Otherwise spans would be missing without a reason; without an endpoint the packages are optional."""
    monkeypatch.setitem(sys.modules, "common.telemetry.spans", None)  # Another test may have imported it already.
    with pytest.raises(FatalError, match=r"`otel` extra is not installed: .*opentelemetry-sdk"):
        tracing.configure("test", {tracing.ENDPOINT: "http://127.0.0.1:1"})
    tracing.configure("test", {})


def test_a_call_outside_of_any_span_continues_the_trace_of_its_request(recording, exported):
    """As a batch does, which is sent by another task than that of the request."""
    context = request_context.RequestContext("order-7", f"00-{TRACE}-{SPAN}-01")
    with request_context.use(context), recording.client_span("Append", "a:1"):
        pass
    recording.end_request(None, 200)
    (span,) = exported()
    assert int(SPAN, 16) == span.parent.span_id


def test_without_an_endpoint_a_request_still_gets_its_context():
    with request_context.use(None):
        tracing.end_request(tracing.start_request("HTTP GET", "order-7", f"00-{TRACE}-{SPAN}-01", "vendor=1"), 200)
        assert "order-7" == request_context.current().request_id
        assert "vendor=1" == request_context.current().tracestate
