"""The light client's `send`, `read` and `--version` do what those of the full program do."""

import io
import json
import sys
from importlib import metadata
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
from click.testing import CliRunner

from common.runtime.process_setup import printable
from scripts.client.printing import escaped
from scripts.command_line import program
from scripts.light_cli.program import main
from tests.support.servers import respond

MESSAGE = {"id": "01a20d9f-0df0-7262-9d84-fc76bbb18229", "time": "T", "msg": "disk full", "fields": {"a": "b c"}}


class RecordingServer:
    """Finds MESSAGE, stores every message as `id-TEXT`, and keeps the parameters and messages that it has got."""

    def __init__(self):
        self.parameters = []
        self.messages = []

    def __call__(self, environ, start_response):
        self.parameters.append(sorted(parse_qsl(environ["QUERY_STRING"])))
        document = {"messages": [MESSAGE], "next": None}
        if environ["REQUEST_METHOD"] == "POST":
            body = environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))
            messages = [json.loads(line) for line in body.splitlines()]
            self.messages += messages
            document = {"results": [{"id": f"id-{message['msg']}"} for message in messages]}
        return respond(start_response, "200 OK", json.dumps(document).encode())


@pytest.fixture
def server(serve, monkeypatch):
    application = RecordingServer()
    monkeypatch.setenv("FACADE_URL", f"http://{serve(application)}")
    return application


@pytest.mark.parametrize(
    "arguments",
    [
        ["read"],
        ["search", "disk", "--limit", "5", "level>=warn", "--topic", "audit", "--order", "desc"],
        ["read", "--field", "a=1", "--field", "a=2", "--contains", "full", "-o", "ndjson"],
        ["read", "-o", "json", "--", "-cron"],
        ["send", "disk full", "--field", "level=error", "fan broken", "--topic", "audit"],
    ],
)
def test_both_programs_ask_and_print_the_same(server, capsys, arguments):
    assert 0 == main(arguments)
    printed = capsys.readouterr().out
    full = CliRunner().invoke(program.main, arguments)

    assert "disk full" in printed
    assert full.stdout == printed
    light_parameters, full_parameters = server.parameters
    assert full_parameters == light_parameters
    half = len(server.messages) // 2
    assert server.messages[half:] == server.messages[:half]


def test_send_stores_the_valid_lines_of_stdin(server, capsys, monkeypatch, tmp_path):
    (tmp_path / "input").write_bytes(b"one\r\n\ncaf\xe9\ntwo")
    with (tmp_path / "input").open() as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        assert 1 == main(["send", "--retry", "5s"])

    printed = capsys.readouterr()
    assert "id-one\nid-two\n" == printed.out
    assert "message 2 is not stored: the line is not UTF-8" in printed.err
    assert "1 of 3" in printed.err
    assert all(message["key"] for message in server.messages), "a retry could store a message twice"


def test_read_gives_the_server_local_times_with_their_offset(server):
    main(["read", "--from", "1h", "--to", "2026-11-24"])

    parameters = dict(server.parameters[0])
    assert "1h" == parameters["from"]
    assert parameters["to"].startswith(("2026-11-24T00:00:00+", "2026-11-24T00:00:00-"))


@pytest.mark.parametrize(("typed", "time_of_day"), [("9:30", "T09:30:00"), ("yesterday", "T00:00:00")])
def test_a_time_without_a_date_gets_the_local_offset(server, typed, time_of_day):
    """Without an offset, the server refuses it."""
    main(["read", "--from", typed])

    sent = dict(server.parameters[0])["from"]
    assert f"{time_of_day}+" in sent or f"{time_of_day}-" in sent


@pytest.mark.usefixtures("server")
def test_a_full_disk_is_reported(capsys, monkeypatch):
    with Path("/dev/full").open("w") as full_disk, monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", full_disk)
        assert 1 == main(["read"])

    assert "the output cannot be written" in capsys.readouterr().err


def test_send_succeeds_with_a_closed_stdout(server, monkeypatch):
    """A script that saw a failure would send the message again."""
    monkeypatch.setattr(sys, "stdout", None)
    assert 0 == main(["send", "one"])
    sys.stdout.close()

    assert ["one"] == [message["msg"] for message in server.messages]


def test_the_version_is_that_of_the_installed_package(capsys, monkeypatch):
    monkeypatch.setattr(metadata, "version", {"threefold-client": "1.2.3"}.get)
    with pytest.raises(SystemExit, match="0"):
        main(["--version"])

    assert capsys.readouterr().out.startswith("threefold 1.2.3")


def test_another_command_is_refused_with_the_package_that_has_it(capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["--token", "send", "status"])

    assert "a full installation" in capsys.readouterr().err


def test_the_value_of_an_option_before_the_command_is_no_command(capsys):
    with pytest.raises(SystemExit, match="0"):
        main(["--topic", "search", "collect", "--help"])

    assert capsys.readouterr().out.startswith("usage: threefold collect")


def test_both_programs_escape_the_same_characters(monkeypatch):
    terminal = io.StringIO()
    monkeypatch.setattr(terminal, "isatty", lambda: True)
    text = "".join(map(chr, range(0x2100)))

    assert printable(text, terminal) == escaped(text, terminal)


@pytest.mark.parametrize(
    "arguments",
    [
        ["send", "a", "--field", "level"],
        ["send", "a", "--topic", ""],
        ["read", "--field", "level"],
        ["read", "--topic", ""],
        ["read", "-C", "501"],
        ["read", "--url", "http://localhost:99999"],
        ["read", "--from", "0001-01-01T00:00+14:00"],
        ["read", "caf\udce9"],
        ["send", "a", "--topic", "caf\udce9"],
        ["collect"],
    ],
)
def test_a_wrong_command_line_shows_the_usage_and_asks_no_server(server, capsys, arguments):
    with pytest.raises(SystemExit) as exited:
        main(arguments)

    assert 2 == exited.value.code
    assert "usage:" in capsys.readouterr().err
    assert [] == server.parameters
