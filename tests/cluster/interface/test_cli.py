"""Tests of scripts.cli, and of the streams of a facade, on real clusters."""

import json
import os
import signal
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from functools import partial

import psutil

from common import ids
from scripts.client import Client
from scripts.launcher import processes
from scripts.launcher.processes import ROOT
from scripts.shared.load import Writers
from tests.support.clusters import quiet, wait_for_all_nodes
from tests.support.commands import command, objects, run, url
from tests.support.waiting import eventually

NOWHERE = "00000000-0000-0000-0000-000000000000"


@contextmanager
def following(cluster, *arguments):
    """The messages that `tail -f` prints while the block runs."""
    with subprocess.Popen(
        [*command(cluster, "-o", "ndjson", "tail", "-f", *arguments)],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        text=True,
        env=os.environ | {"PYTHONUNBUFFERED": "1"},
    ) as process:
        found = []
        assert process.stdout
        reader = threading.Thread(target=_collect, args=[process.stdout, found])
        reader.start()
        try:
            yield found
        finally:
            process.send_signal(signal.SIGINT)
            try:
                assert 0 == process.wait(60.0)
            finally:
                process.kill()  # SIGINT is ignored in a background job of a shell
                reader.join(10.0)


def _has_all(found, texts):
    return set(texts) <= set(found)


def _collect(lines, found):
    found.extend(json.loads(line)["msg"] for line in lines)


def test_sent_messages_are_read_in_every_format(embedded_cluster):
    """Messages are sent as arguments and as lines, and found again by their ids."""
    since = ids.time_text(ids.new_id())
    sent = run(embedded_cluster, "send", "one", "two words")
    lines = run(embedded_cluster, "-o", "ndjson", "send", stdin="three\n\nfour\r\nfive")
    printed = run(embedded_cluster, "read", "--from", since)
    document = run(embedded_cluster, "-o", "json", "read", "--from", since, "--order", "desc", "--limit", "2")
    everything = run(embedded_cluster, "-o", "ndjson", "read", "--from", since, "--all")
    newest = run(embedded_cluster, "-o", "ndjson", "tail", "-n", "2")
    found = run(embedded_cluster, "-o", "json", "get", sent.stdout.split()[0])

    for ended in (sent, lines, printed, everything, newest, found):
        assert (0, "") == (ended.returncode, ended.stderr)
    assert (0, True) == (document.returncode, "cut at the limit of 2" in document.stderr)
    texts = ["one", "two words", "three", "four", "five"]
    assert texts == [line.partition("  ")[2] for line in printed.stdout.splitlines()]
    assert ["five", "four"] == [one["msg"] for one in json.loads(document.stdout)]
    assert texts == [one["msg"] for one in objects(everything.stdout)]
    assert [*sent.stdout.split(), *(one["id"] for one in objects(lines.stdout))] == [
        one["id"] for one in objects(everything.stdout)
    ]
    assert ["four", "five"] == [one["msg"] for one in objects(newest.stdout)]
    assert [objects(everything.stdout)[0]] == json.loads(found.stdout)


def test_many_lines_are_sent_in_batches(embedded_cluster):
    """More lines than fit into one request are stored in their order."""
    since = ids.time_text(ids.new_id())
    sent = run(embedded_cluster, "send", stdin="".join(f"line {number}\n" for number in range(2_500)))
    read = run(embedded_cluster, "-o", "ndjson", "read", "--all", "--from", since)

    assert 2_500 == len(sent.stdout.split())
    assert [f"line {number}" for number in range(2_500)] == [one["msg"] for one in objects(read.stdout)]


def test_each_failure_is_one_sentence_and_an_exit_code(embedded_cluster):
    """What the facade refuses is said in its own words."""
    for arguments, code, reason in (
        (["get", NOWHERE], 1, f"threefold: 404: there is no message {NOWHERE}\n"),
        (["read", "--all", "--from", "x"], 1, "threefold: --from is 'x': use a time such as 2026-11-24"),
        (["send", "good", "x" * 70_000], 1, "1 of 2 messages were not stored"),
    ):
        ended = run(embedded_cluster, *arguments)
        assert code == ended.returncode, ended
        assert reason in ended.stderr
        assert "Traceback" not in ended.stderr


def test_status_and_top_show_the_cluster(embedded_cluster):
    """They have a row for each node, and JSON has the same content."""

    def when_safe(*arguments):
        def attempt():
            ended = run(embedded_cluster, *arguments)
            assert ended.returncode in (0, 3), ended
            return ended.returncode == 0 and ended

        return eventually(attempt)

    def rates():
        numbers = objects(when_safe("-o", "ndjson", "top", "--seconds", "0.2").stdout)
        return [node["rate"] for node in numbers[0]["logging_nodes"]]

    status = when_safe("status")
    document = json.loads(when_safe("-o", "json", "status").stdout)
    top = when_safe("top", "--seconds", "1.5")

    assert "safe: any two nodes may die" == status.stdout.splitlines()[0]
    assert {*embedded_cluster.settings.service_ips.logging_service} == {
        one["address"] for one in document["logging_nodes"]
    }
    assert {"ready": 3} == {"ready": sum(node["state"] == "ready" for node in document["logging_nodes"])}
    assert "address\tstate\trate" in top.stdout
    eventually(lambda: [float] * 3 == list(map(type, rates())))


def test_bench_counts_the_stored_messages(embedded_cluster):
    """It sends single messages or batches, and reports the number and the latency."""
    for batch in (1, 50):
        found = json.loads(
            run(
                embedded_cluster, "-o", "json", "bench", "--seconds", "0.5", "--clients", "2", "--batch", str(batch)
            ).stdout
        )
        assert 0 == found["errors"]
        assert found["messages"] > 0
        assert 0 == found["messages"] % batch
        assert 0 < found["p50 ms"] <= found["p99 ms"]


def test_following_survives_the_death_of_two_nodes(embedded_cluster):
    """Each follower gets every acknowledged message once, and `status` says that the cluster is not safe."""
    with (
        following(embedded_cluster, "-n", "0") as one,
        following(embedded_cluster, "-n", "0") as two,
        Writers(partial(Client, embedded_cluster.settings.facade.address, retry_s=0.0), 3, "w") as writers,
    ):
        eventually(lambda: one and two)
        begin = len(writers.acknowledged)
        writers.wait_for(200, timeout_s=20.0)
        wait_for_all_nodes(embedded_cluster)
        embedded_cluster.kill([1, 2])
        writers.wait_for(200, timeout_s=20.0)
        writers.stop()
        sent = [text for _, text in writers.acknowledged]
        for found in (one, two):
            with suppress(AssertionError):
                eventually(partial(_has_all, found, sent[begin:]))
            assert set() == set(sent[begin:]) - set(found)
            # after the death of a node a stream also sends messages of the 20 s before it (docs/http.md)
            own = [text for text in found if text.startswith("w-")]
            assert len(own) == len(set(own))
            assert set(own) <= set(sent)
    status = eventually(lambda: " are down" in (ended := run(embedded_cluster, "status")).stdout and ended)

    assert [] == writers.failures
    assert 3 == status.returncode
    assert status.stdout.startswith("NOT SAFE: ")


def test_following_continues_after_a_restart_of_the_facade(embedded_cluster):
    """A stopping facade ends its streams, and the client resumes where the stream ended."""
    facade = next(status for status in embedded_cluster.status() if status.part.name == "facade")
    with following(embedded_cluster, "-n", "0") as found:

        def first():
            run(embedded_cluster, "send", "first")
            return bool(found)

        eventually(first)
        began = time.monotonic()
        processes.end([psutil.Process(facade.pid)], psutil.Process.terminate)
        assert time.monotonic() - began < 5.0
        embedded_cluster.up(quiet)
        assert 0 == run(embedded_cluster, "send", "second").returncode
        eventually(lambda: "second" in found)
        assert 1 == found.count("second")


def test_send_waits_for_a_facade_that_restarts(embedded_cluster):
    """Each line is stored once, although the facade is away at first."""
    facade = next(status for status in embedded_cluster.status() if status.part.name == "facade")
    processes.end([psutil.Process(facade.pid)], psutil.Process.kill)
    sending = command(
        embedded_cluster, "--url", "http://127.0.0.1:9", "--url", url(embedded_cluster), "send", "--retry", "60s"
    )
    with subprocess.Popen(sending, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin
        process.stdin.write("waited one\nwaited two\n")
        process.stdin.close()
        embedded_cluster.up(quiet)
        assert 0 == process.wait(60.0)
        assert process.stdout
        stored = process.stdout.read().split()
    newest = objects(run(embedded_cluster, "-o", "ndjson", "tail", "-n", "2").stdout)

    assert stored == [one["id"] for one in newest]
    assert ["waited one", "waited two"] == [one["msg"] for one in newest]


def test_the_number_of_streams_is_limited(embedded_cluster):
    """One stream more is refused, requests are answered beside the streams, and a client that leaves frees a slot."""
    limit = embedded_cluster.settings.facade.streams
    arguments = ["curl", "-sN", "-o", "/dev/null", "-w", "%{http_code}", "-H", "Accept: text/event-stream"]

    def follow():
        return subprocess.Popen([*arguments, f"{url(embedded_cluster)}/v1/messages"], stdout=subprocess.PIPE)

    open_streams = [follow() for _ in range(limit + 3)]
    try:
        eventually(lambda: sum(stream.poll() is not None for stream in open_streams) == 3)
        refused = [stream for stream in open_streams if stream.poll() is not None]
        open_streams = [stream for stream in open_streams if stream.poll() is None]
        assert [b"503"] * 3 == [stream.communicate()[0] for stream in refused]
        assert 0 == run(embedded_cluster, "send", "beside them").returncode
        open_streams[0].kill()
        open_streams.pop(0).communicate()

        def again():
            stream = follow()
            open_streams.append(stream)
            with suppress(subprocess.TimeoutExpired):
                stream.wait(0.5)
            return stream.poll() is None

        eventually(again)
    finally:
        for stream in open_streams:
            stream.kill()
            stream.wait()
            if stream.stdout:
                stream.stdout.close()
