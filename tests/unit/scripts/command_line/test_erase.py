"""Tests of `threefold erase` and of the client's erasures, on a facade with nodes in memory."""

import json
from types import SimpleNamespace

import pytest

from common import ids
from scripts.client import Client, RefusedError, UnavailableError, erasures
from scripts.command_line.commands.erase import erase as erase_command
from tests.support.commands import objects, table, threefold
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http
from tests.support.waiting import ManualClock
from tests.unit.scripts.fakes import ScriptedConnection, message_of, run_scripted, scripted_client
from tests.unit.scripts.screens import run_on_screen


@pytest.fixture
def url():
    system = MemorySystem()
    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        yield f"http://{server.address}"


@pytest.fixture
def client(url):
    """A client of a log with one message of 4711 bytes, and six newer ones about the order 4711."""
    with Client(url, retry_s=0) as made:
        made.send_many([("served", {"bytes": 4711}), *[("packed", {"order": 4711})] * 6])
        yield made


@pytest.fixture(autouse=True)
def log_status(monkeypatch):
    """The part of the status that the command reads after an erasure. Scripted connections need not answer that."""
    status = {"unlisted_files": 0}
    monkeypatch.setattr(Client, "cluster", lambda _client: {"log": status})
    return status


@pytest.fixture
def on_terminal(monkeypatch):
    """Lets the command ask for a confirmation."""
    terminal = SimpleNamespace(isatty=lambda: True)
    monkeypatch.setattr("scripts.command_line.commands.erase.sys", SimpleNamespace(stdin=terminal, stderr=terminal))


def texts(client):
    return [message.text for message in client.read()]


@pytest.mark.slow
def test_a_script_learns_where_a_number_matches_and_erases_at_most_its_limit(url, client):
    refused = threefold("erase", "--url", url, "--query", "4711", "--yes", "--at-most", 6)
    assert refused.returncode == 1
    assert "order (6), bytes (1)" in refused.stderr
    with pytest.raises(RefusedError, match="409"):
        client.erase_matching("4711", confirm=True, at_most=6)
    assert len(texts(client)) == 7

    assert threefold("erase", "--url", url, "--query", "order=4711", "--yes", "--at-most", 6).returncode == 0
    assert texts(client) == ["served"]


@pytest.mark.slow
def test_a_preview_says_what_a_number_leaves(url, client):
    client.send("order 47110")

    erased = threefold("erase", "--url", url, "--query", "4711", "--yes")

    assert "leaves 1 message with" in erased.stderr
    assert "--query '*4711*'" in erased.stderr
    assert texts(client) == ["order 47110"]


def test_a_list_of_ids_is_erased_only_if_all_are_valid(url, client):
    """An unknown id is no error, because a backup lacks the messages that came after it."""
    orders = [message.id for message in client.read("order=4711")]
    with pytest.raises(ValueError, match="not an id"):
        client.erase_ids([*orders, "4711"])
    assert len(texts(client)) == 7

    ended = threefold("erase", "--url", url, "--ids", "-", stdin="\n".join([*orders, ids.first_id(0)]))
    assert ended.returncode == 0
    assert "erased 6 messages" in ended.stdout
    assert texts(client) == ["served"]


PREVIEW = {"messages": 2, "broad": False, "sample": [], "topics": [], "confirmation": "abc"}
COMPLETE = {"state": "complete", "erased": 2, "messages": 2}


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["an-id", "--list"],
        ["--query", "a", "--query", "b"],
        ["--query", "a", "--from", ""],
        ["an-id", "--to", "1h"],
        ["an-id", "--by-id"],
        ["an-id", "--at-most", 0],
    ],
)
def test_an_unclear_selection_sends_nothing(arguments):
    assert 2 == run_scripted(erase_command, arguments).exit_code


@pytest.mark.parametrize(
    ("preview", "code"), [({"broad": True}, 1), ({"refusal": "not erasable"}, 1), ({"messages": 0}, 0)]
)
def test_yes_does_not_confirm_a_broad_refused_or_empty_selection(preview, code):
    ended = run_scripted(erase_command, ["--query", "a", "--yes"], PREVIEW | preview, [COMPLETE])
    assert code == ended.exit_code
    assert 1 == len(ended.requests)


def test_the_erasure_has_the_selection_of_its_preview_and_is_one_json_document():
    arguments = [
        "--query",
        "a",
        "--yes",
        "--at-most",
        0,
        "--topic",
        "t",
        "--from",
        "2024-01-01T00:00Z",
        "--to",
        "2024-01-02T00:00Z",
    ]
    ended = run_scripted(erase_command, arguments, PREVIEW, [COMPLETE], form="json")
    selection = {
        "query": "a",
        "at_most": 0,
        "topic": "t",
        "from": "2024-01-01T00:00:00.000Z",
        "to": "2024-01-02T00:00:00.000Z",
    }
    assert [selection, selection | {"confirm": True}] == [json.loads(request.body) for request in ended.requests]
    assert 2 == json.loads(ended.stdout)["erased"]


def test_the_client_needs_a_confirmation_and_a_complete_response():
    client, _ = scripted_client([COMPLETE | {"state": "running", "erased": 1}])
    with pytest.raises(ValueError, match="confirm"):
        client.erase_matching("a", confirm="")
    with pytest.raises(UnavailableError, match="at least 1 messages"):
        client.erase_matching("a", confirm=True)


def test_ids_count_once_in_any_case_and_their_batches_are_added_up(monkeypatch):
    monkeypatch.setattr(erasures, "IDS_AT_ONCE", 2)
    first, second, third = (message_of(number)["id"] for number in (10, 11, 12))
    client, _ = scripted_client({"unknown": [first]}, {"unknown": [third]})
    done = []
    result = client.erase_ids([first, first.upper(), second, third], on_progress=lambda count, _all: done.append(count))
    assert {"erased": 1, "unknown": [first, third]} == result
    assert [2, 3] == done


def test_the_list_of_erasures_has_all_pages_of_the_topic():
    client, requests = scripted_client({"erasures": [1], "next": "a"}, {"erasures": [2], "next": None}, topic="t")
    assert [1, 2] == list(client.erasures(by_id=True))
    assert requests[1].query.items() >= {"topic": "t", "mode": "id", "after": "a"}.items()


@pytest.mark.parametrize(("answer", "confirmations"), [("y\n", ["abc"]), ("n\n", []), ("\n", [])])
@pytest.mark.usefixtures("on_terminal")
def test_a_person_confirms_exactly_the_matches_of_the_preview(answer, confirmations):
    ended = run_scripted(erase_command, ["--query", "a"], PREVIEW, [COMPLETE], stdin=answer)
    assert confirmations == [json.loads(request.body)["confirm"] for request in ended.requests[1:]]


@pytest.mark.parametrize(("more", "at_most", "code"), [("", 2, 0), ("", 1, 1), ("4711", 9, 2)])
def test_a_file_of_ids_is_erased_only_within_its_limit_and_without_any_other_line(more, at_most, code):
    """Blank lines and repeated ids do not count."""
    first, second = (message_of(number)["id"] for number in (10, 11))
    lines = f"{first}\n\n{first.upper()}\r\n{second}\n{more}"
    ended = run_scripted(erase_command, ["--ids", "-", "--at-most", at_most], {"unknown": []}, stdin=lines)
    assert code == ended.exit_code
    assert bool(code) != bool(ended.requests)


@pytest.mark.parametrize(("options", "mode"), [([], None), (["--by-id"], "id")])
def test_the_list_shows_past_erasures_and_erases_nothing(options, mode):
    ended = run_scripted(
        erase_command, ["--list", *options], {"erasures": [{"token": "root", "topics": []}], "next": None}
    )
    [request] = ended.requests
    assert "GET" == request.method
    assert mode == request.query.get("mode")
    assert "root" in ended.stdout


def test_the_preview_has_its_sample_in_the_order_of_time_and_the_matches_of_each_topic():
    topics = [{"name": "web", "messages": 1, "erasable": True}, {"name": "audit", "messages": 1, "erasable": False}]
    preview = PREVIEW | {"sample": [message_of(2), message_of(1)], "topics": topics, "hint": "odd"}
    ended = run_scripted(erase_command, ["--query", "a", "--yes"], preview, [COMPLETE])
    older, newer, summary, outcome = ended.stdout.splitlines()
    assert older.endswith(" 1")
    assert newer.endswith(" 2")
    assert summary.endswith("2 messages: 1 in web, 1 in audit (not erasable)")
    assert "erased 2 messages" == outcome
    assert "hint: odd" in ended.stderr


@pytest.mark.parametrize(
    ("options", "changes"), [([], {}), (["--yes"], {"messages": 0}), (["--yes"], {"refusal": "not erasable"})]
)
def test_a_script_gets_the_preview_as_json_if_nothing_is_erased(options, changes):
    ended = run_scripted(erase_command, ["--query", "a", *options], PREVIEW | changes, form="json")
    assert PREVIEW | changes == json.loads(ended.stdout)


def test_ndjson_has_the_preview_and_then_the_outcome():
    ended = run_scripted(erase_command, ["--query", "a", "--yes"], PREVIEW, [COMPLETE], form="ndjson")
    assert [PREVIEW, {"kind": "erasure", "state": "complete", "erased": 2}] == objects(ended.stdout)


@pytest.mark.parametrize(
    ("fields", "examined", "ending"),
    [(20, 2, "f19 (1)"), (21, 2, "f19 (1), and 1 more"), (1, 1, "only the newest 1 message were examined")],
)
def test_the_note_about_matching_fields_says_what_it_leaves_out(fields, examined, ending):
    listed = [{"name": f"f{number}", "messages": 1} for number in range(fields)]
    ended = run_scripted(erase_command, ["--query", "a"], PREVIEW | {"fields": listed, "examined": examined})
    assert ended.stderr.endswith(f"{ending}\n")


@pytest.mark.parametrize("is_broad", [False, True])
@pytest.mark.usefixtures("on_terminal")
def test_a_person_may_confirm_a_broad_query_after_a_warning(is_broad):
    ended = run_scripted(erase_command, ["--query", "a"], PREVIEW | {"broad": is_broad}, [COMPLETE], stdin="y\n")
    assert "erased 2" in ended.stdout
    assert is_broad == ("nearly all" in ended.stderr)


def test_progress_is_a_line_every_two_seconds_in_a_log_and_one_line_on_a_terminal(monkeypatch):
    def progress():
        for erased in range(4):
            clock.now_s = 1.0 + erased
            yield json.dumps({"state": "complete" if erased == 3 else "running", "erased": erased, "messages": 3})

    clock = ManualClock()
    monkeypatch.setattr("scripts.command_line.commands.erase.time", SimpleNamespace(monotonic=clock))
    monkeypatch.setattr(ScriptedConnection, "lines", lambda *_, **_options: progress())
    assert "erasing … 0 of 3\nerasing … 2 of 3\n" == run_scripted(erase_command, ["--query=a", "-y"], PREVIEW).stderr
    shown = run_on_screen(erase_command, ["--query=a", "-y"], PREVIEW)
    assert "".join(f"\rerasing … {erased} of 3" for erased in range(4)) + "\n" == shown.stderr


@pytest.mark.parametrize(
    ("response", "reason"),
    [(KeyboardInterrupt(), "repeat the command"), ([COMPLETE | {"state": "failed", "reason": "no disk"}], "no disk")],
)
def test_an_erasure_that_ends_early_is_an_error_with_its_reason(response, reason):
    ended = run_scripted(erase_command, ["--query", "a", "--yes"], PREVIEW, response)
    assert reason in str(ended.exception)
    assert "erased" not in ended.stdout


@pytest.mark.parametrize(
    ("unknown", "outcome"), [([], "erased 1 message"), (["x"], "erased 0 messages; unknown ids: 1")]
)
def test_erasing_by_ids_reports_its_progress_and_the_unknown_ones(unknown, outcome):
    ended = run_scripted(erase_command, ["--ids", "-"], {"unknown": unknown}, stdin=f"\ufeff{message_of(1)['id']}")
    assert f"{outcome}\n" == ended.stdout
    assert "1 of 1" in ended.stderr


def test_the_line_that_is_no_id_is_named_by_its_number():
    assert "line 2 " in run_scripted(erase_command, ["--ids", "-"], stdin="\n4711").stderr


def test_the_list_has_the_topics_of_each_erasure_and_is_also_json():
    page = {"erasures": [COMPLETE | {"topics": ["a", "b"]}, COMPLETE | {"topics": []}], "next": None}
    rows = table(run_scripted(erase_command, ["--list"], page))[1:]
    assert [["-", "complete", "-", topics, "2", "2"] for topics in ("a,b", "-")] == rows
    assert page["erasures"] == objects(run_scripted(erase_command, ["--list"], page, form="ndjson").stdout)


def test_an_erasure_in_a_possible_copy_names_the_take_over(log_status):
    log_status["folders_in_doubt"] = 1

    assert "--take-over" in run_scripted(erase_command, ["--query=a", "-y"], {**PREVIEW, "messages": 0}).stderr


@pytest.mark.parametrize(("kept", "named"), [("unlisted_files", "2 files"), ("set_aside_folders", "2 folders")])
def test_an_erasure_says_which_files_it_does_not_reach(log_status, kept, named):
    log_status[kept] = 2

    ended = run_scripted(erase_command, ["--query=a", "-y"], {**PREVIEW, "messages": 0})

    assert f"do not reach {named}" in ended.stderr


def test_a_search_and_a_preview_print_the_query_that_also_covers_an_address_in_urls(url, client):
    client.send_many([("signup of ada@example.org", {}), ("GET /in?email=ada%40example.org", {})])
    assert "'(ada@example.org OR ada%40example.org)'" in threefold("read", "ada@example.org", FACADE_URL=url).stderr

    ended = threefold("erase", "--query", "ada@example.org", "--yes", FACADE_URL=url)

    assert "leaves 1 message" in ended.stderr
    assert "--query '(ada@example.org OR ada%40example.org)'" in ended.stderr
    assert "GET /in?email=ada%40example.org" in texts(client)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["id", "ids", "query"])
def test_an_erasure_warns_of_the_parts_that_it_cannot_identify(url, client, tmp_path, way):
    message_id = client.send("the end of ada", fields={"threefold.part": "2/2"})
    (tmp_path / "ids").write_text(message_id)
    arguments = {"id": [message_id], "ids": ["--ids", tmp_path / "ids"], "query": ["--query", "ada", "--yes"]}

    ended = threefold("erase", "--url", url, *arguments[way])

    assert "warning: some parts of a long entry cannot be identified" in ended.stderr
    assert "the end of ada" not in texts(client)
