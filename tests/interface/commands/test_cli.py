"""Tests of scripts.cli, and of the streams of a facade."""

import http.client
import json
import subprocess
from contextlib import ExitStack

import psutil

from common import ids
from scripts.launcher import background_processes
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.clusters import quiet
from tests.support.commands import command, following, objects, run, url
from tests.support.waiting import eventually

NOWHERE = "00000000-0000-0000-0000-000000000000"


def test_sent_messages_are_read_in_every_format(host):
    """Messages are sent as arguments and as lines, and found again by their ids."""
    since = ids.time_text(ids.new_id())
    sent = run(host, "send", "one", "two words")
    lines = run(host, "-o", "ndjson", "send", stdin="three\n\nfour\r\nfive")
    printed = run(host, "read", "--from", since)
    document = run(host, "-o", "json", "read", "--from", since, "--order", "desc", "--limit", "2")
    everything = run(host, "-o", "ndjson", "read", "--from", since, "--all")
    newest = run(host, "-o", "ndjson", "tail", "-n", "2")
    found = run(host, "-o", "json", "get", sent.stdout.split()[0])

    for ended in (sent, lines, printed, everything, newest, found):
        assert 0 == ended.returncode
        assert "" == ended.stderr
    assert 0 == document.returncode
    assert "cut at the limit of 2" in document.stderr
    texts = ["one", "two words", "three", "four", "five"]
    assert texts == [line.partition("  ")[2] for line in printed.stdout.splitlines()]
    assert ["five", "four"] == [message["msg"] for message in json.loads(document.stdout)]
    assert texts == [message["msg"] for message in objects(everything.stdout)]
    assert [*sent.stdout.split(), *(message["id"] for message in objects(lines.stdout))] == [
        message["id"] for message in objects(everything.stdout)
    ]
    assert ["four", "five"] == [message["msg"] for message in objects(newest.stdout)]
    assert [objects(everything.stdout)[0]] == json.loads(found.stdout)


def test_many_lines_are_sent_in_batches(host):
    """More lines than fit into one request are stored in their order."""
    since = ids.time_text(ids.new_id())
    sent = run(host, "send", stdin="".join(f"line {number}\n" for number in range(2_500)))
    read = run(host, "-o", "ndjson", "read", "--all", "--from", since)

    assert 2_500 == len(sent.stdout.split())
    assert [f"line {number}" for number in range(2_500)] == [message["msg"] for message in objects(read.stdout)]


def test_each_failure_is_one_sentence_and_an_exit_code(host):
    """What the facade refuses is said in its own words."""
    for arguments, code, reason in (
        (["get", NOWHERE], 1, f"threefold: 404: there is no message {NOWHERE}\n"),
        (["read", "--all", "--from", "x"], 1, "threefold: --since (--from) is 'x': use a time such as 2026-11-24"),
        (["send", "good", ""], 1, "1 of 2 messages were not stored"),
    ):
        ended = run(host, *arguments)
        assert code == ended.returncode, ended
        assert reason in ended.stderr
        assert "Traceback" not in ended.stderr


def test_bench_counts_the_stored_messages(host):
    """It sends single messages or batches, and reports the number and the latency."""
    for batch in (1, 50):
        found = json.loads(
            run(host, "-o", "json", "bench", "--seconds", "0.5", "--clients", "2", "--batch", str(batch)).stdout
        )
        assert 0 == found["errors"]
        assert found["messages"] > 0
        assert 0 == found["messages"] % batch
        assert 0 < found["p50 ms"] <= found["p99 ms"]


def test_following_continues_after_a_restart_of_the_facade(host):
    """A stopping facade ends its streams, and the client resumes where the stream ended."""
    facade = next(status for status in host.status() if status.spec.name == "facade")
    with following(host, "-n", "0") as found:

        def first():
            run(host, "send", "first")
            return bool(found)

        eventually(first)
        with event_stream(host) as stream:
            background_processes.end([psutil.Process(facade.pid)], psutil.Process.terminate)
            assert stream.chunked
            assert stream.read().startswith(b"retry:")  # raises IncompleteRead if the stream was cut off
        host.up(quiet)
        assert 0 == run(host, "send", "second").returncode
        eventually(lambda: "second" in found)
        assert 1 == found.count("second")


def test_send_waits_for_a_facade_that_restarts(host):
    """Each line is stored once, although the facade is away at first."""
    facade = next(status for status in host.status() if status.spec.name == "facade")
    background_processes.end([psutil.Process(facade.pid)], psutil.Process.kill)
    sending = command(host, "--url", f"http://{free_addresses(1)[0]}", "--url", url(host), "send", "--retry", "60s")
    with subprocess.Popen(sending, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin
        process.stdin.write("waited one\nwaited two\n")
        process.stdin.close()
        host.up(quiet)
        assert 0 == process.wait(60.0)
        assert process.stdout
        stored = process.stdout.read().split()
    newest = objects(run(host, "-o", "ndjson", "tail", "-n", "2").stdout)

    assert stored == [message["id"] for message in newest]
    assert ["waited one", "waited two"] == [message["msg"] for message in newest]


def test_the_default_number_of_streams_leaves_room_for_commands(host):
    """One stream more is refused, and a client that leaves frees a slot."""
    with ExitStack() as stack:

        def admitted():
            stream = stack.enter_context(event_stream(host))
            return stream.status == 200 and stream

        streams = [eventually(admitted) for _ in range(host.settings.facade.streams)]
        assert 503 == stack.enter_context(event_stream(host)).status
        assert 0 == run(host, "send", "beside them").returncode
        streams[0].close()
        eventually(admitted)


def event_stream(host):
    """The response to a request for new messages. Closing it closes the connection."""
    connection = http.client.HTTPConnection(host.settings.facade.address, timeout=60)
    connection.request("GET", "/v1/messages", headers={"Accept": "text/event-stream", "Connection": "close"})
    return connection.getresponse()
