"""`python -m tests.bench.compare COMMIT`: compares this checkout with a commit, in alternating runs. Needs wrk."""

import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

import click

from scripts.client import Client
from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import write_config
from scripts.launcher.processes import ROOT
from scripts.shared.load import Writers
from tests.bench.load.wrk import cpu_s, medians, processes_of, with_cpu, wrk
from tests.support.servers import facade_on
from tests.support.versions import checkout_of

CONNECTIONS = (1, 8, 32)
SETTLED_CORES = 0.3  # a cluster that uses more is still catching up, which would slow the other one down
SETTLE_S = 30.0
FAULT_S = 1.5  # of load after a fault


class Side:
    """One side of a comparison: a cluster that runs the code of a checkout."""

    def __init__(self, checkout, cluster):
        self.checkout = checkout
        self.cluster = cluster
        self.address = cluster.settings.facade.address
        self.parts = {}

    def run(self, *arguments):
        """Run a command of the checkout's launcher."""
        options = ["--config", str(self.cluster.path), "--engine", self.cluster.engine]
        command = [sys.executable, "-m", "scripts.cluster", *options, *arguments]
        subprocess.run(command, cwd=self.checkout, stdout=subprocess.DEVNULL, check=True)

    def up(self):
        """Start what does not run."""
        self.run("up")
        self.parts = processes_of(self.cluster)


@click.command()
@click.argument("commit", required=False)
@click.option("--waitress", is_flag=True, help="Instead of a commit: compare waitress with the built-in server.")
@click.option("--engine", type=click.Choice(["hazelcast", "embedded"]), default="hazelcast", show_default=True)
@click.option("--connections", "counts", multiple=True, default=CONNECTIONS, show_default=True, help="Repeatable.")
@click.option("--rounds", default=5, show_default=True, help="Runs of each side for each number of connections.")
@click.option("--seconds", default=3, show_default=True, help="Length of a run.")
@click.option("--warm", default=10, show_default=True, help="Seconds of load on each side before the first run.")
@click.option("--idle", default=20, show_default=True, help="Seconds over which idle CPU is measured; 0: not at all.")
@click.option("--faults", default=0, show_default=True, help="Runs of each fault: two nodes killed, one node paused.")
def main(*, commit, waitress, engine, counts, rounds, seconds, warm, idle, faults):
    """Print medians as `this checkout / baseline = ratio`: posts, idle CPU and failover."""
    if bool(commit) == waitress:
        raise click.UsageError("give either a commit, such as HEAD~1, or --waitress")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="threefold-compare-")))
        ours = stack.enter_context(running(ROOT, folder / "ours", engine))
        if waitress:
            hosted = Side(ROOT, ours.cluster)
            hosted.address, process = stack.enter_context(facade_on("waitress", ours.cluster.path))
            hosted.parts = ours.parts | {"facade": [process]}
            sides = [hosted, ours]
        else:
            checkout = checkout_of(commit, folder)
            sides = [ours, stack.enter_context(running(checkout, folder / "baseline", engine))]
        for side in sides:
            _posts(side, 8, warm)
        for connections in counts:
            run = partial(_posts, connections=connections, seconds=seconds)
            alternate(f"POST, {connections} connections", sides, rounds, run)
        if idle:
            time.sleep(idle / 4)
            _report(f"idle for {idle} s, % of a core", *_cpu_percent(sides, idle))
        alternate("two nodes killed", sides, faults, partial(_failover, fault=_two_killed))
        alternate("one node paused", sides, faults, partial(_failover, fault=_one_paused))


@contextmanager
def running(checkout, folder, engine):
    """A side with a new cluster, which is killed at the end of the block."""
    folder.mkdir()
    write_config(folder / "config.toml")
    with closing(Cluster(folder / "config.toml", engine=engine)) as cluster:
        try:
            side = Side(checkout, cluster)
            side.up()
            yield side
        finally:
            cluster.end()


def alternate(name, sides, rounds, run):
    """Run both sides in the order AB BA AB …, so that a drift of the machine affects both alike."""
    runs = {side: [] for side in sides}
    for number in range(rounds):
        for side in reversed(sides) if number % 2 else sides:
            runs[side].append(run(side))
    if rounds:
        totals = (medians(taken) | {"errors": sum(row.get("errors", 0) for row in taken)} for taken in runs.values())
        _report(f"{name}, N={rounds}", *totals)


def settle(side):
    """Wait until a cluster has finished its background work."""
    ends_s = time.monotonic() + SETTLE_S
    while _cpu_percent([side], 0.2)[0]["all"] > 100 * SETTLED_CORES and time.monotonic() < ends_s:
        pass


def _report(name, ours, baseline):
    click.echo(name)
    for figure, value in ours.items():
        ratio = f" = {value / baseline[figure]:.3f}" if baseline[figure] else ""
        click.echo(f"  {figure}: {value:.5g} / {baseline[figure]:.5g}{ratio}")


def _posts(side, connections, seconds):
    result, used = with_cpu(side.parts, partial(wrk, side.address, connections, seconds))
    settle(side)
    return {
        "posts a second": result["rate"],
        "p99 ms": result["p99"],
        "CPU ms a post": sum(used.values()),
        "errors": result["errors"],
    }


def _cpu_percent(sides, seconds):
    """For each side, the share of a core that its parts use during the same seconds."""
    before = [{name: cpu_s(processes) for name, processes in side.parts.items()} for side in sides]
    time.sleep(seconds)
    shares = [
        {name: 100 * (cpu_s(side.parts[name]) - used_s) / seconds for name, used_s in earlier.items()}
        for side, earlier in zip(sides, before, strict=True)
    ]
    return [{"all": sum(share.values()), **share} for share in shares]


def _failover(side, fault):
    with Writers(partial(Client, side.address, retry_s=0.0), 4, "w", pause_s=0.005) as writers:
        writers.wait_for(100, timeout_s=SETTLE_S)
        with fault(side):
            time.sleep(FAULT_S)
            writers.stop()
    side.up()
    return {"slowest post ms": 1_000 * max(writers.took_s), "errors": len(writers.failures)}


@contextmanager
def _two_killed(side):
    side.cluster.kill([1, 2])
    yield


@contextmanager
def _one_paused(side):
    node = side.parts["logging"][0]
    node.suspend()
    try:
        yield
    finally:
        node.resume()


if __name__ == "__main__":
    main()
