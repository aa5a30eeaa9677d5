"""The shell scripts and client commands of the previous release, as git has them, against today's server."""

import json
import os
import subprocess
import sys
import uuid

import pytest

from common import ids
from scripts.client import Client
from tests.support.versions import PREVIOUS, checkout_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("git", "curl")

ODD = 'Zoë\'s "café" \\ 😀'


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    """The folder of the previous release, which runs on today's libraries."""
    folder = checkout_of(PREVIOUS, tmp_path_factory.mktemp("earlier"))
    (folder / ".venv").symlink_to(sys.prefix)
    return folder


@pytest.fixture
def url(host):
    """The URL of today's facade."""
    return f"http://{host.settings.facade.address}"


@pytest.fixture
def options(checkout, url):
    """The options of a process of that release; in today's folder it would import today's code."""
    environ = os.environ | {"FACADE_URL": f"{url}/facade", "PYTHONUTF8": "1", "no_proxy": "*"}
    return {"cwd": checkout, "env": environ, "encoding": "utf-8"}


@pytest.fixture
def run(options):
    """Runs a script of that release, checks its exit code, and returns what it printed."""

    def printed(script, *arguments, lines="", codes=(0,)):
        command = [f"scripts/{script}", *arguments]
        done = subprocess.run(command, input=lines, capture_output=True, timeout=120, check=False, **options)
        assert done.returncode in codes, done.stderr
        return done.stdout

    return printed


def test_their_shell_scripts_post_and_read(run):
    """Ten messages are stored, and `message` is still a text."""
    assert 10 == run("send_post_req.sh").count("SUCCESS")

    answer = json.loads(run("send_get_req.sh"))
    assert {f"msg{number}" for number in range(1, 11)} <= set(answer["logs"])
    assert isinstance(answer["message"], str)


def test_their_commands_send_and_read(run):
    """What they send comes back unchanged: by its id, in a page, and as lines."""
    first, second = run("threefold", "send", lines=f"first\n{ODD}\n").split()

    for command in (("get", second), ("read", "--after", first), ("read", "--all", "--after", first)):
        messages = map(json.loads, run("threefold", "-o", "ndjson", *command).rstrip().split("\n"))
        assert [ODD] == [message["msg"] for message in messages if message["id"] == second]


def test_their_commands_follow(options, url, tmp_path):
    """`tail -f` prints messages that are stored while it runs."""
    text, printed = uuid.uuid4().hex, tmp_path / "printed"
    command = ["scripts/threefold", "tail", "-f", "-n", "0"]
    with Client(url) as client, printed.open("w") as file, subprocess.Popen(command, stdout=file, **options) as tail:
        try:  # nothing tells when it has begun to follow, so the text is sent until it shows
            eventually(lambda: client.send(text) and text.encode() in printed.read_bytes())
        finally:
            tail.kill()


def test_their_commands_show_the_cluster(run, host):
    """Each column finds its value; a single node is not safe, which is exit code 3."""
    for command in (("status",), ("top", "--seconds", "0.1")):
        table = run("threefold", *command, codes=(3,))
        assert all(node in table for node in host.settings.service_ips.logging_service)


def test_their_commands_recognise_an_error_of_the_server(options):
    """They know it by its `message`, and would otherwise blame a proxy."""
    command = ["scripts/threefold", "get", ids.new_id()]
    ended = subprocess.run(command, capture_output=True, timeout=120, check=False, **options)

    assert 1 == ended.returncode
    assert "there is no message" in ended.stderr


def test_their_commands_erase_a_number(run):
    """Their client adds `whole_numbers` to such a request."""
    word = uuid.uuid4().hex
    run("threefold", "send", lines=f"{word} order 1001\n{word} order 41001\n")

    run("threefold", "erase", "--query", f"{word} 1001", "--yes")

    assert f"{word} order 41001" == json.loads(run("threefold", "-o", "ndjson", "read", word))["msg"]


def test_their_collector_stores_each_line_once(run, tmp_path):
    word, file = uuid.uuid4().hex, tmp_path / "shop.log"
    for text in ("paid", "shipped"):
        with file.open("a") as log:
            log.write(f"INFO {text} {word}\n")
        run("threefold", "collect", "--once", "--state", tmp_path / "state", file)

    table = run("threefold", "-o", "ndjson", "query", f"{word} | stats count() as n by @service")
    assert {"@service": "shop", "n": 2} == json.loads(table)
