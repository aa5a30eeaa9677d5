"""`python -m tests.bench.topics_rate`: compares ingestion into ten topics at once with ingestion into one."""

import itertools
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

import click
import urllib3

from nodes.storage.maintenance.seal.backlog import PAUSE_S
from nodes.storage.maintenance.seal.sealer import TICK_S
from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import write_config
from scripts.launcher.processes import ROOT
from tests.bench.compare import Side, alternate, settle
from tests.bench.load.records import NDJSON, SENDERS, batches, lines_of
from tests.bench.load.wrk import with_cpu

TOPICS = [f"topic-{number}" for number in range(10)]
SINGLE = ("/v1/messages", "application/json")


@click.command()
@click.option("--records", type=Path, help="A file of JSON lines with `log` and `time`, instead of generated ones.")
@click.option("--count", default=700_000, show_default=True, help="Records in large batches; other runs send fewer.")
@click.option("--rounds", default=1, show_default=True, help="Runs of each side for each workload.")
@click.option("--only", multiple=True, help="Run only the workloads whose names contain this. Repeatable.")
def main(*, records, count, rounds, only):
    """Print medians as `ten topics / one topic = ratio`. The CPU time includes the sealing of all records."""
    lines = list(lines_of(records, count))
    workloads = {
        "large batches": (count, list(map(b"".join, batches(lines))), NDJSON, SENDERS),
        "20 senders of 100": (count // 2, list(map(b"".join, batches(lines[: count // 2], 100))), NDJSON, 20),
        "single posts": (count // 50, [b'{"msg":"line %d"}' % n for n in range(count // 50)], SINGLE, 32),
    }
    for name, workload in workloads.items():
        if not only or any(part in name for part in only):
            alternate(name, [len(TOPICS), 1], rounds, partial(_run, *workload))


def _run(count, bodies, route, senders, topics):
    """Each run gets a new cluster, because the background work of one run would slow the next one down."""
    with tempfile.TemporaryDirectory(prefix="threefold-topics-") as folder:
        write_config(config := Path(folder, "config.toml"))
        config.write_text(config.read_text() + "".join(f"\n[topics.{topic}]\n" for topic in TOPICS))
        with closing(Cluster(config, engine="embedded")) as cluster:
            try:
                side = Side(ROOT, cluster)
                side.up()
                settle(side)
                return _measure(side, count, partial(_post_all, side.address, bodies, route, senders, TOPICS[:topics]))
            finally:
                cluster.end()


def _measure(side, count, send):
    def send_and_seal():
        began_s, errors = time.perf_counter(), send()
        rate = count / (time.perf_counter() - began_s)
        time.sleep(PAUSE_S + TICK_S)
        settle(side)
        return {"errors": errors, "requests": count, "rate": rate}

    result, used_ms = with_cpu(side.parts, send_and_seal)
    return {
        "records a second": result["rate"],
        "records a CPU second of all processes": 1_000 / sum(used_ms.values()),
        "facade CPU µs a record": 1_000 * used_ms["facade"],
        "CPU µs a record in each node": 1_000 * used_ms["logging"] / len(side.parts["logging"]),
        "errors": result["errors"],
    }


def _post_all(address, bodies, route, senders, topics):
    """Post the bodies into the topics in turn; returns how many were refused."""
    (path, content_type), lock = route, threading.Lock()
    joiner = "&" if "?" in path else "?"
    posts = zip(itertools.cycle(f"http://{address}{path}{joiner}topic={topic}" for topic in topics), bodies)

    def next_post():
        with lock:
            return next(posts, None)

    def send(_number):
        with urllib3.PoolManager(retries=False, headers={"Content-Type": content_type}) as pool:
            return sum(pool.request("POST", url, body=body).status >= 300 for url, body in iter(next_post, None))

    with ThreadPoolExecutor(senders) as threads:
        return sum(threads.map(send, range(senders)))


if __name__ == "__main__":
    main()
