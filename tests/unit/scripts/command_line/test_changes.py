"""The changes by the command, the client and the MCP tool, on a facade with nodes in memory."""

import json

import pytest
import urllib3

from scripts.client import Client
from tests.support.changes import lines, moment, ndjson
from tests.support.commands import threefold
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http

RANGE = {"since": moment(0), "until": moment(120)}
FLAGS = ("--since", RANGE["since"], "--until", RANGE["until"])


@pytest.fixture(scope="module")
def url():
    """The shop stalls, so the share of the steady wiki grows."""
    records = lines("wiki", "page served", range(-300, 120, 10))
    records += lines('sh"op\t[red]', "basket shown", [*range(-300, 0), *range(0, 120, 10)])
    records += lines("wiki", "import started", [-100]) + lines("wiki", "disk full", [-95], level="error")
    records += lines("nginx", "request", [500], method="GET", path="/cart", status=502, PRIORITY="6")
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        address = f"http://{server.address}"
        urllib3.request(
            "POST", f"{address}/v1/ingest", body=ndjson(records), headers={"Content-Type": "application/x-ndjson"}
        )
        yield address


def test_the_command_names_the_stalled_service_and_no_bystander(url):
    _, row = (line.split("\t") for line in threefold("--url", url, "changes", *FLAGS).stdout.splitlines())
    assert row[1:6] == ["fell", 'sh"op [red]', "all lines", "6 a minute, usually 60", "basket shown"]
    assert threefold("--url", url, "changes", "wiki", *FLAGS).stdout == "nothing has changed\n"


def test_compare_without_a_query_points_to_it(url):
    assert "threefold changes" in threefold("--url", url, "compare", *FLAGS).stderr


def test_errors_lists_a_502_from_the_journal(url):
    assert "GET /cart 502" in threefold("--url", url, "errors").stdout


def test_errors_lists_a_5xx_under_any_usual_name(url):
    pino = {"req": {"method": "POST", "url": "/pino"}, "res": {"statusCode": 502}}
    otel = {"http.request.method": "POST", "url.path": "/otel", "http.response.status_code": 503}
    records = [{"msg": "request completed", "service": "pay", "time": moment(-5_000), **line} for line in (pino, otel)]
    urllib3.request("POST", f"{url}/v1/ingest", body="\n".join(map(json.dumps, records)))

    listed = threefold("--url", url, "errors", "@service=pay").stdout
    assert "POST /pino 502" in listed
    assert "POST /otel 503" in listed


def test_hidden_changes_are_not_called_nothing(url):
    with Client(url) as client:
        (mark,) = client.ignore_kind("disk full", service="wiki")
        ended = threefold("--url", url, "changes", "--since", moment(-120), "--until", moment(-10))
        client.remove_mark(mark["id"])
    assert ended.stdout == "only ignored kinds have changed\n"
