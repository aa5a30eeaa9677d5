"""`python -m tests.bench.idle`: what a cluster or a single host costs while nobody uses it."""

import json
import subprocess
import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import click
import psutil

from common import hostport
from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import free_addresses
from scripts.launcher.processes import ROOT
from tests.bench.compare import Side, running
from tests.bench.load.wrk import cpu_s
from tests.support.http_client import client
from tests.support.served import Foreground
from tests.support.versions import checkout_of

WAIT_S = 30.0  # from the start of a cluster to the measurement
RECORDS = 2_000  # that a single host stores
POLLS, POLL_S = 300, 0.1
STABLE_S = 15.0  # a map whose size has not changed for this time counts as complete


@click.group()
def main():
    """Measure a cluster of three nodes with Hazelcast, or one host."""


@main.command()
@click.argument("commit")
@click.option("--seconds", default=30, show_default=True, help="Length of the measurement.")
def cpu(commit, seconds):
    """Print the CPU time of new, idle clusters in ms a second, as `this checkout / baseline = ratio`."""
    used = []
    with tempfile.TemporaryDirectory(prefix="threefold-idle-") as folder:
        for name, checkout in (("ours", ROOT), ("baseline", checkout_of(commit, Path(folder)))):
            with running(checkout, Path(folder, name), "hazelcast") as side:
                time.sleep(WAIT_S)
                before = _used_s(side)
                time.sleep(seconds)
                used.append({part: 1_000 * (now_s - before[part]) / seconds for part, now_s in _used_s(side).items()})
    ours, baseline = used
    for part, used_ms in ours.items():
        click.echo(f"{part}: {used_ms:.1f} / {baseline[part]:.1f} = {used_ms / baseline[part]:.2f}")


@main.command()
@click.argument("config", type=click.Path(exists=True, path_type=Path))
@click.option("--checkout", type=Path, default=ROOT, help="The folder of another version.")
def restart(config, checkout):
    """Start the stopped cluster of CONFIG, poll its status until the map is complete, and stop it."""
    with closing(Cluster(config, engine="hazelcast")) as cluster:
        try:
            side, began_s = Side(checkout, cluster), time.monotonic()
            side.up()
            click.echo(f"ready after {time.monotonic() - began_s:.1f} s")
            _poll(side, began_s)
        finally:
            cluster.down()


@main.command()
@click.argument("program", type=click.Path(exists=True, resolve_path=True))
@click.option("--seconds", default=30, show_default=True, help="Length of each measurement.")
def host(program, seconds):
    """Measure `threefold serve` of an installation: new, and after it has stored and searched some records.

    PSS divides a page among all processes that map it, so install PROGRAM with a copy of Python that nothing else runs.
    """
    port = hostport.split(free_addresses(1)[0])[1]
    with tempfile.TemporaryDirectory(prefix="threefold-idle-") as folder:
        options = {"cwd": folder, "env": {"HOME": folder}}
        served = Foreground([program, "serve", "--port", str(port)], Path(folder, "log"), **options)
        try:
            served.wait_for("ready")
            _measure_host("new", served, seconds)
            records = ({"msg": f"order {number} paid", "took": number % 500} for number in range(RECORDS))
            lines = "\n".join(map(json.dumps, records)).encode()
            subprocess.run([program, "send", "--parse"], input=lines, check=True, capture_output=True, **options)
            for arguments in (["read", "paid took=7"], ["query", "| stats p99(took)"]):
                subprocess.run([program, *arguments], check=True, capture_output=True, **options)
            _measure_host("used", served, seconds)
        finally:
            served.stop()


def _measure_host(name, served, seconds):
    time.sleep(WAIT_S)
    processes = [psutil.Process(served.process.pid), *served.descendants()]
    before_s = cpu_s(processes)
    time.sleep(seconds)
    cores = (cpu_s(processes) - before_s) / seconds
    mappings = [mapping for process in processes for mapping in process.memory_maps(grouped=False)]
    pss_mb = sum(mapping.pss for mapping in mappings) / 1e6
    files_mb = sum(mapping.pss for mapping in mappings if not mapping.anonymous) / 1e6
    click.echo(f"{name}: {pss_mb:.0f} MB PSS, of which {files_mb:.0f} MB are unchanged files; {cores:.3f} cores")


def _poll(side, began_s):
    reasons, entries, changed_s, used_s = Counter(), None, time.monotonic(), {}
    with client(side.address) as http:
        while reasons.total() < POLLS or time.monotonic() - changed_s < STABLE_S or not entries:
            status = http.call("GET", "/v1/cluster").document
            reasons[status["reason"]] += 1
            if status["hazelcast"]["entries"] not in (entries, None):
                entries, changed_s, used_s = status["hazelcast"]["entries"], time.monotonic(), _used_s(side)
            time.sleep(POLL_S)
    click.echo(f"{status['hazelcast']['summary']}, {changed_s - began_s:.1f} s after the start")
    click.echo("CPU seconds until then: " + ", ".join(f"{part} {seconds:.1f}" for part, seconds in used_s.items()))
    for reason, count in reasons.most_common():
        click.echo(f"{count} of {reasons.total()} polls: {reason}")


def _used_s(side):
    used_s = {part: cpu_s(processes) for part, processes in side.parts.items()}
    return {"all": sum(used_s.values()), **used_s}


if __name__ == "__main__":
    main()
