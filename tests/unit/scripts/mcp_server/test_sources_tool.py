"""The tool for Sources answers as the client does."""

import json

from scripts.client import Client
from scripts.mcp_server.tools import Tools
from tests.support.scripts import sources_server
from tests.support.scripts.sources_server import SERVICE

url = sources_server.url  # a fixture


def test_the_client_and_the_tool_give_the_same_remedy(url):
    with Client(url) as client:
        plain, misread = client.sources().sources
        result = json.loads(Tools(client).sources())

    assert (None, SERVICE) == (plain.remedy, misread.service)
    assert misread.remedy.config == result["data"]["sources"][0]["remedy"]["config"]
    assert f"{url}/sources" == result["link"]
