"""`python -m scripts.demo`: starts a cluster, posts messages, kills two nodes under load, and checks that none is lost.

It ends with an alert, which it receives itself. It cannot touch a configured cluster, because it uses free ports and a
temporary folder, and ignores the settings in the environment.
"""

import json
import os
import shutil
import sys
import tempfile
import time
from contextlib import ExitStack
from functools import partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.table import Table

from common import config, hostport
from common.errors import FatalError
from common.runtime import process_setup
from scripts.client import Client, Error
from scripts.client.client import connection_of
from scripts.command_line.admin.cluster import DEMO
from scripts.launcher.background_processes import ROOT, wait_until
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from scripts.launcher.prepare_java import prepare
from scripts.shared.load_generator import Writers
from scripts.shared.output import map_summary

MESSAGES = 10
WRITERS = 2  # clients that post while a node is killed
BEFORE_KILL, AFTER_KILL = 200, 400  # messages that the clients post before and after a kill
TRAFFIC_S = 10.0  # longest wait for these messages
MAP_S = 30.0  # longest wait for the map to have all messages; the last member needs some seconds after a kill
ALERT_S = 30.0  # longest wait for the notification
RULE, QUERY, ERROR = "payments", "@service=billing level>=error", "payment 4711 failed: card declined"


class Receiver(HTTPServer):
    """A webhook on a free loopback port. Each call of `handle_request` waits up to a second for one notification."""

    timeout = 1.0

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Hook)
        self.url = f"http://127.0.0.1:{self.server_port}/hook"
        self.notifications: list[dict[str, Any]] = []


class _Hook(BaseHTTPRequestHandler):
    server: Receiver
    timeout = 5.0

    def do_POST(self) -> None:
        self.server.notifications.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.send_response(HTTPStatus.NO_CONTENT)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Print no access log."""


@click.command()
@click.option("--keep", is_flag=True, help="Leave the cluster running, and print commands to try.")
@click.option(
    "--engine",
    type=click.Choice(["hazelcast", "embedded"]),
    help="Storage engine; default: hazelcast if it can run on this machine.",
)
@config.server_option(default="waitress", help="HTTP server; default: waitress.")
def main(keep: bool, engine: str | None, server: str = "waitress") -> None:
    """Start a temporary cluster, kill two of its nodes under load, and exit with 1 if a message or an alert is lost."""
    console = Console()
    process_setup.exit_on_signal("demo")

    # On exit, the stack stops the cluster and the alert's receiver, and deletes the folder.
    with ExitStack() as stack:
        folder = Path(tempfile.mkdtemp(prefix="threefold-demo-"))
        stack.callback(shutil.rmtree, folder)
        receiver = stack.enter_context(Receiver())
        write_config(folder / "config.toml", more=f'[notify.demo]\nkind = "webhook"\nurl = "{receiver.url}"\n')
        environ = config.without_overrides(os.environ)  # they are those of another cluster
        cluster = Cluster(folder / "config.toml", environ=environ, engine=engine or _engine(console), server=server)
        stack.callback(cluster.close)
        stack.callback(cluster.down)
        try:
            # Each check returns a sentence about what was lost, or "".
            lost = run_demo(cluster, console) or _alert(cluster, receiver, console)
        except Error as error:
            raise FatalError(f"a request to the demo cluster failed: {error}") from error

        # To keep the cluster running, cancel the cleanup, and close only the receiver.
        if keep and not lost:
            stack.pop_all()
            receiver.server_close()
            _print_next_steps(cluster, folder, console)
    sys.exit(f"demo: {lost}" if lost else 0)


def run_demo(cluster: Cluster, console: Console) -> str:
    """Start a cluster, post messages, kill two of its three logging nodes under load, and read everything back.

    Returns a sentence about lost or duplicated messages, or "" if there are none.
    """
    console.rule("1. start a registry, a messages node, three logging nodes with their members, and a server")
    began_s = time.monotonic()
    cluster.up(console.print)
    cluster.wait_for_members(console.print)
    console.print(f"ready in {time.monotonic() - began_s:.1f} s, on the {cluster.settings.facade.server} server")
    with Client(cluster.settings.facade.address, proxy_loopback=False) as client:
        console.rule(f"2. post {MESSAGES} messages: which node received which?")
        sent = _post(client, cluster, console, range(1, MESSAGES + 1))
        console.print(f"read back: {[message.text for message in client.read()]}")
        _show_map(client, len(sent), console)

        # Steps 3 and 4 each kill one node.
        for step, (number, which) in enumerate([(1, "the first one started"), (3, "a second one")], 3):
            console.rule(f"{step}. {WRITERS} clients post continuously: kill logging node {number}, {which}")
            sent += _kill(cluster, number, console)
        console.rule(f"5. one node is left: post {MESSAGES} more, and read everything")
        sent += _post(client, cluster, console, range(MESSAGES + 1, 2 * MESSAGES + 1))
        _show_map(client, len(sent), console)
        return _verdict(sent, [message.text for message in client.read()], console)


def _alert(cluster: Cluster, receiver: Receiver, console: Console) -> str:
    """Add an alert rule, post a message that matches it, and print the notification. Return an error text, or ""."""
    console.rule("6. two nodes are still dead: add an alert rule, and post an error")
    with Client(cluster.settings.facade.address, proxy_loopback=False) as client:
        client.put_alert(RULE, QUERY, notify=["demo"])
        console.print(f"threefold alerts add {RULE} '{QUERY}' --notify demo", highlight=False)
        posted_s = time.monotonic()
        client.send(ERROR, service="billing", level="error")
        while not receiver.notifications and time.monotonic() - posted_s < ALERT_S:
            receiver.handle_request()
        took_s = time.monotonic() - posted_s
        client.remove_alert(RULE)  # a cluster that is kept has no receiver
    if not receiver.notifications:
        return f"the notification did not arrive within {ALERT_S:.0f} s"
    console.print_json(data=receiver.notifications[0])
    console.print(f"[green]the alert arrived after {took_s:.1f} s, with two of three nodes dead[/green]")
    return ""


def _post(client: Client, cluster: Cluster, console: Console, numbers: range) -> list[str]:
    """Post the messages msg1, msg2, ... for these numbers, print which logging node has each, and return the texts."""
    table = Table("message", "logging node", "status")
    nodes = cluster.settings.service_ips.logging_service
    for number in numbers:
        # `client.send` would add an idempotency key. The node that owns the key would then store the message, which
        # hides the server's random choice of a node.
        body = json.dumps({"msg": f"msg{number}"}).encode()
        reply, _ = connection_of(client).answer(
            "POST", "/facade", body, {"Content-Type": "application/json"}, may_repeat=False
        )
        message = client.get(reply["uuid"])
        table.add_row(message.text, f"{nodes.index(message.node) + 1} ({message.node})", "success")
    console.print(table)
    return [f"msg{number}" for number in numbers]


def _show_map(client: Client, messages: int, console: Console) -> None:
    """Print how many messages the map has, once it has all of them or after MAP_S."""
    if client.cluster()["engine"] == "hazelcast":
        wait_until(lambda: client.cluster()["hazelcast"]["entries"] == messages, MAP_S)
        console.print(map_summary(client.cluster()) or "the map does not respond", soft_wrap=True)


def _kill(cluster: Cluster, number: int, console: Console) -> list[str]:
    """Kill a logging node while clients post continuously, and return the texts that were acknowledged.

    Raises:
        FatalError: a client got an error.
    """
    with Writers(
        partial(Client, cluster.settings.facade.address, retry_s=0.0, proxy_loopback=False), WRITERS, f"kill{number}"
    ) as writers:
        writers.wait_for(BEFORE_KILL, timeout_s=TRAFFIC_S)
        killed_s = time.monotonic()
        cluster.kill([number])
        writers.wait_for(AFTER_KILL, timeout_s=TRAFFIC_S)
    if writers.failures:
        raise FatalError(f"{len(writers.failures)} posts failed; first error: {writers.failures[0]}")
    console.print(
        f"{len(writers.acknowledged)} acknowledged, 0 errors, "
        f"longest gap that a client saw at the kill: [bold]{writers.longest_gap_ms(killed_s):.0f} ms[/bold]"
    )
    return [text for _, text in writers.acknowledged]


def _verdict(sent: list[str], read: list[str], console: Console) -> str:
    """Compare the acknowledged texts with those read back. Return an error text, or print the success and return ""."""
    lost, doubled = set(sent) - set(read), len(read) - len(set(read))
    if lost or doubled:
        return f"{len(lost)} of {len(sent)} acknowledged messages were lost, and {doubled} were duplicated"
    console.print(
        f"[green]{len(sent)} acknowledged, {len(read)} read, 0 lost, 0 doubled, with two of three nodes dead[/green]"
    )
    return ""


def _engine(console: Console) -> str:
    """Return "hazelcast" if Java can be prepared. Otherwise print the reason, and return "embedded"."""
    try:
        prepare(console.print)
    except FatalError as error:
        reason = f"cannot run Hazelcast, using the embedded engine instead: {error}"
        console.print(reason, style="yellow", markup=False)
        return "embedded"
    return "hazelcast"


def _print_next_steps(cluster: Cluster, folder: Path, console: Console) -> None:
    """Print commands to try on the cluster that `--keep` leaves running, and flag its folder as a demo's."""
    (folder / DEMO).touch()
    url, file = hostport.local_url(cluster.settings.facade.address), folder / "config.toml"
    program = "threefold" if shutil.which("threefold") else str(ROOT / "scripts" / "threefold")
    console.rule("the cluster keeps running: things to try")
    for line in (
        f"the page: {url}",
        f"curl {url}facade",
        f"""curl -X POST {url}facade -H 'Content-Type: application/json' -d '{{"msg":"hi"}}'""",
        f"{program} --config {file} status",
        f"{program} --config {file} alerts list  # none; the receiver of the destination demo has ended",
        f"{program} --config {file} cluster down  # also removes {folder}",
    ):
        console.print(line, soft_wrap=True, highlight=False, markup=False)


if __name__ == "__main__":
    process_setup.entry("demo", main)(**process_setup.HELP)
