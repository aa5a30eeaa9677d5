"""`python -m tests.bench.map`: what the Hazelcast map costs ingestion, how fast it catches up, and its faults."""

import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import click

from nodes.hazelcast.window import ENTRY_BYTES
from tests.bench.load.wrk import cpu_s, processes_of
from tests.support.clusters import quiet, running_cluster
from tests.support.http_client import client
from tests.support.stock_client import stock_map, wait_for_members
from tests.support.waiting import eventually


@click.command()
@click.option("--rounds", default=3, show_default=True, help="Runs of each fault, and floods of each engine.")
@click.option("--seconds", default=5, show_default=True, help="Length of a flood.")
def main(rounds, seconds):
    """Print the figures of the map in docs/measurements.md."""
    with ExitStack() as stack:

        def start(engine):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            return stack.enter_context(running_cluster(folder, engine=engine))

        cluster = start("hazelcast")
        for _ in range(rounds):
            wait_for_members(cluster, 3)
            (member,) = processes_of(cluster)["logging"][0].children()
            click.echo(f"a member is paused: {_slowest(cluster, member.suspend)}")
            member.resume()
            click.echo(f"two nodes are killed: {_slowest(cluster, partial(cluster.kill, [1, 2]))}")
            cluster.up(quiet)
        embedded, ratios = start("embedded"), []
        wait_for_members(cluster, 3)
        the_map = stack.enter_context(stock_map(cluster))
        for _ in range(rounds):
            without = _flood(embedded, 100, seconds)
            embedded.compact()  # else it would seal during the other flood
            with_map = _flood(cluster, 100, seconds)
            ratios.append(with_map / without)
            _catch_up(cluster, the_map)
            cluster.compact()
        click.echo(f"ingestion with the map / without: {statistics.median(ratios):.2f}")
        _flood(cluster, 65_536, 4 * seconds)
        _catch_up(cluster, the_map)
        logs = (cluster.folder / "logs").iterdir()
        click.echo(f"heap errors: {sum(path.read_text().count('OutOfMemory') for path in logs)}")


def _slowest(cluster, fault):
    """The slowest POST and `GET /facade` in the second before a fault and the three seconds after it."""
    ends_s = time.monotonic() + 4

    def repeat(request):
        slowest_s = 0.0
        with client(cluster.settings.facade.address) as http:
            while (began_s := time.monotonic()) < ends_s:
                assert 200 == request(http).status
                slowest_s = max(slowest_s, time.monotonic() - began_s)
                time.sleep(0.03)
        return round(1_000 * slowest_s)

    with ThreadPoolExecutor() as pool:
        post = pool.submit(repeat, lambda http: http.post("x"))
        get = pool.submit(repeat, lambda http: http.call("GET", "/facade"))
        time.sleep(1)
        fault()
    return f"slowest POST {post.result()} ms, slowest GET {get.result()} ms"


def _flood(cluster, length, seconds):
    """Post batches of texts of a length without pause; return the messages a second."""
    batch, count = min(2_000, 1_000_000 // length), 0
    body = b'{"msg":"%s"}\n' % (b"x" * length) * batch
    processes = [process for part in processes_of(cluster).values() for process in part]
    began_s, used_s = time.monotonic(), cpu_s(processes)
    with client(cluster.settings.facade.address) as http:
        while time.monotonic() - began_s < seconds:
            assert 200 == http.call("POST", "/v1/messages", body, {"Content-Type": "application/x-ndjson"}).status
            count += batch
    rate, cpu_us = count / (time.monotonic() - began_s), 1e6 * (cpu_s(processes) - used_s) / count
    click.echo(f"{cluster.engine}, {length} bytes: {rate:.0f} messages a second, {cpu_us:.0f} us of CPU each")
    return rate


def _catch_up(cluster, the_map):
    """Wait until the map has the newest page of messages, and as many as fit."""
    began_s = time.monotonic()
    with client(cluster.settings.facade.address) as http:
        status = http.call("GET", "/v1/counts?step=1d").document
        newest = http.call("GET", "/v1/messages?order=desc&limit=1000").document["messages"]
    fit = cluster.settings.hazelcast.map_bytes // (ENTRY_BYTES + len(newest[0]["msg"]))
    count = min(fit, sum(step["messages"] for step in status["counts"]))

    def is_complete():
        return the_map.size() == count and all(the_map.contains_key(message["id"]) for message in newest)

    eventually(is_complete, timeout_s=120.0, pause=partial(time.sleep, 0.5))
    click.echo(f"  the map has its {count} messages after {time.monotonic() - began_s:.0f} s")


if __name__ == "__main__":
    main()
