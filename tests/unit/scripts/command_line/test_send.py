"""Tests of `threefold send`, with scripted responses."""

import json
import sys
import time
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from scripts.client import UnavailableError
from scripts.client.errors import RefusedError
from scripts.client.sending import LINE_BYTES
from scripts.command_line.commands import send
from scripts.command_line.commands.send_parse import ParsingSender
from scripts.command_line.commands.shared_options import Terminal
from tests.support.commands import objects, threefold
from tests.support.waiting import ManualClock
from tests.unit.scripts.fakes import run_scripted, scripted_client

STORED = {"id": "an id", "time": "a time"}
NO_FORMATS = {"formats": {}}


def sent(ended):
    return [json.loads(line) for request in ended.requests if request.body for line in request.body.splitlines()]


@pytest.mark.parametrize(
    ("size", "form", "is_summed_up"), [(4, "table", True), (3, "table", False), (4, "ndjson", False)]
)
def test_a_large_file_on_a_terminal_ends_with_the_number_that_is_stored(
    tmp_path, monkeypatch, capsys, size, form, is_summed_up
):
    monkeypatch.setattr(send, "LARGE_BYTES", 4)
    for stream in (sys.stdout, sys.stderr):
        monkeypatch.setattr(stream, "isatty", lambda: True)
    (tmp_path / "log").write_bytes(b"x" * size)
    report = send._Report(form)
    with (tmp_path / "log").open("rb") as file:
        report.print(report.store_file(file, lambda *_: [STORED, STORED | {"dropped": True}, STORED]))
    printed = capsys.readouterr()
    assert is_summed_up == ("2 messages stored" in printed.out)
    assert is_summed_up != ("an id" in printed.out)
    assert "dropped 1 of 3" in printed.err


@pytest.mark.parametrize("parse", [[], ["--parse"]])
@pytest.mark.parametrize("retry", [[], ["--retry", "1m"]])
def test_messages_get_keys_and_may_be_repeated_only_with_retry(parse, retry):
    formats = [NO_FORMATS] if parse else []
    ended = run_scripted(send.send, [*parse, *retry, "a line"], *formats, {"results": [STORED]})
    [message] = sent(ended)
    assert bool(retry) == bool(message.get("_key" if parse else "key"))
    assert bool(retry) == ended.requests[-1].options["may_repeat"]


def test_a_long_line_is_sent_as_a_record_and_its_cut_is_reported():
    answers = [{"results": [result]} for result in (STORED, STORED | {"cut": "msg"}, STORED)]
    ended = run_scripted(send.send, ["--field", "app=shop", "a", "€" * LINE_BYTES, "b"], *answers)

    before, record, after = sent(ended)
    assert ("a", "b") == (before["msg"], after["msg"])
    assert ("€" * (LINE_BYTES // 3), "shop") == (record["_msg"], record["app"])
    assert "warning: message 2 is too long" in ended.stderr
    assert "not stored" not in ended.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        ["--tz", "UTC", "a"],
        ["--drop", "a", "a"],
        ["--topic", "", "a"],
        ["--retry", "soon", "a"],
        ["--dry-run", __file__],
    ],
)
def test_wrong_usage_sends_nothing(arguments):
    assert 2 == run_scripted(send.send, arguments).exit_code


def test_the_name_of_a_file_is_a_text_with_a_note_and_a_missing_file_is_not_parsed_as_one():
    assert "send <" in run_scripted(send.send, [__file__], {"results": [STORED]}).stderr
    assert "cannot read absent.log" in str(run_scripted(send.send, ["--parse", "absent.log"]).exception)


def test_a_parsed_line_keeps_its_own_fields_and_a_future_time_as_a_field():
    line = json.dumps({"msg": "a", "time": "2099-01-01T00:00:00Z", "env": "own", "_key": "k"})
    ended = run_scripted(
        send.send, ["--parse", "--field", "env=given", "--field", "b=c", line], NO_FORMATS, {"results": [STORED]}
    )
    [record] = sent(ended)
    assert record.items() >= {"env": "own", "b": "c", "time": "2099-01-01T00:00:00Z", "extra._key": "k"}.items()
    assert record["_time"] is None
    assert "1 line has no readable time" in ended.stderr


def test_a_dry_run_counts_each_outcome_and_shows_no_id():
    arguments = ["send", "--dry-run", "--drop", "noise", "-o", "ndjson", "kept", "noise", "more noise", "\0"]
    ended = threefold(*arguments, "x" * 70_000)
    assert ["stored", "dropped", "dropped", "rejected", "stored"] == [
        result["outcome"] for result in objects(ended.stdout)
    ]
    assert "2 stored (0 of them masked), 2 dropped, 1 rejected" in ended.stderr
    assert '"id"' not in ended.stdout


def test_the_results_of_an_unconfirmed_batch_come_before_its_error():
    client, _ = scripted_client(UnavailableError("outage", results=[STORED]))
    results = client.store([b"{}\n"])
    assert STORED == next(results)
    with pytest.raises(UnavailableError):
        next(results)


DATED = b"2026-01-01T00:00:00Z ERROR failed\n"


def parsed(chunks, *responses, has_paused=False):
    """The results of parsing some chunks, as they come, and the requests so far."""
    client, requests = scripted_client(*responses)
    return ParsingSender(client, {}, "local", may_repeat=False).send(chunks, lambda: has_paused), requests


def test_the_last_line_is_stored_when_its_input_pauses():
    def chunks():
        yield DATED
        pytest.fail("it has waited for more input")

    results, _ = parsed(chunks(), {"results": [STORED]}, has_paused=True)
    assert STORED == next(results)


def test_a_parsed_batch_that_is_not_confirmed_is_an_error_although_each_line_has_a_result():
    results, _ = parsed([DATED], UnavailableError("outage", results=[STORED]))
    with pytest.raises(UnavailableError):
        list(results)


@pytest.mark.parametrize(("first", "attempts"), [(STORED, 1), ({"message": "too old"}, 2)])
def test_a_line_is_sent_again_with_the_time_of_its_shipper_only_if_its_own_is_refused(first, attempts):
    line = json.dumps({"message": "time=2026-01-01T00:00:00Z msg=a", "@timestamp": "2026-01-01T00:00:05Z"}).encode()
    results, requests = parsed([line + b"\n"], {"results": [first]}, {"results": [STORED]})
    assert [STORED] == list(results)
    assert attempts == len({json.loads(request.body)["_time"] for request in requests})


@pytest.mark.parametrize(("later_s", "has_time"), [(60, True), (61, False)])
def test_an_undated_line_takes_the_time_of_the_previous_one_only_for_a_minute(monkeypatch, later_s, has_time):
    def chunks():
        yield DATED
        clock.now_s += later_s
        yield b"undated\n"

    clock = ManualClock()
    monkeypatch.setattr("facade.ingest.local.file_parser.time", SimpleNamespace(monotonic=clock, time_ns=time.time_ns))
    results, requests = parsed(chunks(), *[{"results": [STORED]}] * 2, has_paused=True)
    list(results)
    assert has_time == bool(json.loads(requests[1].body)["_time"])


def test_indented_json_is_not_stored_line_by_line():
    results, requests = parsed(
        [b'[\n  {\n    "msg": "a"\n  },\n  {\n    "msg": "b"\n  }\n]\n'], {"results": [STORED] * 2}
    )

    assert [STORED] * 2 == list(results)
    assert ["a", "b"] == [json.loads(line)["_msg"] for line in requests[0].body.splitlines()]


@pytest.mark.parametrize("options", [["--encoding", "gbk"], []])
def test_a_file_is_read_in_its_named_encoding_or_gets_a_note(tmp_path, options):
    (path := tmp_path / "app.log").write_bytes("连接失败\n".encode("gbk"))

    ended = run_scripted(send.send, ["--parse", path, *options], NO_FORMATS, {"results": [STORED]})

    assert bool(options) == ("连接失败" == sent(ended)[0]["_msg"])
    assert bool(options) != ("--encoding" in ended.stderr)


def test_the_results_may_be_one_json_array():
    ended = run_scripted(send.send, ["a", "b"], {"results": [STORED, {"message": "no"}]}, form="json")
    assert [STORED, {"message": "no", "index": 1}] == json.loads(ended.stdout)
    assert 1 == ended.exit_code


@pytest.mark.parametrize("options", [["--topic", "absent"], ["--drop", "a OR"]])
def test_a_dry_run_refuses_what_a_server_would(options):
    assert 2 == threefold("send", "--dry-run", *options, "a").returncode


def test_a_dry_run_shows_the_masks_of_its_topic(tmp_path):
    (tmp_path / "config.toml").write_text('[topics.web]\nmask_keys = ["password"]')
    arguments = ["send", "--dry-run", "--topic", "web", "-o", "ndjson", "--field", "password=sesame", "login"]
    ended = threefold(*arguments, THREEFOLD_CONFIG=str(tmp_path / "config.toml"))
    assert ["masked"] == [result["outcome"] for result in objects(ended.stdout)]
    assert "sesame" not in ended.stdout


def test_the_client_retries_for_as_long_as_the_option_says():
    retries_s, (client, _) = [], scripted_client({"results": [STORED]})
    terminal = Terminal(lambda retry_s: retries_s.append(retry_s) or client, "table")
    CliRunner().invoke(send.send, ["--retry", "1m", "a"], obj=terminal)
    assert [60] == retries_s


@pytest.mark.parametrize(
    ("settings", "options", "has_filters"),
    [("", [], False), ("", ["--drop", "noise"], True), ('mask_keys = ["password"]', [], True)],
)
def test_a_dry_run_shows_the_fields_and_says_whether_its_topic_filters(tmp_path, settings, options, has_filters):
    (tmp_path / "config.toml").write_text(f"storage.mask_secrets = false\n[topics.web]\n{settings}")
    arguments = ["send", "--dry-run", "--topic", "web", "-o", "ndjson", "--field", "user=ada", *options, "login"]
    ended = threefold(*arguments, THREEFOLD_CONFIG=str(tmp_path / "config.toml"))
    assert [{"user": "ada"}] == [result["fields"] for result in objects(ended.stdout)]
    assert has_filters != ("masks nothing" in ended.stderr)


def test_a_dry_run_names_the_format_of_each_record_and_suggests_one(tmp_path):
    (tmp_path / "config.toml").write_text('storage.detect_formats = false\n[formats.shop]\npattern = "<level>;<msg>"')
    arguments = ["send", "--dry-run", "--format", "shop", "-o", "ndjson", "E;no stock", "GET /pay 503 3.5 ms - 12"]
    ended = threefold(*arguments, THREEFOLD_CONFIG=str(tmp_path / "config.toml"))
    fitting, other = objects(ended.stdout)
    assert {"format": "shop", "level": "error"}.items() <= fitting.items()
    assert other["unmatched"].startswith("shop: ")
    assert "--format morgan" in ended.stderr


def test_formats_are_listed_and_shown_as_valid_tables(tmp_path):
    table = threefold("formats", "redis").stdout.replace("[formats.redis]", '[formats.cache]\nservices = ["kv"]')
    (tmp_path / "config.toml").write_text(table)
    ended = threefold("formats", "-o", "ndjson", THREEFOLD_CONFIG=str(tmp_path / "config.toml"))
    applies = {row["name"]: row["applies"] for row in objects(ended.stdout)}
    assert {"cache": "to kv", "redis": "by itself", "mysql-slow": "if detected"}.items() <= applies.items()

    (tmp_path / "config.toml").write_text("storage.detect_formats = false")
    ended = threefold("formats", "-o", "ndjson", THREEFOLD_CONFIG=str(tmp_path / "config.toml"))
    assert "by name" == {row["name"]: row["applies"] for row in objects(ended.stdout)}["postgresql"]


@pytest.mark.parametrize(
    ("formats", "user"),
    [({"formats": {"shop": {"services": ["shop"], "pattern": ["<user> paid"]}}}, "ann"), (RefusedError(404, ""), None)],
)
def test_lines_are_parsed_by_the_formats_of_the_server_if_it_has_any(formats, user):
    ended = run_scripted(send.send, ["--parse", "--field", "service=shop", "ann paid"], formats, {"results": [STORED]})
    assert [user] == [record.get("user") for record in sent(ended)]
