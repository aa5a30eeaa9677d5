"""What `threefold dsn` sends and prints."""

import json
import re
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from scripts.client import Client
from scripts.command_line.commands.dsn import dsn
from scripts.command_line.commands.shared_options import Terminal
from tests.support.commands import objects


@pytest.fixture
def run(shop):
    """Runs the command. The server is in this process, so its log is captured, or it would go to the same stdout."""
    with Client(shop) as client, capture_logs():
        yield lambda *arguments: CliRunner().invoke(dsn, arguments, obj=Terminal(lambda _retry_s: client, "table"))


def test_a_key_is_added_listed_and_revoked_and_only_its_dsn_is_printed(run, shop):
    added = run("add", "web/shop", "--topic", "other", "--rate", "5")
    key, server, project = re.fullmatch(r"http://([0-9a-f]{32})@([^/]+)/([1-9]\d{5})\n", added.stdout).groups()
    assert shop == f"http://{server}"
    assert "only on this machine" in added.stderr

    assert f"web-shop\t{project}\tweb/shop\tother\t-\t5\tvalid\t" in run("list").stdout
    assert key not in run("list", "-o", "json").stdout

    assert 0 == run("revoke", "web-shop").exit_code
    states = {row["name"]: row["state"] for row in objects(run("list", "-o", "ndjson").stdout)}
    assert "revoked" == states["web-shop"]


@pytest.mark.parametrize(
    ("name", "url", "expected", "note"),
    [
        ("proxy", "https://ann:secret@logs.example/logs/", r"https://\w{32}@logs\.example/logs/\d{6}", ""),
        ("bare", "logs.example:5000", r"http://\w{32}@logs\.example:5000/\d{6}", ""),
        ("six", "http://[fd00::1]:5000", r"http://\w{32}@\[fd00::1\]:5000/\d{6}", "IPv6"),
    ],
)
def test_the_public_url_becomes_part_of_the_dsn_without_its_login(run, name, url, expected, note):
    added = run("add", name, "--public-url", url, "-o", "json")

    assert re.fullmatch(expected, json.loads(added.stdout)["keys"][0]["dsn"])
    assert note in added.stderr
    assert bool(note) == bool(added.stderr)


@pytest.mark.parametrize("arguments", [[""], ["bad", "--rate", "0"], ["bad", "--public-url", "ftp://logs.example"]])
def test_wrong_usage_adds_no_key(run, arguments):
    assert 2 == run("add", *arguments).exit_code
    assert "\tbad\t" not in run("list").stdout


def test_a_key_for_web_pages_is_for_the_topic_that_setup_declares():
    client = Mock(**{"add_dsn.return_value": {"dsn": "https://key@logs.example/123456"}})

    CliRunner().invoke(dsn, ["add", "page", "--web", "https://shop.example"], obj=Terminal(lambda _: client, "table"))

    assert "browser" == client.add_dsn.call_args.kwargs["topic"]
