"""`python -m tests.bench.history COMMIT`: compares disk use and searches of a long log with a commit."""

import json
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import click
import urllib3

from common.telemetry.metrics import quantile
from scripts.launcher.processes import ROOT
from tests.bench.compare import alternate, running, settle
from tests.bench.load.records import NDJSON, RARE, batches, lines_of, post_all, post_latencies_ms
from tests.bench.load.wrk import with_cpu
from tests.support.versions import checkout_of

QUIET_S = 60  # between the last write and the first measurement
LOAD_S = 8
SCANS = 4
SUBSTRING = {"contains": RARE[1:10].upper()}
QUESTIONS = {
    "a rare word": ("messages", {"q": RARE.split()[0]}),
    "a word that does not occur": ("messages", {"q": "deadlock"}),
    "part of a word": ("messages", {"q": SUBSTRING["contains"]}),
    "the same in one hour": ("messages", SUBSTRING | {"from": "12h", "to": "11h"}),
    "a pattern with a literal": ("messages", {"q": 'msg~"quota-[0-9a-f]+ exh"'}),
    "bars of a common word": ("counts", {"step": "30m", "q": "connection"}),
    "bars by level": ("counts", {"step": "30m", "by": "@level"}),
    "count of one service": ("counts", {"step": "1h", "q": "service=hadoop"}),
    "status>=500 by pod": ("counts", {"step": "all", "q": "status>=500", "by": "kubernetes.pod", "top": 100}),
    "p99 by service and hour": ("counts", {"step": "1h", "by": "service", "of": "took_ms"}),
    "the field list": ("fields", {}),
    "a short number, which no index helps": ("counts", {"step": "1h", "q": "12345"}),
    "extract from every line": ("counts", {"step": "all", "q": '| extract "<first> <second> "', "by": "first"}),
    "extract, then filter": ("counts", {"step": "all", "q": '| extract "size <n> from /<ip>" | n>9', "of": "n"}),
    "a wildcard inside a word": ("counts", {"step": "1h", "q": "conn*ion"}),
    "newest page": ("messages", {"order": "desc"}),
}


@click.command()
@click.argument("commit")
@click.option("--records", type=Path, help="A file of JSON lines with `log` and `time`, instead of generated ones.")
@click.option("--count", default=1_000_000, show_default=True, help="Records of the baseline.")
@click.option("--scale", default=1, show_default=True, help="This checkout gets that many times more; use with HEAD.")
@click.option("--rounds", default=5, show_default=True, help="Runs of each side for each question.")
def main(*, commit, records, count, scale, rounds):
    """Print medians as `this checkout / baseline = ratio`."""
    trace = next(json.loads(line)["trace_id"] for line in lines_of(records, count) if b'"trace_id"' in line)
    with (
        tempfile.TemporaryDirectory(prefix="threefold-history-") as folder,
        running(ROOT, Path(folder, "ours"), "hazelcast") as ours,
        running(checkout_of(commit, Path(folder)), Path(folder, "baseline"), "hazelcast") as baseline,
    ):
        counts = {ours: scale * count, baseline: count}
        for side, number in counts.items():
            post_all(side.address, map(b"".join, batches(lines_of(records, number))), *NDJSON)
        time.sleep(QUIET_S)
        sides = list(counts)
        for name, question in (QUESTIONS | {"an id as a bare word": ("messages", {"q": trace})}).items():
            alternate(name, sides, rounds, partial(timed, *question))
        alternate("resources", sides, 1, lambda side: resources(side, counts[side]))
        alternate("POST during scans", sides, min(rounds, 3), posts_during_scans)
        alternate("a node starts", sides, min(rounds, 3), restart)
        alternate("an empty node joins", sides, min(rounds, 3), join)


def ask(route, query, side):
    """Follow a question to its end, or to its first 100 messages; returns how many messages it found."""
    found, cursor = 0, {}
    while True:
        page = urllib3.request("GET", f"http://{side.address}/v1/{route}", fields=query | cursor, timeout=60).json()
        if route == "fields":
            return page["messages"]
        found += sum(step["messages"] for step in page["counts"]) if route == "counts" else len(page["messages"])
        if not page["next"] or (route == "messages" and found >= 100):
            return found
        cursor = {"after": page["next"]}


def timed(route, query, side):
    """The duration and the CPU time of a question."""
    began_s = time.perf_counter()
    result, used_ms = with_cpu(side.parts, lambda: {"found": ask(route, query, side), "requests": 1})
    return {"ms": 1_000 * (time.perf_counter() - began_s), "CPU ms": sum(used_ms.values()), "found": result["found"]}


def resources(side, count):
    """The disk use and the memory of a node."""
    data, nodes = side.cluster.path.with_name("data"), side.parts["logging"]
    files = [path for path in data.rglob("*") if path.is_file() and not path.is_relative_to(data / "logs")]
    return {
        "bytes a record": sum(path.stat().st_size for path in files) / len(nodes) / count,
        "MB of memory": max(node.memory_info().rss for node in nodes) / 1e6,
    }


def posts_during_scans(side):
    """The p99 of single posts beside one busy process, and during SCANS full scans at a time."""

    def scan(ends_s):
        while time.monotonic() < ends_s:
            ask("counts", {"q": "12345"}, side)

    fenced = fences(side)
    with ThreadPoolExecutor(SCANS) as pool:
        loads = {
            "p99 ms beside a busy process": busy_process,
            "p99 ms during scans": lambda: list(pool.map(scan, [time.monotonic() + LOAD_S] * SCANS)),
        }
        figures = {name: quantile(post_latencies_ms(side.address, load), 0.99) for name, load in loads.items()}
    return figures | {"fences": fences(side) - fenced}


def busy_process():
    """Occupy one core for LOAD_S."""
    program = f"import time\nend = time.time() + {LOAD_S}\nwhile time.time() < end: pass"
    subprocess.check_call([sys.executable, "-c", program])


def fences(side):
    """How often a node has asked to fence another one."""
    logs = side.cluster.path.with_name("data").glob("logs/logging-*")
    return sum(path.read_bytes().count(b"take replicas out") for path in logs)


def restart(side):
    """The time from the start of a killed node until it serves."""
    side.cluster.kill([3])
    return _start(side)


def join(side):
    """The time from the start of a node with an empty disk until it serves."""
    side.cluster.kill([3])
    side.run("wipe", "3", "--yes")
    return _start(side)


def _start(side):
    began_s = time.perf_counter()
    side.run("start", "3")
    took_s = time.perf_counter() - began_s
    side.up()
    settle(side)
    return {"seconds": took_s}


if __name__ == "__main__":
    main()
