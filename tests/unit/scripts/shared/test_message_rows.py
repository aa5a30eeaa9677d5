"""A terminal shows a message in one short row, as the web page does."""

import ast
import json
from unittest.mock import Mock

import msgspec
import pytest

from common import ids
from common.protocol.log_message import Message, canonical
from common.protocol.search import NO_SEARCH
from facade.api.web_ui_files import FOLDER
from facade.query.messages_to_json import Presenter
from scripts.client import field_ranks, rows
from scripts.command_line.commands.count import fields
from scripts.command_line.commands.read import read, tail
from scripts.launcher.background_processes import ROOT
from scripts.shared import message_display, output
from tests.unit.scripts.fakes import page_of
from tests.unit.scripts.screens import run_on_screen

STACK = "Error: card declined" + "\n    at charge (/app/src/payments.js:41:11)" * 15
PINO = {
    "id": "a",
    "time": "t",
    "msg": "charge failed",
    "fields": {"level": 50, "pid": 7, "err.message": "card declined", "err.stack": STACK, "order": 12}
    | {"res.statusCode": 502, "req.url": "/pay", "collector.service": "payments"},
}
TRACE = (
    '2026-01-05 08:00:00,123 ERROR job failed\nTraceback (most recent call last):\n  File "a.py", line 1\nKeyError: 5'
)
JOURNAL = {"__CURSOR": "s=1", "_PID": "41", "SYSLOG_IDENTIFIER": "shop", "order": 7}
ACCESS = {"user": "ada", "status": 200}


def with_extras(message):
    """The message with what a server adds for a row."""
    stored = Message(ids.new_id(), message["msg"], canonical(message.get("fields", {})))
    presenter = Presenter(Mock(paced=iter), frozenset(message_display.BRIEF_EXTRAS), NO_SEARCH)
    [body] = presenter.bodies([stored])
    return json.loads(msgspec.json.encode(body)) | {"time": "t"} | message


@pytest.mark.parametrize(
    ("message", "row"),
    [
        (
            PINO,
            (
                "ERROR payments Error: card declined at payments.js:charge · charge failed "
                "req.url=/pay res.statusCode=502 order=12 (+3 fields)"
            ),
        ),
        ({"msg": TRACE}, "ERROR KeyError: 5 at a.py:<module> · job failed (+3 lines)"),
        ({"msg": "one\ntwo", "matches": {"msg": [[4, 7]]}}, "one … two (+1 line)"),
        ({"msg": "x" * 900 + " end", "matches": {"msg": [[901, 904]]}}, f"{'x' * 300} … {'x' * 19} end"),
        ({"msg": "paid", "fields": JOURNAL}, "shop paid order=7"),
        ({"msg": "paid", "fields": JOURNAL, "matches": {"fields": {"_PID": [[0, 2]]}}}, "shop paid _PID=41 order=7"),
        (
            {"msg": "41", "fields": JOURNAL, "matches": {"msg": [[0, 2]], "fields": {"_PID": [[0, 2]]}}},
            "shop 41 order=7",
        ),
        ({"msg": "GET /", "fields": {"status": 502}}, "502 GET / status=502"),
        ({"msg": "GET /", "fields": {"status": 404, "level": "info"}}, "INFO 404 GET / status=404"),
        ({"msg": "sent", "fields": {"code": 550}}, "sent code=550"),
        (
            {"msg": "x" * 200, "fields": {"a": 1, "b": "c"}, "matches": {"fields": {"b": []}}},
            "x" * 200 + " b=c (+1 field)",
        ),
        ({"msg": json.dumps(ACCESS), "fields": ACCESS}, "status=200 user=ada"),
        ({"msg": '{"a":1}', "fields": {"level": "basement"}}, '{"a":1} level=basement'),
        ({"msg": "\x1b[32mok\x9b", "fields": {"service": "a\x07"}}, r"a\x07 ok\x9b"),
    ],
)
def test_a_row_has_the_level_the_service_and_what_tells_most(capsys, monkeypatch, message, row):
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "80")
    output.messages([with_extras(message)], "table", is_brief=True)

    assert ["t", *row.split()] == capsys.readouterr().out.split()


@pytest.mark.parametrize("command", [read, tail])
def test_full_shows_what_a_row_leaves_out(command):
    page = {"messages": [with_extras(PINO)], "next": None}

    assert 1 == run_on_screen(command, [], page).stdout.count("payments.js")
    assert 15 == run_on_screen(command, ["--full"], page).stdout.count("payments.js")


@pytest.mark.parametrize("trace", [STACK, STACK.replace("\n", "\\n"), STACK.replace("\n", "#012")])
def test_full_shows_a_readable_trace_and_then_the_fields_of_the_application(trace):
    for content in ({"msg": trace, "fields": JOURNAL}, {"fields": JOURNAL | {"stack": trace}}):
        page = {"messages": [PINO | content], "next": None}

        assert f"{STACK}  order=7  __CURSOR" in run_on_screen(read, ["--full"], page).stdout


@pytest.mark.parametrize("arguments", [[], ["--full"], ["_PID>1"], ["--name", "_PID"]])
def test_the_list_of_fields_has_bookkeeping_only_on_request(arguments):
    summary = {"name": "_PID", "messages": 1, "values": [{"value": "41", "messages": 1}]}
    result = run_on_screen(fields, arguments, {"messages": 1, "fields": [summary]})

    assert bool(arguments) == ("_PID" in result.stdout)
    assert bool(arguments) != ("--full" in result.stderr)


@pytest.mark.parametrize(("extras", "marked"), [({"record": {"status": "503"}}, "503"), ({"record": {}}, "")])
def test_a_row_is_marked_with_the_status_of_the_server(extras, marked):
    message = {"msg": "GET /", "fields": {"status": 404}, **extras}

    assert marked == rows.light_row(message).failed_status
    assert marked == message_display.brief(message).failed_status


def test_the_context_of_a_match_gets_its_status_too():
    requests = run_on_screen(read, ["a", "-C", "1"], page_of(2), page_of(1), page_of(3)).requests

    for_row = "error,level,record,service"
    assert [f"matches,{for_row}", for_row, for_row] == [request.query["with"] for request in requests]


def test_a_pipe_gets_everything(capsys):
    output.messages([PINO], "table", is_brief=True)

    assert capsys.readouterr().out.startswith("t  charge failed  level=50  pid=7")


def test_the_light_client_shows_the_exception_and_not_the_stack():
    error = {"line": "KeyError: 5", "summary": "KeyError: 5 at a.py:run"}
    assert "KeyError: 5 at a.py:run · failed" == rows.light_row({"msg": "failed: KeyError: 5", "error": error}).text
    shown = rows.light_row(PINO | {"level": "error", "service": "payments"})
    assert ["req.url", "res.statusCode", "err.message", "order", "pid"] == list(shown.fields)


def test_fields_have_the_ranks_that_they_have_in_the_page():
    cases = (ROOT / "tests/unit/facade/page/rankcases.js").read_text().partition(" = ")[2].rstrip(";\n")
    for name, value, rank in ast.literal_eval(cases):
        assert rank.replace("varying", "ordinary") == field_ranks.rank_of(name, value).name.lower(), name


def test_the_page_ranks_fields_by_the_same_patterns():
    script = (FOLDER / "log/field-ranking.js").read_text()
    of_keys = [pattern for _rank, *patterns in field_ranks.KEY_FIELDS for pattern in patterns]
    of_names = [*field_ranks.ORIGIN_NAMES, *field_ranks.TECHNICAL_NAMES]

    for pattern in (*of_keys, *of_names, field_ranks.OPAQUE_ID):
        assert f"/{pattern}/" in script
