"""The page of an error in the Python client, at the command line, and in `threefold mcp`."""

import json
import shlex
from urllib.parse import urlencode

import pytest
import urllib3

from common.security.tokens import digest_of
from scripts.client import Client
from scripts.client.client import connection_of
from scripts.command_line.commands.error_tracking import message_kind_tables
from tests.support import commands
from tests.support.dsn import Dsn
from tests.support.facade import MemorySystem
from tests.support.scripts import error_server
from tests.support.sentry import crash, envelope, frame
from tests.support.servers import serving_http

client = error_server.client  # a fixture

KIND = "TypeError at cart.js:pay"
KEY = "5e" * 16  # of a DSN


@pytest.fixture
def threefold(client):
    return lambda *words: commands.threefold("--url", connection_of(client).url, *words)


@pytest.mark.slow
def test_the_command_and_the_client_give_the_same_answer(client, threefold):
    page = client.error(KIND, service="shop")
    at = page["occurrence"]["message"]["id"]

    for words in ([at], ["TypeError"], ["--kind", KIND, "--service", "shop"]):
        printed = json.loads(threefold("error", *words, "-o", "json").stdout)
        assert page["occurrence"] == printed["occurrence"]
        assert 2 == printed["messages"]
    assert threefold("error", at, "--markdown").stdout.startswith("# `TypeError: 2 at cart.js:pay`")
    assert 0 == client.error(KIND, service="")["messages"]


def test_the_markdown_links_to_the_page_of_its_occurrence(client, threefold):
    at = client.error(KIND, service="shop")["occurrence"]["message"]["id"]

    printed = threefold("error", "TypeError", "--environment", "production", "--markdown").stdout

    place = {"view": "error", "kind": KIND, "service": "shop", "environment": "production", "at": at}
    assert f"(<{connection_of(client).url}/?{urlencode(place)}>)" in printed


def test_people_get_the_frames_of_the_application_and_no_control_characters(threefold):
    printed = threefold("error", "TypeError").stdout

    assert "/app/cart.js:3:4" in printed
    assert "node_modules" not in printed
    assert "node_modules" in threefold("error", "TypeError", "--full").stdout
    assert "1.4 (2)" in printed
    assert "bank  charging" in printed
    assert not set(printed) & {"\x1b", "\x07"}


def test_the_carets_of_a_python_traceback_stay_under_the_failed_call():
    traceback = """Traceback (most recent call last):
  File "/app/bill.py", line 9, in <module>
    bill(1); bill(7)
             ^^^^^^^
KeyError: 7"""
    system = MemorySystem()
    with (
        serving_http(system.http().app, scheduler=system.scheduler) as server,
        Client(f"http://{server.address}") as client,
    ):
        client.send(traceback, level="error")
        printed = commands.threefold("--url", f"http://{server.address}", "error", "KeyError").stdout

    assert "      bill(1); bill(7)\n               ^^^^^^^\n" in printed


@pytest.mark.slow
def test_a_query_must_pick_one_kind(threefold):
    assert "ignored" in threefold("error", "MTA").stdout
    for words, reason in (
        (["level=error"], "2 kinds match"),
        (["nonsense"], "no message matches"),
        ([], "give the id"),
    ):
        refused = threefold("error", *words)
        assert refused.returncode
        assert reason in refused.stderr


@pytest.mark.slow
def test_the_command_of_each_row_opens_exactly_its_lines(client, threefold):
    rows = client.find_patterns({"q": "level=error", "by": "kind", "marks": "open"})["patterns"]

    assert [5, 2] == [row["messages"] for row in rows]
    for row in rows:
        words = shlex.split(message_kind_tables.page_command(row))[1:]
        assert row["messages"] == json.loads(threefold(*words, "-o", "json").stdout)["messages"]


def test_the_heading_of_a_python_trace_is_left_out_because_the_frames_are_in_another_order(client, threefold):
    trace = 'Traceback (most recent call last):\n  File "cart.py", line 2, in total\nKeyError: 1'
    printed = threefold("error", client.send(trace, service="cart", level="info")).stdout
    occurrence, _, _related_lines = printed.partition("Lines before it")

    assert "cart.py" in occurrence
    assert "most recent call last" not in occurrence


def test_a_trace_with_only_frames_of_libraries_is_folded_and_flagged(client, threefold):
    trace = "Error: failed" + "\n    at done (/app/node_modules/pino-http/logger.js:115:39)" * 3
    at = client.send(trace, service="web", level="info")
    page = client.error(at=at)

    assert page["occurrence"]["message"]["error"]["in_library"]
    assert "in_library" not in client.error(KIND)["occurrence"]["message"]["error"]
    assert "logger.js:115 in done (library)" in page["markdown"]
    assert "3 frames of libraries" in threefold("error", at).stdout


@pytest.mark.slow
def test_the_command_shows_the_source_the_variables_and_the_breadcrumbs_of_a_sentry_event():
    system = MemorySystem()
    call = frame(context_line="    return row['vat']", vars={"row": "{}"})
    item = crash(call, breadcrumbs=[{"category": "ui.click", "message": "pay\x07"}])
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        url = f"http://{server.address}"
        added = urllib3.request("PUT", f"{url}/v1/dsn-keys/shop", json={"service": "shop", "sha256": digest_of(KEY)})
        dsn = Dsn(KEY, added.json()["keys"][0]["project"])
        assert 200 == urllib3.request("POST", url + dsn.path(), body=envelope(item), headers=dsn.headers).status
        result = commands.threefold("--url", url, "error", "KeyError", "--full")

    assert 0 == result.returncode, result.stderr
    assert "  cart.py:23 in total\n      return row['vat']\n        row = {}\n" in result.stdout
    assert "  ui.click  pay\\x07\n" in result.stdout
