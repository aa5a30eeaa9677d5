"""Grafana's own client reads the truth. It drops malformed entries silently, so the tests compare contents."""

import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import urllib3
from anyio.from_thread import start_blocking_portal
from mcp import Client, StdioServerParameters

from common.ids import text_of_ms
from tests.cluster.loki import reference
from tests.cluster.loki.records import END_MS, SPAN_MS, START_MS

pytestmark = pytest.mark.needs("mcp_grafana")

# Without the first flag, the program reports its usage to its makers.
FLAGS = ["--usage-stats=disabled", "--enabled-tools=loki", "--disable-write"]
PROXY = "/api/datasources/proxy/uid/t"
ARGUMENTS = {"datasourceUid": "t", "startRfc3339": text_of_ms(START_MS), "endRfc3339": text_of_ms(END_MS)}


@pytest.fixture(scope="module")
def grafana_url(loki):
    """A stand-in for Grafana, which describes one data source and forwards its requests."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = 404, b"{}"
            if self.path == "/api/datasources/uid/t":
                status, body = 200, b'{"id":1,"uid":"t","type":"loki"}'
            elif self.path.startswith(f"{PROXY}/"):
                url = f"http://{loki.address}{self.path.removeprefix(PROXY)}"
                response = pool.request("GET", url, headers=dict(self.headers))
                status, body = response.status, response.data
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(body)

    with urllib3.PoolManager(retries=False) as pool, ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def call(grafana_url):
    """A function that calls a tool of mcp-grafana for the time of the whole log, and returns its JSON."""

    def call_tool(name, **arguments):
        result = portal.call(client.call_tool, name, ARGUMENTS | arguments)
        assert not result.is_error, result.content
        return json.loads(result.content[0].text)

    program = str(Path(sys.executable).with_name("mcp-grafana"))
    server = StdioServerParameters(command=program, args=FLAGS, env={"GRAFANA_URL": grafana_url})
    with start_blocking_portal() as portal, portal.wrap_async_context_manager(Client(server)) as client:
        yield call_tool


@pytest.fixture
def failures(lines):
    shop = reference.select(lines, reference.matcher("job", "=", "shop"))
    return reference.piped(
        shop, reference.parser("json", code="status"), reference.label_filter(reference.comparison("code", ">=", "400"))
    )


def test_labels(call, lines):
    """Label names and values are those of the input."""
    assert sorted(reference.STREAM_LABELS) == call("list_loki_label_names")
    services = {line.labels["service_name"] for line in lines}
    assert sorted(services) == call("list_loki_label_values", labelName="service_name")
    assert ["Web", "cart", "web"] == call("list_loki_label_values", labelName="app", matcher='{job="shop"}')


@pytest.mark.parametrize("direction", ["backward", "forward"])
def test_lines(call, failures, direction):
    """Each line arrives with its time, labels, metadata and parsed labels."""
    entries = call("query_loki_logs", logql=failures.text, limit=100, direction=direction)["data"]

    assert [(line.time_ns, line.text, line.labels) for line in failures.lines] == sorted(
        (
            int(entry["timestamp"].strip('"')),
            entry["line"],
            entry["labels"] | entry["structuredMetadata"] | entry["parsed"],
        )
        for entry in entries
    )


def test_matrix(call, failures):
    """A range query has every point of every series."""
    rates = reference.over_time("rate", failures, 100_000, by=["app", "code"])

    matrix = call("query_loki_logs", logql=rates.text, stepSeconds=45)["data"]

    points = dict(_point(series, sample) for series in matrix for sample in series["values"])
    assert pytest.approx(reference.points(rates, START_MS, END_MS, 45_000)) == points


def test_vector(call, failures):
    """An instant query has one sample of each series."""
    means = reference.over_time("avg_over_time", failures, SPAN_MS, unwrap=("took", "duration"), by=["service_name"])

    vector = call("query_loki_logs", logql=means.text, queryType="instant")["data"]

    assert pytest.approx(reference.points(means, END_MS, END_MS)) == dict(_point(sample, sample) for sample in vector)


def _point(series, sample):
    return (frozenset(series["labels"].items()), round(float(sample["timestamp"]) * 1_000)), sample["value"]
