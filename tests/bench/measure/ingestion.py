"""The highest rates of one host: small pushes, single posts, and the collector on a user's file."""

import glob
import re
import time
from statistics import median

import msgspec
import psutil

from scripts.installer.host import setup_command
from tests.bench.measure import plain_posts
from tests.bench.measure.host import (
    COMMAND_S,
    POST,
    PUSH,
    MeasuredHost,
    WrongResultError,
    check,
    processes_of,
    wait_until_sealed,
)
from tests.bench.measure.logs import MixedLogs
from tests.bench.measure.usage import Meter, cpu_s, memory_mb


def measure(run):
    """The workloads share a host. Memory stays in use for a while, so those that need least come first."""
    logs = MixedLogs()
    with MeasuredHost(run) as host:
        host.start()
        return {
            "single posts": send(run, [host], logs, requests=500, size=1),
            "plain posts to one host": plain_posts.measure(run, host),
            "pushes of 10": send(run, [host], logs, requests=400, size=10),
            "pushes of 100": send(run, [host], logs, requests=80, size=100),
        }


def measure_file(run, path):
    """Collect a user's file into a new host."""
    with MeasuredHost(run) as host:
        host.start(setup_command.config_text(days=0, gigabytes=0))
        figures = _collect(run, host, glob.escape(str(path)))
        host.compact()
        lines = figures["lines"]
        return {"file": figures | {"sent_bytes": path.stat().st_size / lines, "disk_bytes": host.disk_bytes() / lines}}


def send(run, hosts, logs, *, requests, size):
    """Send rounds of requests with `size` lines each to the first host, and measure all hosts."""

    def new_body():
        lines = logs.lines(size)
        if size == 1:
            return msgspec.json.encode({"msg": lines[0].text, "fields": {"app": lines[0].service}})
        return logs.push_of(lines)

    host, path = hosts[0], POST if size == 1 else PUSH
    rounds = [[new_body() for _ in range(run.scaled(requests))] for _ in range(run.rounds)]
    lines = size * sum(map(len, rounds))
    host.request("POST", path, body=new_body())  # The first request loads code.
    before = host.stored()
    with Meter(processes_of(hosts)) as used:
        rates = [size * len(bodies) / host.post_all(path, bodies) for bodies in rounds]
        wait_until_sealed(hosts, lines)
    check("stored lines", lines, host.stored() - before)
    return figures_of(used, lines, rates)


def figures_of(used, lines, rates):
    """The figures of a workload, from its Meter and the rate of each round."""
    cpu_us = 1e6 * used.cpu_s / lines
    return {"lines": lines, "rounds": len(rates), "rate": median(rates), "cpu_us": cpu_us, "peak_mb": used.peak_mb}


def _collect(run, host, pattern):
    """The collector's start is a part of its time."""
    before = host.stored()
    options = ["--once", "--url", host.url, "--state", run.folder / "state"]
    with Meter(host.processes) as used:
        collector = run.start(run.folder / "collector.out", "collect", *options, pattern)
        try:
            seconds, own_cpu_s, own_peak_mb = _watch(psutil.Process(collector.process.pid))
        finally:
            collector.kill()
        output = collector.log.read_text()
        summary = re.search(r"\b([1-9]\d*) records? stored", output)
        if collector.process.returncode or not summary:
            raise WrongResultError(f"the collector has failed, or has stored nothing: {output[-1_000:]}")
        lines = int(summary[1])
        wait_until_sealed([host], lines)
    check("stored lines", lines, host.stored() - before)
    own = {"own_cpu_us": 1e6 * own_cpu_s / lines, "own_peak_mb": own_peak_mb}
    return figures_of(used, lines, [lines / seconds]) | own


def _watch(child):
    """Wait for the end of a child process; returns the seconds, its CPU time and its peak memory."""
    began_s, peak_mb = time.monotonic(), 0.0
    while child.status() != psutil.STATUS_ZOMBIE and time.monotonic() < began_s + COMMAND_S:
        peak_mb = max(peak_mb, memory_mb([child]))
        time.sleep(0.05)
    return time.monotonic() - began_s, cpu_s([child]), peak_mb
