"""`python -m tests.bench.segments`: what queries, sealed messages and sealing cost on a long log."""

import random
import sqlite3
import statistics
import tempfile
import time
from contextlib import closing
from functools import partial
from pathlib import Path

import click
import pyarrow.parquet as pq
import urllib3

from common.telemetry.metrics import quantile
from nodes.storage.segments.catalog import Tier, totals
from nodes.storage.values import DEFAULT_LIMITS
from scripts.client import Client
from scripts.launcher.processes import ROOT
from tests.bench.compare import running, settle
from tests.bench.history import QUESTIONS, QUIET_S, busy_process, fences, timed
from tests.bench.load.records import NDJSON, RARE, batches, lines_of, post_all, post_latencies_ms
from tests.bench.load.wrk import medians

WORD = RARE.split()[0]
QUERIES = {
    "count of one service": QUESTIONS["count of one service"],
    "status>=500 service=hadoop": ("counts", {"step": "1h", "q": "status>=500 service=hadoop"}),
    "contains": ("messages", {"contains": WORD}),
    "the same as a bare word": ("messages", {"q": WORD}),
}
REPEATS = 9  # of a read, so that the last three find it in the cache of every node
TRIGGER = 2_000  # the records that complete a segment


@click.command()
@click.option("--records", type=Path, help="A file of JSON lines with `log` and `time`, instead of generated ones.")
@click.option("--count", default=1_000_000, show_default=True, help="Records to store before.")
@click.option("--rounds", default=3, show_default=True, help="Runs of sealing; each query runs five times as often.")
def main(*, records, count, rounds):
    """Print medians."""
    with (
        tempfile.TemporaryDirectory(prefix="threefold-segments-") as folder,
        running(ROOT, Path(folder, "ours"), "hazelcast") as side,
    ):
        post_all(side.address, map(b"".join, batches(lines_of(records, count))), *NDJSON)
        time.sleep(QUIET_S)
        report("reads, ms", reads(side))
        for name, figures in queries(side, 5 * rounds).items():
            report(name, figures)
        report("POST during sealing", medians([posts_during_sealing(side, records) for _ in range(rounds)]))


def report(name, figures):
    """Print some figures under a heading."""
    click.echo("\n  ".join([name, *(f"{figure}: {value:.5g}" for figure, value in figures.items())]))


def queries(side, rounds):
    """The figures of each of QUERIES, which run in turn."""
    runs = [{name: timed(*question, side) for name, question in QUERIES.items()} for _ in range(rounds)]
    return {name: medians([run[name] for run in runs]) for name in QUERIES}


def reads(side):
    """The time for one message and for a page of 100: recent, sealed in a row group that was not read, and repeated."""
    files = sorted(Path(f"{side.cluster.journal(1)}.segments").glob("*.parquet"))
    sealed = [pq.read_table(file, columns=["id"])["id"][500 :: 2 * DEFAULT_LIMITS.group_rows] for file in files]
    sealed = [message_id for column in sealed for message_id in column.to_pylist()]
    random.Random(0).shuffle(sealed)
    figures = {}
    with urllib3.HTTPConnectionPool(*side.address.split(":")) as pool, Client(side.address) as client:

        def read_ms(path):
            began_s = time.perf_counter()
            assert 200 == pool.request("GET", path).status
            return 1_000 * (time.perf_counter() - began_s)

        sample = pool.request("GET", "/v1/messages?limit=200").json()["messages"]
        recent = [sent.id for sent in client.send_many((message["msg"], message["fields"]) for message in sample)]
        for number, (name, path) in enumerate({"by id": "/v1/messages/{}", "page": "/v1/messages?after={}"}.items()):
            runs = []
            for cold, new in zip(sealed[number::2], recent[:100], strict=False):
                took = [read_ms(path.format(cold)) for _ in range(REPEATS)]
                runs.append(
                    {
                        f"{name}, recent": statistics.median(read_ms(path.format(new)) for _ in range(3)),
                        f"{name}, sealed and cold": took[0],
                        f"{name}, sealed and repeated": statistics.median(took[-3:]),
                    }
                )
            figures |= medians(runs) | {f"{name}, N": len(runs)}
    return figures


def posts_during_sealing(side, records):
    """The p99 of single posts beside one busy process, and while all nodes seal a full segment."""

    def unsealed():
        for number in range(1, len(side.parts["logging"]) + 1):
            with closing(sqlite3.connect(f"file:{side.cluster.journal(number)}?mode=ro", uri=True)) as journal:
                yield (
                    journal.execute("SELECT count(*) FROM messages").fetchone()[0]
                    + totals(journal, Tier.BLOCK).messages
                )

    def send(count):
        post_all(side.address, map(b"".join, batches(lines_of(records, count))), NDJSON[0].split("&")[0], NDJSON[1])

    def until_sealed():
        while max(unsealed()) > DEFAULT_LIMITS.segment_rows // 10:
            time.sleep(0.5)

    fenced, busy = fences(side), post_latencies_ms(side.address, busy_process)
    side.run("compact")
    send(DEFAULT_LIMITS.segment_rows - TRIGGER)
    post_latencies_ms(side.address, partial(time.sleep, 5))  # the map catches up, and no pause starts the sealer
    send(TRIGGER)
    began_s, sealing = time.monotonic(), post_latencies_ms(side.address, until_sealed)
    took_s = time.monotonic() - began_s
    settle(side)
    return {
        "p99 ms beside a busy process": quantile(busy, 0.99),
        "p99 ms during sealing": quantile(sealing, 0.99),
        "seconds of sealing": took_s,
        "fences": fences(side) - fenced,
    }


if __name__ == "__main__":
    main()
