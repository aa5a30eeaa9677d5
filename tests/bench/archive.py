"""`python -m tests.bench.archive`: what questions fetch from a real S3 server, and what its outage costs."""

import json
import os
import signal
import tempfile
import time
from pathlib import Path
from types import SimpleNamespace

import click

from common.protocol.admin import Inspect, Report
from common.protocol.messages import WIRE
from common.rpc.client import ask
from nodes.storage.db.files import segments_of
from tests.bench import history
from tests.bench.load.records import NDJSON, RARE, batches, lines_of, post_all
from tests.support import seaweedfs
from tests.support.clusters import quiet, running_cluster
from tests.support.http_client import client
from tests.support.processes import run_on_cluster
from tests.support.waiting import eventually

NODES = (1, 2, 3)
URL = f"s3://{seaweedfs.BUCKET}/bench"
QUESTIONS = {
    "a rare text": ("messages", {"contains": RARE}),
    "newest errors": ("messages", {"field.level": "error", "order": "desc"}),
} | {name: question for name, question in history.QUESTIONS.items() if "one hour" not in name}


@click.command()
@click.option("--records", type=Path, help="A file of JSON lines with `log` and `time`, instead of generated ones.")
@click.option("--count", default=1_000_000, show_default=True, help="Number of records.")
@click.option("--local-mb", default=2.5, show_default=True, help="MB of segments that each node keeps.")
@click.option("--outage", default=300, show_default=True, help="Seconds for which the S3 server is paused.")
def main(records, count, local_mb, outage):
    """Print the figures of a cluster on the embedded engine. Nodes restart before each question, to empty caches."""
    trace = next(json.loads(line)["trace_id"] for line in lines_of(records, count) if b'"trace_id"' in line)
    settings = f'[archive]\nurl = "{URL}"\nlocal_gb = {local_mb / 1_000:f}\ninterval_minutes = 0.2\n'
    with (
        tempfile.TemporaryDirectory(prefix="threefold-archive-") as folder,
        seaweedfs.s3_server(Path(folder)) as server,
    ):
        os.environ.update(server.environ, AWS_ENDPOINT_URL_S3=server.environ["AWS_ENDPOINT_URL"])
        with running_cluster(Path(folder), engine="embedded", more=settings) as cluster:
            began_s = time.monotonic()
            post_all(cluster.settings.facade.address, map(b"".join, batches(lines_of(records, count))), *NDJSON)
            click.echo(f"stored after {time.monotonic() - began_s:.0f} s")
            wait_until_archived(cluster)
            click.echo(f"archived after {time.monotonic() - began_s:.0f} s: {sizes(cluster)}")
            for name, question in (QUESTIONS | {"one trace id": ("messages", {"field.trace_id": trace})}).items():
                click.echo(f"{name}: {fetched_for(cluster, *question)}")
            click.echo(f"outage: {ride_out(cluster, server, outage)}")
            click.echo(f"restore: {restore(cluster)}")


def reports(cluster):
    """The archive as each node reports it."""
    nodes = cluster.settings.service_ips.logging_service
    return [ask(cluster.transport, node, Inspect(wire=WIRE), Report, timeout_s=10).archive for node in nodes]


def wait_until_archived(cluster):
    """Wait until no node has a message outside the archive."""
    eventually(lambda: not any(one.waiting for one in reports(cluster)), timeout_s=3_600, pause=lambda: time.sleep(1))


def sizes(cluster):
    """The messages and bytes in the bucket, and the bytes of each node's segments."""
    time.sleep(5)  # until the nodes have deleted their copies
    folders = [segments_of(cluster.journal(number)) for number in NODES]
    local = [sum(file.stat().st_size for file in folder.rglob("*.parquet*")) for folder in folders]
    return {"messages": (report := reports(cluster)[0]).messages, "bucket": report.size_bytes, "nodes": local}


def fetched_for(cluster, route, query):
    """The requests and bytes of all nodes for a question; that includes two requests a node for each 3 s."""
    cluster.kill(NODES)
    cluster.start(NODES, quiet)
    time.sleep(4)
    before, began_s = reports(cluster), time.perf_counter()
    found = history.ask(route, query, SimpleNamespace(address=cluster.settings.facade.address))
    took_ms, pairs = round(1_000 * (time.perf_counter() - began_s)), list(zip(reports(cluster), before, strict=True))
    return {
        "found": found,
        "ms": took_ms,
        "requests": sum(now.requests - then.requests for now, then in pairs),
        "bytes": sum(now.received_bytes - then.received_bytes for now, then in pairs),
    }


def ride_out(cluster, server, seconds):
    """Post and read the newest message ten times a second while the server is paused."""
    posts = failed = 0
    with client(cluster.settings.facade.address) as http:
        server.process.send_signal(signal.SIGSTOP)
        ends_s = time.monotonic() + seconds
        while time.monotonic() < ends_s:
            replies = http.post(f"during the outage {posts}"), http.call("GET", "/v1/messages?order=desc&limit=1")
            posts, failed = posts + 1, failed + any(reply.status >= 300 for reply in replies)
            time.sleep(0.1)
        warnings = http.call("GET", "/v1/cluster").document["warnings"]
    server.process.send_signal(signal.SIGCONT)
    wait_until_archived(cluster)
    recovered = {"archived after s": round(time.monotonic() - ends_s)}
    return {"posts": posts, "failed": failed, "warnings": warnings} | recovered | sizes(cluster)


def restore(cluster):
    """Wipe all disks, and restore from the bucket."""
    cluster.kill(NODES)
    cluster.wipe(NODES)
    began_s = time.monotonic()
    printed = run_on_cluster(cluster, "scripts.restore", URL).stdout
    cluster.start(NODES, quiet)
    return {"serves after s": round(time.monotonic() - began_s), "printed": printed}


if __name__ == "__main__":
    main()
