"""The collector's rate, its memory, also in an outage, its CPU time while 100 files are idle, and its writes to disk.

python -m tests.bench.collect [NODES]
"""

import re
import socket
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import click
import psutil

from common.hostport import split
from scripts.launcher.ports import free_addresses
from tests.support import commands
from tests.support.clusters import running_cluster
from tests.support.collecting import FULL, LIGHT, collecting

LINES, IDLE_S, SLOW_LINES = 200_000, 20, 180
FORMATS = {
    "access": '10.0.0.7 - - [%d/%b/%Y:%H:%M:%S +0000] "GET /orders/# HTTP/1.1" 200 512 "-" "curl/8.5.0"\n',
    "text": "%Y-%m-%dT%H:%M:%SZ INFO order # was shipped to the warehouse\n",
    "json": '{"time":"%Y-%m-%dT%H:%M:%SZ","level":"info","msg":"order shipped","order":#}\n',
}


def write_logs(folder, form, files, lines):
    folder.mkdir()
    line = time.strftime(FORMATS[form], time.gmtime())
    for file in range(files):
        (folder / f"app{file}.log").write_text("".join(line.replace("#", str(n)) for n in range(file, lines, files)))
    return f"{folder}/*.log"


def cpu_s(*pids):
    return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)


def peak_mb(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) * 1_024 / 1e6


def rate(cluster, folder, form):
    pattern, servers = write_logs(folder, form, 20, LINES), [status.pid for status in cluster.status()]
    with collecting(folder, "--url", commands.url(cluster), "--once", pattern, program=FULL) as collector:
        began_s, before_s, pid = time.monotonic(), cpu_s(*servers), collector.process.pid
        while collector.process.poll() is None:
            with suppress(TypeError):  # it has just ended
                own_s, memory = cpu_s(pid), peak_mb(pid)
            time.sleep(0.05)
        assert f"{LINES} records stored" in collector.log.read_text()
    return (
        f"{LINES / (time.monotonic() - began_s):,.0f} lines/s, {memory:.0f} MB, "
        f"CPU: collector {own_s:.1f} s, cluster {cpu_s(*servers) - before_s:.1f} s"
    )


def idle(cluster, folder, program):
    pattern = write_logs(folder, "text", 100, 1_000)
    with collecting(folder, "--url", commands.url(cluster), pattern, program=program) as collector:
        time.sleep(5)
        before_s = cpu_s(pid := collector.process.pid)
        time.sleep(IDLE_S)
        return f"{(cpu_s(pid) - before_s) / IDLE_S:.4f} cores, {peak_mb(pid):.0f} MB"


def slow_log(cluster, folder, program):
    """One line a second. The kernel counts each page that the collector makes dirty."""
    pattern = write_logs(folder, "text", 1, 100)
    with collecting(folder, "--url", commands.url(cluster), pattern, program=program) as collector:
        time.sleep(5)
        process = psutil.Process(collector.process.pid)
        before = process.io_counters().write_bytes
        for number in range(SLOW_LINES):
            with (folder / "app0.log").open("a") as file:
                file.write(time.strftime(FORMATS["text"], time.gmtime()).replace("#", str(number)))
            time.sleep(1)
        return f"{(process.io_counters().write_bytes - before) / SLOW_LINES * 86_400 / 1e6:.0f} MB a day"


def outage(_cluster, folder, program):
    """Files have a backlog, and syslog is sent until the collector blocks it."""
    (absent, address), pattern = free_addresses(2), write_logs(folder, "text", 20, LINES)
    with collecting(folder, "--url", absent, "--syslog", address, pattern, program=program) as collector:
        with suppress(TimeoutError), socket.create_connection(split(address), timeout=10) as sender:
            while True:
                sender.sendall(b"<14>shop: an order was shipped to the warehouse\n" * 1_000)
        return f"{peak_mb(collector.process.pid):.0f} MB"


if __name__ == "__main__":
    nodes = int(sys.argv[1]) if sys.argv[1:] else 3
    with (
        tempfile.TemporaryDirectory() as scratch,
        running_cluster(Path(scratch), engine="embedded", nodes=nodes) as running,
    ):
        for measure, variant in (*((rate, form) for form in FORMATS), (idle, LIGHT), (slow_log, LIGHT), (outage, FULL)):
            name = f"{measure.__name__} {variant}"
            click.echo(f"{name}: {measure(running, Path(scratch, name), variant)}")
