"""What `threefold dsn` sends and prints."""

import json
import re
import secrets
from unittest.mock import Mock

import pytest
import urllib3
from click.testing import CliRunner
from structlog.testing import capture_logs

from common.security.sentry_dsn_keys import DsnKey
from common.security.tokens import digest_of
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


@pytest.mark.parametrize("given", ["{key}", "https://{key}@errors.example/logs/{project}\n"])
def test_a_deployed_dsn_works_again_once_its_key_is_added_but_not_after_a_revocation(run, shop, given):
    key = secrets.token_hex(16)
    project = DsnKey("", digest_of(key), "", "", 1).project
    add = ("add", f"lost-{project}", "--key", given.format(key=key, project=project))

    def send():
        url = f"{shop}/api/{project}/envelope/?sentry_key={key}"
        return urllib3.request("POST", url, body='{}\n{"type":"transaction"}\n{}\n').status

    assert 401 == send()
    mistyped = run("add", "bad", "--key", f"https://{key}@errors.example/7")
    assert f"ends in /{project}" in str(mistyped.exception)

    address = "https://{}@errors.example/logs" if "@" in given else shop.replace("//", "//{}@")
    assert [f"{address.format(key)}/{project}\n"] * 2 == [run(*add).stdout for _ in range(2)]
    assert 200 == send()

    run("revoke", f"lost-{project}")
    assert "revoked" in str(run(*add).exception)
    assert 401 == send()


@pytest.mark.parametrize(
    "arguments",
    [
        [""],
        ["bad", "--rate", "0"],
        ["bad", "--public-url", "ftp://logs.example"],
        *(["bad", "--key", key] for key in ("", "-", "secret", "https://logs.example/123456")),
    ],
)
def test_wrong_usage_adds_no_key(run, arguments):
    assert 2 == run("add", *arguments).exit_code
    assert "\tbad\t" not in run("list").stdout


def test_a_key_for_web_pages_is_for_the_topic_that_setup_declares():
    client = Mock(**{"add_dsn.return_value": {"dsn": "https://key@logs.example/123456"}})

    CliRunner().invoke(dsn, ["add", "page", "--web", "https://shop.example"], obj=Terminal(lambda _: client, "table"))

    assert "browser" == client.add_dsn.call_args.kwargs["topic"]
