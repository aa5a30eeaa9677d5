"""The sources by the command, the client and the MCP tool, on a facade with nodes in memory."""

import json
import tomllib

import pytest

from scripts.client import Client
from scripts.mcp_server.tools import Tools
from tests.support.commands import objects, threefold
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http

SERVICE = "shop\n[storage]\t\u202e'"
LINE = "04/11/2025 08:00:00 | E | ann | card declined"


@pytest.fixture(scope="module")
def url():
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        with Client(address := f"http://{server.address}") as client:
            client.send("hello", service="cron-job")
            client.send(LINE, service=SERVICE)
        yield address


def test_the_command_prints_a_table_and_then_toml_whatever_a_service_is_called(url):
    table, _, remedies = threefold("--url", url, "sources").stdout.partition("\n\n")

    _, plain, misread = (line.split("\t") for line in table.splitlines())
    assert ["cron-job", "-", "1", "auto", "0%", "0%", "-"] == plain[:3] + plain[4:]
    assert "description" == misread[-1]
    assert LINE in remedies
    assert "after the restart: threefold query" in remedies
    assert ["formats"] == list(tomllib.loads(remedies))
    assert 1 == len(objects(threefold("--url", url, "sources", "hello", "-o", "ndjson").stdout))


def test_the_client_and_the_tool_give_the_same_remedy(url):
    with Client(url) as client:
        plain, misread = client.sources().sources
        result = json.loads(Tools(client).sources())

    assert (None, SERVICE) == (plain.remedy, misread.service)
    assert misread.remedy.config == result["data"]["sources"][0]["remedy"]["config"]
    assert f"{url}/sources" == result["link"]
