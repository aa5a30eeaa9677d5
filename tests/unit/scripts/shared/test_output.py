"""Tests of scripts.shared.output, on pipes, and on a terminal that is a text in memory."""

import io
import json
import os
import sys

import pytest
from rich.console import Console

from scripts.shared import output, progress_bars, top_output
from scripts.shared.terminal import PlainConsole

NODE = {
    "address": "n:1",
    "state": "ready",
    "in_sync": ["n:1", "n:2"],
    "term": 3,
    "served": 50,
    "errors": 0,
    "p50_ms": 1.5,
    "p99_ms": None,
}
CLUSTER = {
    "safe": True,
    "reason": "any two nodes may die",
    "warnings": ["the clock of n:1 is wrong"],
    "logging_nodes": [NODE],
}


def test_the_status_shows_the_largest_size_of_keys_and_erasures(capsys):
    """A pipe gets no further line, and a node may report no erasures."""
    nodes = [NODE | {"key_bytes": 3_000, "erasure_bytes": None}, NODE | {"key_bytes": 0, "erasure_bytes": 17_000_000}]
    output.cluster(CLUSTER | {"logging_nodes": nodes}, "table")

    assert "3.0 kB to recognise repeated writes and 17.0 MB to remember erasures" in capsys.readouterr().err


def test_the_state_of_a_cluster_is_a_sentence_and_a_table(capsys):
    """Warnings and the map go to stderr. Lists are shown by their length, and what is unknown is empty."""
    members = [{"address": "m:1", "entries": 1_200}, {"address": "m:2", "entries": None}]
    output.cluster(CLUSTER | {"hazelcast": {"summary": "1,200 of 1,300", "members": members}}, "table")

    printed = capsys.readouterr()
    assert ["warning: the clock of n:1 is wrong", "1,200 of 1,300: 1,200 on m:1"] == printed.err.splitlines()
    assert [
        "safe: any two nodes may die",
        "address\tstate\tin_sync\tterm\tserved\terrors\tp50_ms\tp99_ms",
        "n:1\tready\t2\t3\t50\t0\t1.5\t",
    ] == printed.out.splitlines()


def test_top_shows_requests_per_second(capsys):
    """From the counts at two moments; a node that is new counts from 0."""
    new = NODE | {"address": "n:2", "served": 4}
    top_output.top(CLUSTER, CLUSTER | {"logging_nodes": [NODE | {"served": 60}, new]}, 2.0, "ndjson", None)

    shown = json.loads(capsys.readouterr().out)
    assert {"n:1": 5.0, "n:2": 2.0} == {node["address"]: node["rate"] for node in shown["logging_nodes"]}


@pytest.mark.parametrize(
    ("form", "expected"),
    [
        ("json", '[{"id": "1", "time": "t", "msg": "é"}]\n'),
        ("ndjson", '{"id": "1", "time": "t", "msg": "é"}\n'),
        ("table", "t  é\n"),
    ],
)
def test_messages_are_printed_in_each_form(capsys, form, expected):
    """As an array, as an object per line, or for people."""
    output.messages(iter([{"id": "1", "time": "t", "msg": "é"}]), form)

    assert expected == capsys.readouterr().out


def test_a_message_that_is_not_stored_is_named_by_its_place(capsys):
    """On stderr, counted from 1; the ids of the others are on stdout."""
    output.results([{"id": "1"}, {"index": 1, "message": "too long"}], "table")

    assert ("1\n", "message 2 is not stored: too long\n") == capsys.readouterr()


@pytest.mark.slow
def test_progress_is_a_bar_on_a_terminal(tmp_path, monkeypatch):
    """The text is the last number of messages; the bar has the size of the input, if that is a file."""
    drawn = io.StringIO()
    monkeypatch.setattr(progress_bars, "Console", lambda **_: Console(file=drawn, force_terminal=True, width=100))
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    (tmp_path / "messages.ndjson").write_text("12345\n" * 2)
    reading, writing = os.pipe()
    os.close(writing)
    with (tmp_path / "messages.ndjson").open("rb") as file, os.fdopen(reading) as pipe:
        for source in (file, pipe, None):
            with progress_bars.copy_progress(source, visible=True) as progress:
                progress.count(progress_bars.SHOWN_MESSAGES)
                if source is file:
                    assert [b"12345\n" * 2] == list(progress.chunks(file))
    with progress_bars.time_progress(5.0, "storing"):
        pass

    assert all(part in drawn.getvalue() for part in ("1000 messages", "━", "storing"))


def test_progress_is_a_line_now_and_then_elsewhere(capsys):
    """A log must not be full of bars."""
    with progress_bars.copy_progress(None, visible=False) as progress:
        for count in (99_000, 100_000, 101_000, 200_500):
            progress.count(count)
    with progress_bars.time_progress(5.0, "storing"):
        pass

    assert ("", "100000 messages\n200500 messages\n") == capsys.readouterr()


def test_a_node_that_catches_up_is_compared_with_the_fullest_one():
    """Nodes that are ready or down have no line, and without a ready node nothing is known."""
    joining = {"address": "h:1", "state": "joining", "messages": 20}
    ready = [{"address": f"h:{count}", "state": "ready", "messages": count} for count in (99, 100)]

    assert ["h:1 is catching up: 20 of 100 messages"] == list(output.catching_up([joining, *ready]))
    assert [] == list(output.catching_up([joining, {"address": "h:2", "state": "down", "messages": 0}]))


def test_incomplete_highlights_are_marked(capsys):
    """So that nobody takes them for all matches."""
    complete = {"time": "08:00", "msg": "disk full", "matches": {"msg": [[0, 4]], "fields": {}}}
    output.messages([complete, complete | {"matches": {"msg": [], "fields": {}, "incomplete": True}}], "table")

    assert [False, True] == ["not fully highlighted" in line for line in capsys.readouterr().out.splitlines()]


@pytest.mark.parametrize(("status", "word"), [({"one_copy": True}, "one copy"), ({"one_copy": False}, "NOT SAFE")])
def test_a_single_host_is_healthy_but_not_called_safe(capsys, status, word):
    output.cluster(status := CLUSTER | {"safe": False} | status, "table")
    assert capsys.readouterr().out.startswith(word)
    assert (word == "one copy") == output.is_healthy(status)


def test_a_row_names_another_topic_and_quotes_what_is_no_single_word(capsys):
    message = {"time": "t", "msg": "a"}
    rows = [
        message | {"topic": "default", "context": True},
        message | {"topic": "web", "gap": True, "fields": {"b": "c", "d": "e f", "g": True}},
    ]
    output.messages(rows, "table", with_context=True)
    assert ["  t  a", "--", '> t  a  @topic=web  b=c  d="e f"  g=true'] == capsys.readouterr().out.splitlines()


def test_only_a_terminal_gets_the_inner_text_of_a_wrapper_and_each_property_once(capsys, monkeypatch):
    text = json.dumps({"msg": "disk full", "time": "t", "http": {"status": 1}, "host": "a", "user": None})
    message = {"time": "t", "msg": text, "fields": {"http.status": 1}, "matches": {"msg": [[14, 18]]}}
    output.messages([message], "table")
    assert text in capsys.readouterr().out
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    for no_color, expected in (("1", "t  disk full  http.status=1  host=a\n"), ("", "disk \x1b[31m\x1b[1mfull")):
        monkeypatch.setenv("NO_COLOR", no_color)
        output.messages([message], "table")
        assert expected in capsys.readouterr().out


@pytest.mark.parametrize("form", ["table", "ndjson"])
def test_a_terminal_gets_no_control_character_of_a_message(capsys, monkeypatch, form):
    monkeypatch.setenv("NO_COLOR", "1")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    output.messages([{"id": "a", "time": "t", "msg": "\x1b[2J\x9b", "fields": {"\x1b": "a\x9b"}}], form)
    assert capsys.readouterr().out.removesuffix("\n").isprintable()


def test_a_listing_in_ndjson_has_a_line_for_each_item(capsys):
    output.listing({"items": [1, 2]}, "items", "ndjson")
    assert "1\n2\n" == capsys.readouterr().out


def test_all_messages_are_sent_although_nobody_reads_their_ids(monkeypatch):
    def write(_text):
        raise BrokenPipeError

    monkeypatch.setattr(output.click, "echo", write)
    monkeypatch.setattr("scripts.shared.terminal.discard_output", lambda: None)
    results = iter([{"id": "a"}, {"id": "b"}])
    output.results(results, "table")
    assert [] == list(results)


def test_top_lists_slow_queries_on_a_terminal_without_their_control_characters(capsys, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    query = {"seconds": 7.5, "client": "grafana", "route": "/v1/table", "query": "[/x]\x1b[2J"}
    top_output.top(CLUSTER, CLUSTER | {"queries": [query]}, 1.0, "table", PlainConsole().print)
    assert "[/x]\\x1b[2J" in capsys.readouterr().out
