"""Tests of reading by position on a real cluster: over HTTP, from Python, and on the command line."""

import json
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psutil
import pytest
import urllib3

from scripts.client import Client, RefusedError
from scripts.launcher.background_processes import ROOT, end
from tests.support.clusters import fill, restore, wait_for_all_nodes
from tests.support.commands import command, objects, run, url
from tests.support.waiting import eventually


@pytest.fixture
def client(embedded_cluster):
    """A client of the cluster."""
    with Client(url(embedded_cluster)) as made:
        yield made


def texts(messages):
    """The texts of messages as their JSON has them."""
    return [one["msg"] for one in messages]


def streamed(cluster, query, **headers):
    """A streamed answer, closed after the block."""
    address = f"{url(cluster)}/v1/messages?{query}"
    return closing(urllib3.request("GET", address, headers=headers, preload_content=False, timeout=60))


def test_a_position_has_what_came_since_whatever_its_time(embedded_cluster, client):
    """A page, a search and lines; each line has the position from which the next one follows."""
    begin = client.page_since("now", {})["next"]
    client.send("first")
    list(client.store([b'{"_msg":"dated back","_time":"2020-01-01T00:00:00Z"}\n'], are_records=True))
    fill(embedded_cluster, many := [f"line {number}" for number in range(2_500)])
    page = client.page_since(begin, {"limit": "2"})
    with streamed(embedded_cluster, f"position={begin}", Accept="application/x-ndjson") as response:
        lines = objects(response.read())

    assert {*texts(lines)} == {message.text for message in client.read(position=begin)}
    assert 2 == len(page["messages"])
    assert page["more"] is True
    assert {"first", "dated back", *many} == {*texts(lines)}
    assert lines[-1]["msg"] in texts(client.page_since(lines[-2]["position"], {"limit": "1000"})["messages"])
    assert {"line 2499"} == {*texts(client.page_since(begin, {"contains": "LINE 2499", "wait": "9"})["messages"])}


def test_a_reader_waits_until_something_comes(client):
    """Or until its time is over; messages that do not match do not end the wait."""
    empty = client.page_since("now", {"wait": "0.3"})
    assert [] == empty["messages"]
    assert empty["more"] is False

    with ThreadPoolExecutor(12) as threads:
        pages = [
            threads.submit(client.page_since, empty["next"], {"wait": "60", "contains": "this"}) for _ in range(12)
        ]
        client.send("another one")
        client.send("this one")
        assert [["this one"]] * 12 == [texts(page.result()["messages"]) for page in pages]


def test_a_follower_misses_nothing_when_nodes_die_and_its_facade_restarts(embedded_cluster, client):
    """And a browser that connects again goes on from the id of its last event."""
    follower = client.follow(since="now")
    client.send("before")
    first = next(follower)
    wait_for_all_nodes(embedded_cluster)
    embedded_cluster.kill([1, 2])
    client.send("meanwhile")
    end([embedded_cluster.process(embedded_cluster.specs[-1])], psutil.Process.terminate)
    restore(embedded_cluster)
    client.send("after")
    headers = {"Accept": "text/event-stream", "Last-Event-ID": first.position}
    with streamed(embedded_cluster, "position=now", **headers) as response:
        again = next(json.loads(line[6:]) for line in iter(response.readline, b"") if line.startswith(b"data: "))

    assert "before" == first.text
    assert again["msg"] in {"before", "meanwhile", "after"}
    expected = {"meanwhile", "after"}
    while expected:  # a message that was sent to two nodes may come twice
        expected.discard(next(follower).text)


@pytest.mark.parametrize(
    ("position", "query", "cure"),
    [("1h", {}, "from=1h"), ("", {"wait": "61"}, "wait=10"), ("", {"order": "desc"}, "position, limit, wait")],
)
def test_a_wrong_query_is_told_what_is_right(client, position, query, cure):
    """It is 400."""
    with pytest.raises(RefusedError, match=f"400.*{cure}"):
        client.page_since(position, query)


def test_a_file_keeps_the_position_between_commands(embedded_cluster, client, tmp_path):
    """It moves on only for what was written, and a file with anything else is left alone."""
    file, word = tmp_path / "position", tmp_path.name
    read = ("read", "--position-file", str(file), "--contains", word)
    program = [sys.executable, "-m", "scripts.cli", "--url", url(embedded_cluster)]
    client.send_many([f"{word} {number}" for number in range(3)])
    found = texts(json.loads(run(embedded_cluster, *read, "--limit", "1", "-o", "json").stdout))
    with open("/dev/full", "w") as full:  # noqa: PTH123
        assert subprocess.run([*program, *read], cwd=ROOT, stdout=full, stderr=full, check=False).returncode
    found += texts(objects(run(embedded_cluster, *read, "-o", "ndjson").stdout))
    assert [f"{word} {number}" for number in range(3)] == sorted({*found})

    with subprocess.Popen([*program, "tail", "-f", *read[1:]], cwd=ROOT, stdout=subprocess.PIPE, text=True) as tail:
        try:
            client.send(f"{word} new")
            assert any(f"{word} new" in line for line in tail.stdout)
            eventually(lambda: not client.page_since(file.read_text(), {})["messages"])
        finally:
            tail.kill()

    file.write_text("notes")
    assert 1 == run(embedded_cluster, *read).returncode
    assert "notes" == file.read_text()
    assert "--since 1h" in run(embedded_cluster, "read", "--position-file", "1h").stderr
    assert "echo now" in run(embedded_cluster, "read", "--position-file", "now").stderr
    assert 2 == run(embedded_cluster, *read, "--order", "desc").returncode


def test_followers_get_back_dated_records_after_a_restart_of_the_facade(embedded_cluster, client, tmp_path):
    """`tail -f` and `follow` need no position from their users for that."""
    word, printed = tmp_path.name, tmp_path / "printed"
    first = client.send(f"{word} first")
    followers = [client.follow(contains=word), client.follow(after=first, contains=word)]
    expected = [f"{word} {number}" for number in range(200)]
    arguments = command(embedded_cluster, "-o", "ndjson", "tail", "-f", "--contains", word)
    with printed.open("w") as file, subprocess.Popen(arguments, cwd=ROOT, stdout=file) as tail:
        try:
            eventually(printed.read_text)
            tail.send_signal(signal.SIGSTOP)  # so that it reconnects only after the records are stored
            end([embedded_cluster.process(embedded_cluster.specs[-1])], psutil.Process.terminate)
            restore(embedded_cluster)
            lines = [json.dumps({"_msg": text, "_time": time.time() - 120}).encode() + b"\n" for text in expected]
            list(client.store(lines, are_records=True))
            tail.send_signal(signal.SIGCONT)
            eventually(lambda: printed.read_text().count("\n") > len(expected))
        finally:
            tail.kill()

    shown = objects(printed.read_text())
    assert expected == texts(shown[1:])
    assert shown[0].keys() == shown[1].keys()
    assert [expected] * 2 == [[next(follower).text for _ in expected] for follower in followers]
