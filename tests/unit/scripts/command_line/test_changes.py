"""The changes by the command, the client and the MCP tool, on a facade with nodes in memory."""

import json

import urllib3

from scripts.client import Client
from tests.support.changes import moment
from tests.support.commands import threefold
from tests.support.scripts import changes_server
from tests.support.scripts.changes_server import RANGE

url = changes_server.url  # a fixture

FLAGS = ("--since", RANGE["since"], "--until", RANGE["until"])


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
