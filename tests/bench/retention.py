"""`python -m tests.bench.retention`: what it costs to remove half of a long log while single posts go on."""

import os
import sqlite3
import time
from contextlib import closing
from functools import partial

import click

from common import ids
from common.telemetry.metrics import quantile
from nodes.agreed_clock import LOOKS
from nodes.retention import DAY_MS, EXPIRE_S
from nodes.storage.db.files import segments_of
from nodes.storage.segments import catalog
from tests.bench.load.prefill import cluster_with, data_option, prefilled, realistic, wait_until_checked
from tests.bench.load.records import PER_HOUR, post_latencies_ms
from tests.bench.load.wrk import cpu_s, medians, processes_of
from tests.bench.segments import report
from tests.support.history import wait_until

REST_S = 10
LEAD_S = 2  # by which the measurement starts before pass number LOOKS of retention, the first that removes
TAIL_S = 2  # for the rewrite of the segment in which the cut-off lies


@click.command()
@data_option
@click.option("--count", default=10_000_000, show_default=True, help="Records before the removal.")
@click.option("--rounds", default=3, show_default=True, help="Removals, each on a new copy of the log.")
def main(data, count, rounds):
    """Print the figures of each removal by `retention_days`, and their medians. Each takes ten minutes."""
    with prefilled(data, f"records-{count}", realistic(count)) as journal:
        runs = []
        for number in range(1, rounds + 1):
            runs.append(remove_half(journal, count))
            report(f"round {number}", runs[-1])
        report(f"medians, N={rounds}", medians(runs))


def remove_half(journal, count):
    """Start a cluster, and compare posts at rest with posts from the cut-off until the files are deleted."""
    with closing(sqlite3.connect(journal)) as connection:
        newest_ms = ids.time_ms(catalog.last_id(connection))
    files = len(list(segments_of(journal).glob("*.parquet")))

    def until_deleted():
        folders = [segments_of(cluster.journal(number)) for number in cluster.numbers]
        wait_until(lambda: all(len(list(folder.glob("*.parquet"))) <= files // 2 + 1 for folder in folders))
        time.sleep(TAIL_S)

    with cluster_with(journal) as cluster:
        cluster.configure(retention_days=(ids.now_ms() - newest_ms) / DAY_MS + count / 2 / PER_HOUR / 24)
        cluster.launch()
        rest_at_s = time.monotonic() + (LOOKS - 1) * EXPIRE_S - LEAD_S - REST_S
        wait_until_checked(cluster)
        time.sleep(max(rest_at_s - REST_S - time.monotonic(), 0))
        posts_during(cluster, partial(time.sleep, max(rest_at_s - time.monotonic(), 0)))  # warms up
        rest_ms, rest_cpu_s = posts_during(cluster, partial(time.sleep, REST_S))
        before, began_s = cluster.metric("threefold_journal_messages"), time.monotonic()
        assert before > count, "the removal began too early: the machine is too busy"
        removal_ms, removal_cpu_s = posts_during(cluster, until_deleted)
        share = len(removal_ms) / len(rest_ms)
        return {
            "seconds": time.monotonic() - began_s,
            "millions removed": (before + len(removal_ms) - cluster.metric("threefold_journal_messages")) / 1e6,
            "CPU s of the busiest node, with posts": max(removal_cpu_s),
            "without posts": max(used - share * rest for used, rest in zip(removal_cpu_s, rest_cpu_s, strict=True)),
            "posts at rest": len(rest_ms),
            "posts during the removal": len(removal_ms),
            "p99 ms at rest": quantile(rest_ms, 0.99),
            "p99 ms during the removal": quantile(removal_ms, 0.99),
            "p99 ratio": quantile(removal_ms, 0.99) / quantile(rest_ms, 0.99),
            "slowest ms at rest": rest_ms[-1],
            "slowest ms during the removal": removal_ms[-1],
            "load average": os.getloadavg()[0],
        }


def posts_during(cluster, work):
    """The sorted latencies of single posts during some work in milliseconds, and each node's CPU time in seconds."""
    nodes = processes_of(cluster)["logging"]
    before_s = [cpu_s([node]) for node in nodes]
    latencies_ms = post_latencies_ms(cluster.settings.facade.address, work)
    return latencies_ms, [cpu_s([node]) - used_s for node, used_s in zip(nodes, before_s, strict=True)]


if __name__ == "__main__":
    main()
