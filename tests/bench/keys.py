"""`python -m tests.bench.keys`: compares keyed posts after a day with many idempotency keys, and on an empty log."""

import os
import sqlite3
import time
from contextlib import closing
from functools import partial
from operator import attrgetter

import click
import pyarrow.parquet as pq
import urllib3
import uuid_utils
import uvloop

from common.protocol.replication import Record
from nodes.storage.db.files import segments_of
from nodes.storage.maintenance.seal.backlog import PAUSE_S
from nodes.storage.maintenance.seal.sealer import TICK_S
from nodes.storage.segments import catalog
from scripts.launcher.processes import ROOT
from tests.bench.compare import Side, alternate, settle
from tests.bench.load.open_loop import closed_loop, post
from tests.bench.load.prefill import cluster_with, data_option, id_batches, prefilled, wait_until_checked
from tests.bench.load.wrk import cpu_s, processes_of, with_cpu

HOURS = 12  # over which the keys are spread. They last a day, so a prefilled log is usable for the other 12.


@click.command()
@data_option
@click.option("--count", default=20_000_000, show_default=True, help="Keys in the long log.")
@click.option("--connections", multiple=True, default=(1, 32), show_default=True, help="May be repeated.")
@click.option("--rounds", default=5, show_default=True, help="Runs of each side.")
@click.option("--seconds", default=3.0, show_default=True, help="Duration of a run.")
def main(*, data, count, connections, rounds, seconds):
    """Print medians as `long log / empty log = ratio`."""
    with (
        prefilled(data, f"keys-{count}", keyed(count)) as journal,
        cluster_with(journal) as long,
        cluster_with(None) as empty,
    ):
        sealed_bytes = sum(file.stat().st_size for file in segments_of(journal).glob("*.parquet"))
        click.echo(f"bytes a key: {journal.stat().st_size / count:.1f} in SQLite, {sealed_bytes / count:.1f} sealed")
        sides = [Side(ROOT, long), Side(ROOT, empty)]
        alternate("start", sides, 1, start)
        assert knows_oldest_key(sides[0], journal), f"the oldest key has expired: delete {journal.parent}"
        for number in connections:
            alternate(f"{number} connections", sides, rounds, partial(posts, connections=number, seconds=seconds))
        alternate("afterwards", sides, 1, memory)


def keyed(count):
    """Yield batches of short records whose keys are random UUIDs."""
    for first, message_ids in id_batches(count, hours=HOURS, size=16_384):
        yield [
            Record(sequence, message_id, "x", str(uuid_utils.uuid4()), term=1)
            for sequence, message_id in enumerate(message_ids, first)
        ]


def start(side):
    """Launch a cluster, and wait until it is idle. CPU times are those of one node."""
    began_s = time.monotonic()
    side.cluster.launch()
    side.parts = processes_of(side.cluster)
    nodes = side.parts["logging"]
    figures = {"s until ready": time.monotonic() - began_s, "CPU s until ready": cpu_s(nodes) / len(nodes)}
    wait_until_checked(side.cluster)
    return figures | {"CPU s until checked": cpu_s(nodes) / len(nodes)} | memory(side)


def knows_oldest_key(side, journal):
    """True if a retry of the first prefilled message is answered with its id."""
    with closing(sqlite3.connect(journal)) as connection:
        name = min(catalog.in_tier(connection, catalog.Tier.FILE), key=attrgetter("first_id")).name
    (oldest,) = pq.read_table(segments_of(journal) / name, columns=["id", "key", "msg"])[:1].to_pylist()
    url, headers = f"http://{side.address}/v1/messages", {"Idempotency-Key": oldest["key"]}
    return oldest["id"] == urllib3.request("POST", url, json={"msg": oldest["msg"]}, headers=headers).json().get("id")


def memory(side):
    """The resident memory of the largest node."""
    return {"MB of memory": max(node.memory_info().rss for node in side.parts["logging"]) / 1e6}


def posts(side, connections, seconds):
    """Post with random keys. The CPU time includes the sealing that follows, which must not disturb the other side."""
    request = (
        post(side.address).replace(b"/facade", b"/v1/messages").replace(b"\r\n", b"\r\nIdempotency-Key: %b\r\n", 1)
    )

    def make_request():
        return request % str(uuid_utils.uuid4()).encode()

    def run():
        load = uvloop.run(
            closed_loop(side.address, connections=connections, seconds=seconds, make_request=make_request)
        )
        time.sleep(PAUSE_S + 2 * TICK_S)
        settle(side)
        return {"requests": load.count(201), "load": load}

    result, used_ms = with_cpu(side.parts, run)
    return {
        "posts a second": result["requests"] / seconds,
        "p99 ms": result["load"].quantile_ms(201, 0.99),
        "CPU ms a post": sum(used_ms.values()),
        "load average": os.getloadavg()[0],
        "errors": len(result["load"].shots) - result["requests"],
    }


if __name__ == "__main__":
    main()
