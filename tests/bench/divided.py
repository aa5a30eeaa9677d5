"""`python -m tests.bench.divided`: scans that no index helps, divided by the facade and undivided at one node."""

import contextlib
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import click
import urllib3
from msgspec.structs import replace

from common.protocol.messages import Counted, Page
from common.rpc.client import SingleTransport, ask
from common.telemetry.metrics import quantile
from facade.api import query
from facade.api.read import counts
from scripts.launcher.cluster import Cluster
from tests.bench.load.prefill import cluster_with, data_option, prefilled, realistic, wait_until_checked
from tests.bench.load.wrk import processes_of

RARE, COMMON = 'msg~"[0-9][g-z]{9}[0-9]"', 'msg~"[0-9] [g-z][g-z] "'  # regular expressions without a literal
QUESTIONS = {
    "a search": ("messages", {"q": RARE, "limit": "1000"}),
    "a search, newest first": ("messages", {"q": RARE, "limit": "1000", "order": "desc"}),
    "a count": ("counts", {"q": COMMON, "step": "30m", "by": "service"}),
    "a shorter count": ("counts", {"q": "status>=200", "step": "all", "by": "kubernetes.pod", "of": "status"}),
    "groups of two fields": ("counts", {"step": "30m", "group": "service,@level"}),
    "shapes by a percentile": (
        "counts",
        {"step": "all", "group": "@shape(kubernetes.pod)", "of": "status", "sort": "p95"},
    ),
}


@click.command()
@data_option
@click.option("--count", default=3_000_000, show_default=True, help="Number of records.")
@click.option("--config", type=Path, help="Use this running cluster instead. The benchmark posts messages to it.")
@click.option("--rounds", default=3, show_default=True, help="Runs of each question, in both ways by turns.")
def main(*, data, count, config, rounds):
    """Print medians, and the latency of posts and short searches during both kinds of scan."""
    with contextlib.ExitStack() as stack:
        if config:
            cluster = stack.enter_context(contextlib.closing(Cluster(config)))
        else:
            journal = stack.enter_context(prefilled(data, f"records-{count}", realistic(count)))
            (cluster := stack.enter_context(cluster_with(journal))).launch()
            wait_until_checked(cluster)
        ways = {"undivided": partial(undivided, cluster), "divided": partial(divided, cluster)}
        for name, question in QUESTIONS.items():
            divided(cluster, *question)  # fills the caches
            runs = [[timed(cluster, partial(way, *question)) for way in ways.values()] for _ in range(rounds)]
            assert 1 == len({found for pair in runs for *_, found in pair}), f"the answers differ: {runs}"
            plain, ours = ([*map(statistics.median, zip(*way, strict=True))] for way in zip(*runs, strict=True))
            click.echo(
                f"{name}: {plain[0]:.0f} ms undivided, {ours[0]:.0f} ms divided, {plain[0] / ours[0]:.2f} times as "
                f"fast; CPU {plain[1]:.0f} and {ours[1]:.0f} ms; found {ours[2]:.0f}"
            )
        for name, way in ways.items():
            click.echo(f"during {name} scans: {beside(cluster, partial(way, *QUESTIONS['a search']))}")


def timed(cluster, scan):
    """The milliseconds of a scan, those of the CPU in all processes of the cluster, and its result."""
    processes = [process for group in processes_of(cluster).values() for process in group]

    def cpu_s():
        return sum(sum(process.cpu_times()[:2]) for process in processes)

    before_s, began_s, found = cpu_s(), time.perf_counter(), scan()
    return 1_000 * (time.perf_counter() - began_s), 1_000 * (cpu_s() - before_s), found


def divided(cluster, route, params):
    """Follow a question to its end at the facade; returns the number of matches."""
    url, found, cursor = f"http://{cluster.settings.facade.address}/v1/{route}", 0, {}
    while cursor is not None:
        page = urllib3.request("GET", url, fields=params | cursor, timeout=60).json()
        found += sum(step["messages"] for step in page["counts"]) if route == "counts" else len(page["messages"])
        cursor = page["next"] and {"after": page["next"]}
    return found


def undivided(cluster, route, params):
    """The same at the first node."""
    request = counts.parse(params).request if route == "counts" else query.parse(params).request()
    node, found = cluster.settings.service_ips.logging_service[0], 0
    with contextlib.closing(SingleTransport()) as transport:
        while True:
            reply = ask(transport, node, request, Counted if route == "counts" else Page, timeout_s=60)
            found += sum(step.messages for step in reply.steps) if route == "counts" else len(reply.entries)
            if reply.next is None:
                return found
            request = replace(request, **{"before" if request.newest_first else "after": reply.next})


def beside(cluster, scan):
    """The median and the p99 of posts and of short searches while three scans run in a row."""
    url = f"http://{cluster.settings.facade.address}"
    requests = {
        "posts": partial(urllib3.request, "POST", f"{url}/facade", json={"msg": "beside a scan"}),
        "short searches": partial(urllib3.request, "GET", f"{url}/v1/messages?q=beside&order=desc&limit=1"),
    }
    took_ms = {name: [] for name in requests}
    with ThreadPoolExecutor(1) as thread:
        scans = thread.submit(lambda: [scan() for _ in range(3)])
        while not scans.done():
            for name, send in requests.items():
                began_s = time.perf_counter()
                assert send().status < 300
                took_ms[name].append(1_000 * (time.perf_counter() - began_s))
            time.sleep(0.02)
        scans.result()
    return "; ".join(
        f"{name} p50 {quantile(sorted(times), 0.5):.0f} ms, p99 {quantile(sorted(times), 0.99):.0f} ms"
        for name, times in took_ms.items()
    )


if __name__ == "__main__":
    main()
