"""`python -m tests.bench.followers`: the CPU time of a cluster with followers, in turn with an earlier release."""

import itertools
import selectors
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, closing
from pathlib import Path

import click

from common.hostport import split
from scripts.client import Client
from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import write_config
from scripts.launcher.processes import ROOT
from tests.bench.load.wrk import cpu_s, processes_of
from tests.support.versions import checkout_of

LOADS = ((10, 1), (100, 1), (20, 100))  # posts a second, and messages in each
LINE = b'{"msg":"a message of an ordinary length, which ends with a mark ~"}\n'


@click.command()
@click.option("--baseline", default="b5032b9", show_default=True, help="The commit to compare with.")
@click.option("--followers", default=30, show_default=True)
@click.option("--rounds", default=5, show_default=True)
@click.option("--seconds", default=2, show_default=True, help="Duration of one run.")
def main(baseline, followers, rounds, seconds):
    """Post at fixed rates until every follower has every message."""
    with ExitStack() as stack:
        folders = [Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in range(3)]
        old = _started(stack, checkout_of(baseline, folders[0]), folders[1])
        new = _started(stack, ROOT, folders[2])
        cases = {baseline: (old, ""), "by id": (new, ""), "by position": (new, "?position=now")}
        for rate, size in LOADS:
            taken_s = defaultdict(list)
            for name in [*cases] * rounds:
                taken_s[name].append(_measure(*cases[name], followers, rate * seconds, rate, size))
            medians = {name: statistics.median(runs) for name, runs in taken_s.items()}
            figures = (f"{name} {value:.2f} s ({value / medians[baseline]:.2f})" for name, value in medians.items())
            click.echo(f"{rate} posts/s of {size}: {', '.join(figures)}")


def _started(stack, checkout, folder):
    write_config(path := folder / "config.toml", more='[storage]\nengine = "embedded"\n')
    cluster = stack.enter_context(closing(Cluster(path)))
    stack.callback(cluster.end)
    command = [sys.executable, "-m", "scripts.cluster", "--config", path, "up"]
    subprocess.run(command, cwd=checkout, check=True, stdout=subprocess.DEVNULL)
    return cluster


def _measure(cluster, query, followers, posts, rate, size):
    address, processes = cluster.settings.facade.address, [*itertools.chain(*processes_of(cluster).values())]
    with ExitStack() as stack, selectors.DefaultSelector() as streams, Client(address) as client:
        for _ in range(followers):
            stream = stack.enter_context(socket.create_connection(split(address), timeout=30))
            stream.sendall(f"GET /v1/messages{query} HTTP/1.1\r\nHost: a\r\nAccept: text/event-stream\r\n\r\n".encode())
            assert b" 200 " in stream.recv(4_096)
            streams.register(stream, selectors.EVENT_READ)
        time.sleep(0.2)  # connecting is not measured
        before_s, began_s, sent, missing = cpu_s(processes), time.monotonic(), 0, posts * size * followers
        while missing:
            wait_s = began_s + sent / rate - time.monotonic()
            assert wait_s > -60, f"{missing} messages are missing"
            if sent < posts and wait_s <= 0:
                sent += len(list(client.store([LINE] * size))) // size
            for key, _ in streams.select(wait_s if sent < posts else 1):
                missing -= key.fileobj.recv(1_048_576).count(b"~")
        return cpu_s(processes) - before_s


if __name__ == "__main__":
    main()
