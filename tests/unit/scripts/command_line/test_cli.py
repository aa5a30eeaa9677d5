"""Tests of the options of scripts.cli; tests/interface/commands/test_cli.py runs it on a cluster."""

import json
import subprocess
import sys
from urllib.parse import parse_qsl

import pytest
from click.testing import CliRunner

from common import VERSION
from common.query.records.original_number_spellings import as_sent
from scripts.command_line import program as cli
from scripts.command_line.admin import export
from scripts.command_line.commands import http_client_setup, lazy_command_table
from scripts.launcher.background_processes import ROOT
from scripts.shared.client_calls import ApiError
from tests.support.servers import respond

TOKEN = "one"  # noqa: S105 - no secret, but the text that the facade is to receive
SAFE = {"safe": True, "one_copy": False, "reason": "all is well", "logging_nodes": []}
PROGRAMS = [name for name, command in cli.main.commands.items() if isinstance(command, cli.LazyCommand)]
LIBRARIES = ("hazelcast", "falcon", "waitress", "uvloop")


class Facade:
    """A WSGI application that answers every request with one document.

    Attributes:
        asked: the path, query and bearer token of each request.
    """

    def __init__(self, document):
        self._body = document if isinstance(document, bytes) else json.dumps(document).encode()
        self.asked = []

    def __call__(self, environ, start_response):
        """Answer a request."""
        query = dict(parse_qsl(environ["QUERY_STRING"]))
        self.asked.append((environ["PATH_INFO"], query, environ.get("HTTP_AUTHORIZATION", "")))
        return respond(start_response, "200 OK", self._body)


def run(*arguments, **environ):
    """Run the program with these arguments, and with variables of the environment."""
    environ = {"FACADE_URL": None, "FACADE_TOKEN": None} | environ
    return CliRunner().invoke(cli.main, arguments, env=environ, prog_name="threefold")


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        (("-o", "xml", "status"), "'-o' / '--output'"),
        (("read", "--limit", "0"), "'--limit'"),
        (("read", "--order", "up"), "'--order'"),
        (("tail", "-n", "1001"), "'-n'"),
        (("top", "--seconds", "0"), "'--seconds'"),
        (("bench", "--clients", "129"), "'--clients'"),
        (("read", "-v", "cron"), "-v"),
        (("read", "cron", "--contains"), "--contains"),
        (("tail", "-20"), "-n 20"),
        (("get",), "'ID'"),
        (("help", "raed"), "'raed'"),
    ],
)
def test_a_wrong_option_is_named(arguments, named):
    """The exit code is 2, and no facade is asked."""
    ended = run("--url", "http://127.0.0.1:9", *arguments)

    assert 2 == ended.exit_code, ended.output
    assert named in ended.output, ended.output


@pytest.mark.parametrize("spelling", ["19.90", "1E3", "1234567890.123456789"])
def test_read_prints_numbers_as_sent_and_import_keeps_them(serve, spelling):
    """A message that is read and imported is stored with the same bytes."""
    stored = f'{{"a":{float(spelling)},"threefold.numbers":"{spelling}"}}'
    message = f'{{"id":"01a20d9f-0df0-7262-9d84-fc76bbb18229","time":"","msg":"x","fields":{as_sent(stored)}}}'
    url = "http://" + str(serve(Facade(f'{{"messages":[{message}],"next":null}}'.encode())))

    assert f"a={spelling}" in run("--url", url, "read").stdout
    for form in ("json", "ndjson"):
        printed = run("--url", url, "-o", form, "read").stdout
        assert f'"a": {spelling}' in printed
        assert [stored] == [fields for _, fields in export._decode_line(printed)]


def test_the_options_of_read_are_the_query(serve):
    """Options that are not given are left out, so that the facade applies its defaults."""
    facade = Facade({"messages": [], "next": None})
    url = f"http://{serve(facade)}"
    times = "2026-11-24T08:00:00.000Z", "2023-11-14T22:13:20.000Z"
    run("--url", url, "read")
    run(
        "--url",
        url,
        "read",
        "--limit",
        "5",
        "--from",
        "2026-11-24 08:00Z",
        "--to",
        "1700000000",
        "--after",
        "x",
        "--order",
        "desc",
    )
    run("--url", url, "read", "--contains", "disk", "--field", "level=error", "--field", "a.b=x=y")

    assert [
        {"limit": "1000", "order": "asc"},
        {"limit": "5", "after": "x", "order": "desc", "from": times[0], "to": times[1]},
        {"limit": "1000", "order": "asc", "contains": "disk", "field.level": "error", "field.a.b": "x=y"},
    ] == [query for _, query, _ in facade.asked]
    assert "(--from) is 'soon': use a time such as" in str(run("--url", url, "read", "--from", "soon").exception)


@pytest.mark.parametrize(
    ("arguments", "query"),
    [
        (("-nginx", "-failed", "-order", "-host=a", "-Cron"), "-nginx -failed -order -host=a -Cron"),
        (("-n5", "-cron level=error", "-ojson", "-C", "2"), "-cron level=error"),
        (("--contains", "-rf", "--", "-x", "-404"), "-x -404"),
    ],
)
def test_a_query_may_start_with_a_minus(serve, arguments, query):
    """Even if its first letter is that of an option."""
    facade = Facade({"messages": [], "next": None})
    run("--url", serve(facade), "tail", *arguments)

    assert [query] == [asked["q"] for _, asked, _ in facade.asked]


def test_options_may_follow_the_command(serve):
    """There they take precedence over those before it, and over the environment; the value of an option stays one."""
    facade = Facade({"messages": [], "next": None})
    later = ("--url", f"http://{serve(facade)}", "--token", TOKEN, "--contains", "--data")
    run("--url", "http://127.0.0.1:9", "--token", "earlier", "read", *later)
    run("read", *later, FACADE_URL="http://127.0.0.1:9")

    assert [("--data", f"Bearer {TOKEN}")] * 2 == [(query["contains"], token) for _, query, token in facade.asked]


def test_url_and_token_may_be_in_the_environment(serve):
    """An option takes precedence over its variable."""
    facade = Facade(SAFE)
    url = f"http://{serve(facade)}"
    run("status", FACADE_URL=url, FACADE_TOKEN=TOKEN)
    run("--url", url, "--token", "another", "status", FACADE_URL="http://127.0.0.1:9", FACADE_TOKEN=TOKEN)

    assert [("/v1/cluster", {}, f"Bearer {TOKEN}"), ("/v1/cluster", {}, "Bearer another")] == facade.asked


def test_the_last_url_is_asked_first(monkeypatch):
    """A script may add one to a command that has one already. In the environment, the first one counts."""
    asked = []
    monkeypatch.setattr(http_client_setup, "Client", lambda urls, *_token, **_options: asked.append(urls))
    run("--url", "http://a", "--url", "http://b", "status")
    run("status", FACADE_URL="http://a http://b")

    assert ["http://b http://a", "http://a http://b"] == asked


@pytest.mark.parametrize(("safe", "code"), [(True, 0), (False, 3)])
def test_the_exit_code_of_status_says_whether_the_cluster_is_safe(serve, *, safe, code):
    """The document is printed in either case."""
    document = SAFE | {"safe": safe}
    ended = run("--url", f"http://{serve(Facade(document))}", "-o", "json", "status")

    assert code == ended.exit_code
    assert document == json.loads(ended.stdout)


def test_warnings_of_status_go_to_stderr(serve):
    """Programs that read the table find it in the second line."""
    ended = run("--url", serve(Facade(SAFE | {"warnings": ["the disk is full"]})), "status")

    assert "warning: the disk is full\n" == ended.stderr
    assert "disk" not in ended.stdout


def test_a_gap_before_a_saved_position_is_a_warning(serve, tmp_path):
    """The output stays machine-readable, and the position moves on."""
    facade = Facade({"messages": [], "next": "p1.next", "more": False, "truncated": True})
    ended = run("--url", serve(facade), "read", "--position-file", str(tmp_path / "position"), "-o", "json")

    assert 0 == ended.exit_code
    assert "[]\n" == ended.stdout
    assert "p1.next\n" == (tmp_path / "position").read_text()
    assert ended.stderr.startswith("warning: retention")


# The other programs


@pytest.mark.parametrize("name", PROGRAMS)
def test_each_program_is_mounted_with_its_own_options(name):
    """The list of commands does not import it; its own help does."""
    helped = run(name, "--help")

    assert 0 == helped.exit_code
    assert f"Usage: threefold {name} " in helped.output
    assert f"  {name} " in run("--help").output


def test_help_is_that_of_a_command():
    """`help` alone is that of the program."""
    assert run("--help").output == run("help").output
    assert run("read", "--help").output == run("help", "read").output
    assert run("keys", "make", "--help").output == run("help", "keys", "make").output
    assert f"threefold {VERSION}\n" == run("--version").output


def test_commands_are_completed_also_those_of_programs():
    """The script of click asks the program itself; a group is imported when its commands are asked for."""
    environ = {"COMP_WORDS": "threefold cluster w", "COMP_CWORD": "2", "_THREEFOLD_COMPLETE": "bash_complete"}

    assert "plain,wipe\n" == run(**environ).output
    assert all(f"_THREEFOLD_COMPLETE={shell}_complete" in run("completion", shell).output for shell in cli.SHELLS)


def test_only_commands_of_the_client_need_a_facade():
    """A wrong URL in the environment stops `status`, but not `config show`; `-o` may stand before either."""
    assert isinstance(run("status", FACADE_URL="ftp://x").exception, ApiError)
    shown = run("-o", "json", "config", "show", FACADE_URL="ftp://x")
    assert 0 == shown.exit_code
    assert run("config", "show", "-o", "json").output == shown.output


@pytest.mark.slow
def test_a_command_of_the_client_imports_no_library_of_a_server():
    """`threefold send` starts fast."""
    program = (
        "import contextlib, sys; from scripts.command_line.program import main\n"
        "with contextlib.suppress(Exception): main(['--url', 'ftp://x', 'send', 'hi'], standalone_mode=False)\n"
        "print(*sys.modules)"
    )
    command = [sys.executable, "-c", program]
    imported = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=True, timeout=60).stdout.split()

    assert "scripts.client" in imported
    assert [] == [library for library in LIBRARIES if library in imported]


@pytest.mark.parametrize(
    ("arguments", "unneeded"),
    [
        (["--help"], {"scripts.client", "common.config", "common.query", "rich", "urllib3", "zmq", "psutil"}),
        (["collect", "--help"], {"scripts.command_line.commands.read", "rich", "prometheus_client", "pyarrow"}),
        (["config", "show", "--help"], {"rich.console", "psutil", "zmq", "common.analysis.changes.report_schema"}),
        (["read", "--help"], {"rich.console", "psutil", "zmq"}),
    ],
)
def test_only_the_named_command_is_imported(arguments, unneeded):
    program = "import atexit, sys; atexit.register(lambda: print(*sys.modules)); import scripts.console as c; c.run()"
    command = [sys.executable, "-c", program, *arguments]
    output = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=True, timeout=60).stdout
    imported = set(output.splitlines()[-1].split())

    assert "click" in imported
    assert set() == unneeded & imported


def test_the_list_of_commands_agrees_with_their_own_help():
    for name, entry in lazy_command_table.CLIENT_COMMANDS.items():
        assert entry.summary == cli.main.commands[name].get_short_help_str(limit=sys.maxsize)


def test_serve_is_started_before_the_client_is_imported():
    """A host would keep those modules in memory for as long as it runs."""
    program = (
        "import runpy, sys; from scripts.command_line import serve_with_minimal_imports as shortcut\n"
        "shortcut.serve_if_named = lambda: sys.exit(print(*sys.modules))\n"
        "runpy.run_module('scripts.cli', run_name='__main__')"
    )
    command = [sys.executable, "-c", program]
    imported = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=True, timeout=60).stdout.split()

    assert "scripts.command_line.serve_with_minimal_imports" in imported
    assert "scripts.client" not in imported


def test_the_help_has_each_command_under_one_task():
    listed = [name for names in cli.TASKS.values() for name in names]

    assert sorted(cli.main.commands) == sorted(listed)
    assert "Store messages:\n  send " in run("--help").stdout


@pytest.mark.parametrize("group", [[], ["alerts"], ["cluster"], ["config"], ["keys"], ["tokens"]])
def test_no_summary_of_a_command_is_cut_off(group):
    ended = run(*group, "--help")

    assert 0 == ended.exit_code
    assert [] == [line for line in ended.stdout.splitlines()[1:] if line.endswith("...")]


def test_search_is_another_name_of_read(serve):
    facade = Facade({"messages": [], "next": None})
    url = f"http://{serve(facade)}"
    for command in ("read", "search"):
        run(command, "disk", "-cron", "--limit", "5", "--url", url)

    by_read, by_search = facade.asked
    assert by_read == by_search


def test_a_url_after_the_command_is_asked_before_all_others(monkeypatch):
    """It also replaces those in the environment."""
    asked = []
    monkeypatch.setattr(http_client_setup, "Client", lambda urls, *_token, **_options: asked.append(urls))
    run("--url", "http://a", "status", "--url", "http://b", "--url", "http://c")
    run("status", "--url", "http://b", FACADE_URL="http://a")

    assert ["http://c http://b http://a", "http://b"] == asked
