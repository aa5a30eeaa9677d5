"""`python -m tests.bench.chart`: the chart's host and collector work off a full node, each within its memory limit.

It needs root, `.ci/kubernetes`, and for the real image BUILT_IMAGE=build/image after `make image`.
"""

import json
import random
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import click

from scripts.client import Client
from tests.chaos.faults.hosts import Hosts
from tests.support.cgroups import ROOT as CGROUPS
from tests.support.cgroups import ControlGroup
from tests.support.containers import Mount, image_in
from tests.support.kubernetes import Node, PodLog, rendered, secret_in

PODS = {"StatefulSet": "threefold-0", "DaemonSet": "threefold-collector-x2kqp"}
TABLES = ("| stats count(), p99(took) by @service", "| stats count() as n by url | sort n desc | limit 10")
LONGEST_S = 1_800


def write_logs(root, pods, lines):
    """Each container has a compressed, a rotated and a current file."""
    for number in range(pods):
        log = PodLog(root, "prod", f"shop-{number}", "app")
        for is_rotated in (True, True, False):
            records = (
                {"msg": "served", "level": "info", "url": f"/orders/{random.getrandbits(64)}", "took": line % 997}
                for line in range(lines // 3)
            )
            log.write(*map(json.dumps, records))
            if is_rotated:
                log.rotate()
    return lines // 3 * 3 * pods


def limit_mb(workload):
    limit = workload["spec"]["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"]
    return int(limit[:-2]) * {"Mi": 1, "Gi": 1_024}[limit[-2:]]


def read_until_stored(client, total, outcome):
    while outcome["stored"] < total:
        for query in TABLES:
            client.table(query)
        outcome["stored"] = sum(row["n"] for row in client.table("k8s.pod.name=* | stats count() as n"))
        time.sleep(2)


@click.command()
@click.option("--pods", default=110, show_default=True)
@click.option("--lines", default=9_000, show_default=True, help="Of each pod.")
@click.option("--memory", default="", help="Another limit for the host, such as 512Mi.")
def main(pods, lines, memory):
    """Print the time, and the peak memory of both containers."""
    objects = rendered({"resources": {"limits": {"memory": memory}}} if memory else {})
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        hosts = stack.enter_context(Hosts(1))
        address = hosts.address(1)
        within = ("nsenter", f"--net=/run/netns/{hosts.within(address)[-1]}")  # `ip netns exec` would hide the cgroups
        node = Node("node-0", folder / "node", image_in(folder / "image"), within)
        names = "threefold-0.threefold-hosts.logs.svc.cluster.local threefold.logs.svc.cluster.local"
        (node.root / "etc/hosts").write_text(f"{address} {names}\n")
        total, groups, started_s = write_logs(node.root, pods, lines), {}, time.monotonic()
        for kind, pod in PODS.items():
            group = groups[pod] = stack.enter_context(ControlGroup(cores=1, memory_mb=limit_mb(objects[kind])))
            group.limit_cores()
            mounts = [Mount(CGROUPS, str(CGROUPS), is_read_only=True)]
            stack.callback(node.start(objects, kind, pod, mounts=mounts, preexec_fn=group.enter).kill)
        budget_mb = node.containers[0].wait_for("starting")["budget_mb"]
        node.containers[0].wait_for("ready")

        client = stack.enter_context(Client(f"http://{address}:5000", secret_in(objects["Secret"], "admin.token")))
        outcome, peaks = {"stored": 0}, dict.fromkeys(groups, 0)
        (reader := threading.Thread(target=read_until_stored, args=[client, total, outcome], daemon=True)).start()
        while reader.is_alive() and time.monotonic() - started_s < LONGEST_S:
            peaks = {pod: max(peaks[pod], group.anonymous_bytes) for pod, group in groups.items()}
            reader.join(0.1)
        click.echo(f"{outcome['stored']} of {total} in {time.monotonic() - started_s:.0f} s; budget: {budget_mb} MiB")
        for pod, group in groups.items():
            click.echo(f"{pod}: peak {peaks[pod] >> 20} MiB, {group.kills} kills")


if __name__ == "__main__":
    main()
