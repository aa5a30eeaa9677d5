"""`python -m tests.bench.iceberg RECORDS`: the export to an Iceberg table, against the time of storing its messages."""

import itertools
import os
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

import click
import urllib3

from tests.bench.load.wrk import cpu_s, processes_of
from tests.support.clusters import compact_all, running_cluster


@click.command()
@click.argument("records", type=click.File("rb"))
def main(records):
    """Store RECORDS, which are JSON lines with `log` and `time`, on one host, and export them to a local table."""
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), engine="embedded", nodes=1) as cluster,
    ):
        few = list(itertools.islice(records, 1_000))
        _store(cluster, few)
        _export(cluster, "1,000 records to an empty table")
        with _measured(cluster, "storing all records"):
            while lines := list(itertools.islice(records, 10_000)):
                _store(cluster, lines)
        with _measured(cluster, "sealing and merging the rest"):
            compact_all(cluster)
        _export(cluster, "all records")
        _store(cluster, [line.replace(b'"time"', b'"first_time"') for line in few])
        _export(cluster, "1,000 further records")


def _store(cluster, lines):
    url = f"http://{cluster.settings.facade.address}/v1/messages?msg_field=log&time_field=time"
    headers = {"Content-Type": "application/x-ndjson"}
    response = urllib3.request("POST", url, body=b"".join(lines), headers=headers, timeout=600)
    assert 200 == response.status, response.data[:500]


def _export(cluster, what):
    folder = cluster.path.parent
    catalog = {"URI": f"sqlite:///{folder}/catalog.db", "WAREHOUSE": f"file://{folder}"}
    environ = os.environ | {f"PYICEBERG_CATALOG__BENCH__{name}": value for name, value in catalog.items()}
    options = ["--config", cluster.path, "--iceberg", "logs.bench", "--catalog", "bench"]
    # Linux shares the cores among sessions, and each process of the cluster has its own.
    with (
        _measured(cluster, f"exporting {what}"),
        subprocess.Popen(
            [sys.executable, "-m", "scripts.export", *options], env=environ, start_new_session=True
        ) as exporter,
    ):
        _, status, usage = os.wait4(exporter.pid, 0)
    assert 0 == status
    click.echo(
        f"  the exporter: {usage.ru_utime + usage.ru_stime:.2f} s of CPU, {usage.ru_maxrss * 1_024 / 1e6:.0f} MB"
    )


@contextmanager
def _measured(cluster, what):
    processes = [process for group in processes_of(cluster).values() for process in group]
    began_s, before_s = time.perf_counter(), cpu_s(processes)
    yield
    click.echo(f"{what}: {time.perf_counter() - began_s:.2f} s, {cpu_s(processes) - before_s:.2f} s of the host's CPU")


if __name__ == "__main__":
    main()
