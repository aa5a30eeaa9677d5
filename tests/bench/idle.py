"""`python -m tests.bench.idle`: what a cluster costs while nobody uses it, after a start and after a restart."""

import tempfile
import time
from collections import Counter
from contextlib import closing
from pathlib import Path

import click

from scripts.launcher.cluster import Cluster
from scripts.launcher.processes import ROOT
from tests.bench.compare import Side, running
from tests.bench.load.wrk import cpu_s
from tests.support.http_client import client
from tests.support.versions import checkout_of

WAIT_S = 30.0  # from the start of a cluster to the measurement
POLLS, POLL_S = 300, 0.1
STABLE_S = 15.0  # a map whose size has not changed for this time counts as complete


@click.group()
def main():
    """Measure a cluster of three nodes with Hazelcast."""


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
