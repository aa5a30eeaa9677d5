"""Tests of `threefold read` and `tail`, with scripted responses."""

import contextlib
import itertools
import json
import os

import pytest

from common.protocol.read_position import BEGINNING
from scripts.client import RefusedError, UnavailableError
from scripts.client.search import arriving_context, stored_context
from scripts.command_line.commands.position_file import print_new
from scripts.command_line.commands.read import read, tail
from tests.support.commands import objects
from tests.unit.scripts.fakes import message_of, page_of, run_scripted, scripted_client
from tests.unit.scripts.screens import run_on_screen


def texts(ended):
    return [message["msg"] for message in objects(ended.stdout)]


def test_a_position_file_starts_at_the_beginning_and_keeps_what_was_printed_before_a_failure(tmp_path):
    pages = page_of(1, following="first", more=True), UnavailableError("outage")
    ended = run_scripted(read, ["--position-file", tmp_path / "file"], *pages, form="ndjson")
    assert ["1"] == texts(ended)
    assert [BEGINNING, "first"] == [request.query.get("position", "") for request in ended.requests]
    assert "1000" == ended.requests[0].query["limit"], "the default of --limit does not apply"
    assert "first\n" == (tmp_path / "file").read_text()


def test_no_position_is_saved_for_a_json_array_that_was_not_printed(tmp_path):
    run_scripted(
        read,
        ["--position-file", tmp_path / "file"],
        page_of(1, following="a", more=True),
        UnavailableError("outage"),
        form="json",
    )
    assert not (tmp_path / "file").exists()


def test_the_limit_and_the_notes_cover_all_pages_after_a_position(tmp_path):
    pages = [page_of(*numbers, following="a", more=True, hint="odd", unmatched=2) for numbers in ([1, 2], [3])]
    ended = run_scripted(read, ["--position-file", tmp_path / "file", "--limit", 3], *pages, form="json")
    assert 3 == len(json.loads(ended.stdout))
    assert ["3", "1"] == [request.query["limit"] for request in ended.requests]
    assert 1 == ended.stderr.count("hint: odd")
    assert "4 messages did not fit" in ended.stderr
    assert "run the command again" in ended.stderr


def test_a_follower_waits_only_once_it_has_a_fixed_position(tmp_path):
    (tmp_path / "file").write_text("now\n")
    ended = run_scripted(
        tail, ["-f", "--position-file", tmp_path / "file"], page_of(1, following="a"), KeyboardInterrupt(), form="json"
    )
    assert 0 == ended.exit_code
    assert ["0", "5"] == [request.query["wait"] for request in ended.requests]
    assert ["1"] == texts(ended), "an array would never end, so each message is a line"


@pytest.mark.parametrize(
    ("name", "advice"),
    [("now", "echo now"), ("1h", "--since 1h"), ("log", "does not contain"), ("/dev/null", "not a regular file")],
)
def test_what_is_no_position_file_is_refused(tmp_path, monkeypatch, name, advice):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "log").write_text("a line\n")
    assert advice in str(run_scripted(read, ["--position-file", name]).exception)


@pytest.mark.parametrize(
    ("command", "option"),
    [
        (read, "--from=1h"),
        (read, "--to=1h"),
        (read, "--order=asc"),
        (read, "--after=a"),
        (read, "-C1"),
        (tail, "-n1"),
        (tail, "-C1"),
    ],
)
def test_a_position_file_excludes_another_start(tmp_path, command, option):
    assert 2 == run_scripted(command, ["--position-file", tmp_path / "file", option]).exit_code


def test_tail_takes_its_position_first_and_prints_no_message_twice(monkeypatch):
    monkeypatch.setattr(
        "scripts.client.Client.events", lambda _client, **given: map(message_of, [2, int(given["position"])])
    )
    ended = run_scripted(tail, ["-fn", 2], page_of(following="3"), page_of(2, 1), form="ndjson")
    assert ["1", "2", "3"] == texts(ended)


def test_all_reads_beyond_the_limit_and_adds_up_the_notes():
    pages = page_of(1, following=message_of(1)["id"], hint="odd", unmatched=1), page_of(2, unmatched=2)
    ended = run_scripted(read, ["--all", "--limit", 1], *pages, form="ndjson")
    assert ["1", "2"] == texts(ended)
    assert "hint: odd" in ended.stderr
    assert "3 messages did not fit" in ended.stderr


def test_a_typed_time_is_rounded_up_to_a_millisecond():
    ended = run_scripted(read, ["--from", "2024-01-01T00:00:00.0001Z"], page_of())
    assert "2024-01-01T00:00:00.001Z" == ended.requests[0].query["from"]


def sketch(messages):
    """Such as `2 [3] 4 -- 6`: a match is in brackets, and dashes mark a gap."""
    words = []
    for message in messages:
        words += ["--"] if message.get("gap") else []
        words.append(message["msg"] if message.get("context") else f"[{message['msg']}]")
    return " ".join(words)


@pytest.mark.parametrize(
    ("matches", "expected"),
    [
        ([0, 1], "[0] [1] 2"),
        ([2, 4], "1 [2] 3 [4] 5"),
        ([2, 5], "1 [2] 3 4 [5] 6"),
        ([2, 6], "1 [2] 3 -- 5 [6] 7"),
        ([6, 2], "7 [6] 5 -- 3 [2] 1"),
    ],
)
def test_context_has_each_message_once_and_marks_only_real_gaps(matches, expected):
    log = list(map(message_of, range(9)))

    def find(query, limit):
        place = [message["id"] for message in log].index(query["after"])
        return (log[place + 1 :] if query["order"] == "asc" else log[:place][::-1])[:limit]

    assert expected == sketch(stored_context(find, map(message_of, matches), 1, newest_first=matches[0] > matches[1]))


def test_arriving_context_is_sorted_and_knows_the_matches_of_all_pages():
    pages = [page_of(4, 3, 2, 1, following="a"), page_of(2, following="b", more=True), page_of(3, following="c")]
    messages = arriving_context(lambda *_: pages.pop(0), "", {"q": "a"}, 1)
    assert "1 [2] [3] 4" == sketch(next(messages) for _ in range(4))


def test_all_overrides_the_limit_after_a_position(tmp_path):
    arguments = ["--position-file", tmp_path / "file", "--all", "--limit", 1]
    assert "1000" == run_scripted(read, arguments, page_of(following="a")).requests[0].query["limit"]


def test_tail_without_lines_prints_none_and_still_checks_its_query():
    ended = run_scripted(tail, ["-n", 0, "a"], page_of(1, hint="odd"), form="ndjson")
    assert [] == texts(ended)
    assert "hint: odd" in ended.stderr


def test_a_follower_gets_the_context_of_new_matches_from_its_position_on():
    pages = page_of(following="p1.0"), page_of(), page_of(1, 2, 3, following="p1.3"), page_of(3, following="p1.3")
    ended = run_scripted(tail, ["-f", "-C1", "a"], *pages, KeyboardInterrupt(), form="ndjson")
    assert "2 [3]" == sketch(objects(ended.stdout))
    assert ["p1.0", "p1.0", "p1.3"] == [request.query["position"] for request in ended.requests[2:]]


@pytest.mark.parametrize("field", ["host", "=a"])
def test_a_field_without_a_name_or_a_value_is_not_ignored(field):
    assert "NAME=VALUE" in str(run_scripted(read, ["--field", field]).exception)


def test_a_position_file_may_be_a_link_and_each_page_is_printed_once(tmp_path):
    (tmp_path / "link").symlink_to("file")
    pages = page_of(1, following="a", more=True), page_of(2, following="b")
    ended = run_scripted(read, ["--position-file", tmp_path / "link"], *pages, form="ndjson")
    assert ["1", "2"] == texts(ended)
    assert "b\n" == (tmp_path / "file").read_text()


def test_the_output_is_on_the_disk_before_its_position_is_saved(tmp_path, monkeypatch):
    """A power failure may repeat messages, but must not skip any."""
    output_file, position_file = tmp_path / "output", tmp_path / "position"
    position_file.write_text("now\n")
    flushes = []  # at each flush of the output: its messages, and the saved position

    def note_flush(descriptor):
        if os.path.samestat(os.fstat(descriptor), output_file.stat()):
            written = [message["msg"] for message in objects(output_file.read_text())]
            flushes.append((written, position_file.read_text()))

    monkeypatch.setattr(os, "fsync", note_flush)
    client, _ = scripted_client(page_of(1, following="a", more=True), page_of(2, following="b"))
    with output_file.open("w") as output, contextlib.redirect_stdout(output):
        print_new(client, position_file, {}, "ndjson")

    assert [(["1"], "now\n"), (["1", "2"], "a\n")] == flushes
    assert "b\n" == position_file.read_text()


def test_the_search_for_arriving_matches_continues_where_it_has_ended():
    def page_since(position, query):
        asked.append(f"{query.get('q', 'all')} after {position}")
        return page_of(len(asked) // 3, following=str(len(asked)))

    asked = []
    assert 2 == len(list(itertools.islice(arriving_context(page_since, "0", {"q": "a"}, 1), 2)))
    assert ["all after 0", "a after 0", "all after 1", "a after 2"] == asked


def test_the_line_of_progress_on_a_terminal_is_erased_before_each_message_and_at_the_end():
    shown = run_on_screen(read, [], page_of(1, following=message_of(1)["id"]), page_of(2))
    start, blank, progress, last_blank = filter(None, shown.stderr.split("\r"))
    assert "searching …" == start
    assert " " * len(start) == blank
    assert progress.startswith("searching … 1 found, at 19")
    assert " " * len(progress) == last_blank


def test_the_line_of_progress_is_erased_if_nothing_is_found_and_is_never_in_a_log():
    assert ["searching …", " " * 11] == list(filter(None, run_on_screen(tail, [], page_of()).stderr.split("\r")))
    assert "" == run_scripted(read, [], page_of(1, following=message_of(1)["id"]), page_of(2)).stderr


@pytest.mark.parametrize("command", [read, tail])
@pytest.mark.parametrize(
    ("words", "form", "expected"),
    [
        (["a"], "table", "matches,error,level,record,service"),
        ([], "table", "error,level,record,service"),
        (["a", "--full"], "table", "matches"),
        (["--full"], "table", None),
        (["a"], "json", None),
    ],
)
def test_extras_are_asked_for_only_if_they_are_shown(command, words, form, expected):
    assert expected == run_on_screen(command, words, page_of(), form=form).requests[0].query.get("with")


@pytest.mark.parametrize(("words", "hint"), [(["a"], "hint: odd\n"), ([], "")])
def test_a_follower_without_old_lines_has_its_query_checked_and_ends_quietly_at_an_interrupt(words, hint):
    checks = [page_of(hint="odd")] * len(words)
    ended = run_scripted(tail, ["-f", "-n0", *words], page_of(following="p1.0"), *checks, KeyboardInterrupt())
    assert 0 == ended.exit_code
    assert hint == ended.stderr
    assert "".join(words) == ended.requests[-1].query.get("q", "")
    assert "p1.0" == ended.requests[-1].query["position"]


def test_tail_prints_one_json_array_unless_it_follows():
    assert [message_of(1)] == json.loads(run_scripted(tail, [], page_of(1), form="json").stdout)


def test_a_follower_keeps_the_format_of_a_table():
    ended = run_scripted(tail, ["-f"], page_of(following="p1.0"), page_of(1), KeyboardInterrupt())
    assert "1970-01-01T00:00:00Z  1\n" == ended.stdout


def test_tail_after_a_position_neither_waits_without_following_nor_hides_the_hint(tmp_path):
    ended = run_scripted(tail, ["--position-file", tmp_path / "file"], page_of(1, following="a", hint="odd"))
    assert "0" == ended.requests[0].query["wait"]
    assert "hint: odd\n" == ended.stderr


def test_a_position_that_has_not_moved_is_not_written_again(tmp_path):
    ended = run_scripted(read, ["--position-file", tmp_path / "file"], page_of(following=BEGINNING))
    assert 0 == ended.exit_code
    assert not (tmp_path / "file").exists()


def test_a_position_in_place_of_its_file_is_refused():
    ended = run_scripted(read, ["--position-file", "p1." + "A" * 20])
    assert "takes the name of a file" in str(ended.exception)


def test_a_negative_number_is_a_query_where_there_is_no_option_for_lines():
    assert "-404" == run_scripted(read, ["-404"], page_of()).requests[0].query["q"]


def test_one_empty_topic_among_several_is_refused():
    assert 2 == run_scripted(read, ["--topic", "a", "--topic", ""]).exit_code


def test_a_refusal_without_a_position_keeps_its_status():
    refusal = RefusedError(401, "no token")
    assert refusal is run_scripted(read, ["a"], refusal).exception
