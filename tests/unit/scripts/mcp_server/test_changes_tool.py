"""The tool for Changes answers as the client does."""

import json

from scripts.client import Client
from scripts.mcp_server.tools import Tools
from tests.support.changes import moment
from tests.support.commands import threefold
from tests.support.scripts import changes_server
from tests.support.scripts.changes_server import RANGE

url = changes_server.url  # a fixture


def test_the_client_and_the_tool_agree(url):
    with Client(url) as client:
        (change,) = client.changes(**RANGE).changes
        assert len(list(client.read(change.query, since=change.since, until=change.until))) == change.messages == 12
        result = json.loads(Tools(client).changes(**RANGE))
    assert result["data"]["changes"][0]["query"] == change.query
    assert "view=changes" in result["link"]


def test_programs_get_the_ranked_answer(url):
    span = {"since": moment(-120), "until": moment(-10)}
    flags = ("--url", url, "changes", "--since", span["since"], "--until", span["until"])
    for option in ((), ("--ranked",)):
        assert [row.split("\t")[1] for row in threefold(*flags, *option).stdout.splitlines()[1:]] == ["new", "rare"]
    with Client(url) as client:
        (change,) = client.changes(**span).changes
        (row,) = json.loads(Tools(client).changes(**span))["data"]["changes"]
    assert change.preceded_by[0].title == row["preceded_by"][0]["title"] == "import started"
