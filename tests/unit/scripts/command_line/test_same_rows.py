"""A terminal, a pipe, the Python client and MCP get the same rows, up to the limit that each states."""

import contextlib
import json
import subprocess
import sys

import pytest
import urllib3

from scripts.client import Client
from scripts.client.printing import FORMATS, MessageFormatter
from scripts.command_line import program
from scripts.launcher.background_processes import ROOT
from scripts.light_cli.program import main as light_main
from scripts.mcp_server.tools import Tools
from tests.support.changes import lines, moment, ndjson, requests
from tests.support.commands import objects, table, threefold
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http
from tests.unit.scripts.screens import Screen

ORDERS = 2_100  # more than two pages


def orders(count):
    return [line for n in range(count) for line in lines("shop", f"order {n}", [n / 100], _PID="7")]


@contextlib.contextmanager
def serving(records):
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        address = f"http://{server.address}"
        urllib3.request(
            "POST", f"{address}/v1/ingest", body=ndjson(records), headers={"Content-Type": "application/x-ndjson"}
        )
        yield address


@pytest.fixture(scope="module")
def url():
    records = [
        *orders(60),
        *requests("api", "POST /pay 502", range(40), level="info", _PID="8"),
        *lines("mail", "relay refused", range(9), level="error"),
        *lines("disk", "volume is full", [50], level="error"),
        *lines("cron", "known nuisance", range(5), level="error"),
    ]
    with serving(records) as address:
        assert threefold("--url", address, "marks", "ignore", "nuisance").returncode == 0
        yield address


@pytest.fixture(scope="module")
def long_log():
    """The URL of a log with ORDERS orders, and a line on each page that a search for them must skip."""
    with serving([*orders(ORDERS), *lines("mail", "relay refused", [1, 15, 30])]) as address:
        yield address


def on_screen(url, *arguments):
    with contextlib.redirect_stdout(Screen()) as screen, contextlib.redirect_stderr(Screen()):
        program.main(["--url", url, *arguments], standalone_mode=False)
    return screen.getvalue()


def piped(url, *arguments):
    return objects(threefold("--url", url, *arguments, "-o", "ndjson").stdout)


@pytest.mark.parametrize("top", [2, 10])
def test_errors_have_each_5xx_and_no_ignored_kind(url, top):
    titles = ["POST /pay 502", "relay refused", "volume is full"][:top]
    command = ("errors", "--top", str(top))
    shown = on_screen(url, *command)
    with Client(url) as client:
        for_agent = json.loads(Tools(client).errors(limit=top))["data"]["errors"]

    assert [row["title"] for row in piped(url, *command)] == titles
    assert [row[6] for row in table(threefold("--url", url, *command))[1:]] == titles
    assert [row["title"] for row in for_agent] == titles
    assert sorted(titles, key=shown.index) == titles
    assert "nuisance" not in shown
    assert "known nuisance" in [row["title"] for row in piped(url, "errors", "--marks", "off")]


def test_the_text_of_an_error_stays_text_and_a_row_names_its_ignored_part():
    text = "[bold]\x07\ta"
    with serving([*lines("db", text, [1], level="error"), *lines("cron", text, [1, 2], level="error")]) as address:
        assert threefold("--url", address, "marks", "ignore", "@service=cron").returncode == 0
        header, row = table(threefold("--url", address, "errors"))
        shown = on_screen(address, "errors")

    assert dict(zip(header, row, strict=True))["ignored"] == "2"
    assert "[bold]" in shown
    assert "\x07" not in shown
    assert "2 more ignored" in shown


def test_patterns_are_kinds(url):
    with Client(url) as client:
        in_python = [row.pattern for row in client.patterns("@service=api").patterns]
        for_agent = json.loads(Tools(client).patterns(query="@service=api"))["data"]["patterns"]

    assert in_python == ["POST /pay 502"]
    assert [row["pattern"] for row in for_agent] == in_python
    assert [row["pattern"] for row in piped(url, "patterns", "@service=api")] == in_python
    assert "POST /pay 502" in on_screen(url, "patterns", "@service=api")
    assert piped(url, "patterns", "@service=api", "--by", "pattern")[0]["pattern"] == "request completed"


@pytest.mark.parametrize("is_full", [False, True])
def test_bookkeeping_fields_are_listed_and_compared_only_on_request(url, is_full):
    flags = ["--full"] if is_full else []
    with Client(url) as client:
        tools = Tools(client)
        answers = [
            on_screen(url, "fields", *flags),
            piped(url, "fields", *flags),
            client.fields(bookkeeping=is_full),
            tools.fields(bookkeeping=is_full),
            on_screen(url, "compare", "status=502", *flags),
            piped(url, "compare", "status=502", *flags),
            client.compare("status=502", bookkeeping=is_full),
            tools.compare(query="status=502", bookkeeping=is_full),
        ]
        assert "_PID" in client.fields("_PID=7").fields

    assert ["_PID" in str(answer) for answer in answers] == [is_full] * len(answers)


@pytest.mark.parametrize("command", ["read", "tail"])
def test_a_pipe_gets_all_lines(long_log, command):
    ended = threefold("--url", long_log, command, "order", "--since", moment(0), "-o", "json")

    assert [message["msg"] for message in json.loads(ended.stdout)] == [f"order {n}" for n in range(ORDERS)]
    assert not ended.stderr


def test_only_a_terminal_or_an_option_limits_the_lines(long_log, capsys):
    assert len(on_screen(long_log, "read", "order").splitlines()) == 100
    assert len(piped(long_log, "read", "order", "--limit", "1500")) == 1_500
    assert len(piped(long_log, "tail", "order", "--since", moment(0), "-n", "3")) == 3
    assert light_main(["--url", long_log, "read", "order"]) == 0
    assert len(capsys.readouterr().out.splitlines()) == ORDERS


@pytest.mark.parametrize("form", FORMATS)
def test_a_message_is_printed_before_the_next_is_fetched(form):
    messages = iter([{"time": moment(n), "msg": f"order {n}"} for n in range(3)])

    assert "order 0" in next(MessageFormatter().pieces(messages, form))
    assert len(list(messages)) == 2


@pytest.mark.parametrize("arguments", [("read", "-o", "json"), ("tail", "-f", "--since", moment(0))])
def test_a_closed_pipe_ends_the_command_quietly(long_log, arguments):
    command = [sys.executable, "-m", "scripts.cli", "--url", long_log, *arguments, "order"]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert b"order 0" in process.stdout.read(500)
            process.stdout.close()
            assert process.wait(30) == 0
            assert not process.stderr.read()
        finally:
            process.kill()


@pytest.mark.parametrize("command", ["read", "tail"])
def test_since_takes_only_times(url, command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("log.position", "1h"):
        (tmp_path / name).write_text("now\n")

    for text in ("8am", "last week", "log.position"):
        ended = threefold("--url", url, command, "--since", text)
        assert (ended.returncode, ended.stdout) == (1, "")
        assert "14:30" in ended.stderr
        assert ("--position-file" in ended.stderr) == (text == "log.position")
    for text in ("1h", "now"):
        assert threefold("--url", url, command, "--since", text).returncode == 0
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"log.position": "now\n", "1h": "now\n"}
