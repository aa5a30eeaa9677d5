"""The tool for the page of an error answers as the client does."""

import json

import pytest

from scripts.mcp_server.size_limited_results import RESULT_BYTES
from scripts.mcp_server.tools import Tools
from tests.support.scripts import error_server

client = error_server.client  # a fixture


def test_an_agent_goes_from_the_open_errors_to_a_page(client):
    tools = Tools(client)
    assert 2 == len(json.loads(tools.errors())["data"]["errors"])
    [row] = json.loads(tools.errors(environment="production"))["data"]["errors"]
    result = json.loads(tools.error(**row["page"]))
    data = result["data"]

    assert 2 == data["users"]
    assert "/app/cart.js" == data["occurrence"]["exceptions"][0]["frames"][1]["path"]
    assert [("bank", -1), ("shop", 0)] == [(line["service"], line["offset"]) for line in data["lines"]]
    assert "view=error&kind=TypeError" in result["link"]


@pytest.mark.slow
def test_a_huge_page_still_fits_into_a_result(client):
    text = "Error: deep" + "".join(f"\n    at step{number} (/app/deep.js:{number}:1)" for number in range(500))
    at = client.send(text, service="deep", level="warn", fields={f"field{number}": "x" * 200 for number in range(99)})
    result = Tools(client).error(at=at)

    assert len(result) <= RESULT_BYTES
    assert "step0" == json.loads(result)["data"]["occurrence"]["exceptions"][0]["frames"][0]["function"]
