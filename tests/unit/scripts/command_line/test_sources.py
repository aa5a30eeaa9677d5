"""The sources by the command, the client and the MCP tool, on a facade with nodes in memory."""

import json
import time
import tomllib
from urllib.request import urlopen

from scripts.client import Client
from tests.support.commands import objects, threefold
from tests.support.facade import MemorySystem
from tests.support.filtering import collect_body
from tests.support.scripts import sources_server
from tests.support.scripts.sources_server import LINE
from tests.support.servers import serving_http

url = sources_server.url  # a fixture


def test_the_command_prints_a_table_and_then_toml_whatever_a_service_is_called(url):
    table, _, remedies = threefold("--url", url, "sources").stdout.partition("\n\n")

    _, plain, misread = (line.split("\t") for line in table.splitlines())
    assert ["cron-job", "-", "1", "auto", "0%", "0%", "-"] == plain[:3] + plain[4:]
    assert "description" == misread[-1]
    assert LINE in remedies
    assert "after the restart: threefold query" in remedies
    assert ["formats"] == list(tomllib.loads(remedies))
    assert 1 == len(objects(threefold("--url", url, "sources", "hello", "-o", "ndjson").stdout))


def test_the_command_and_the_client_show_levels_and_what_has_no_remedy(url):
    printed = threefold("--url", url, "sources")
    with Client(url) as client:
        plain, misread = client.sources().sources

    assert "levels with it: 1 error" in printed.stdout
    assert "cron-job: many lines have no level and no time" in printed.stderr
    assert ("level", "time") == plain.lacks
    assert {"error": 1} == misread.remedy.levels


def test_a_pipe_gets_only_the_table_if_no_source_has_a_remedy(url):
    printed = threefold("--url", url, "sources", "hello")

    assert ["service", "cron-job"] == [line.split("\t")[0] for line in printed.stdout.splitlines()]
    assert "No remedy was found" in printed.stderr


def test_a_remedy_for_the_collector_is_printed_as_a_comment():
    system = MemorySystem()
    data = 2 * time.strftime("%Y-%m-%d %H:%M:%S INFO paid\n", time.gmtime()).encode()
    fields = {"collector.host": "a", "log.file.path": "/srv/shop.log"}
    body = json.dumps(collect_body(data, fields=fields, backlog=0, written_ns=time.time_ns())).encode()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        urlopen(f"http://{server.address}/v1/collect?tz=Europe/Berlin", body).close()
        _, _, remedies = threefold("--url", f"http://{server.address}", "sources").stdout.partition("\n\n")

    assert 'tz = "UTC"' in remedies
    assert {} == tomllib.loads(remedies)
