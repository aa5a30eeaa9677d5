"""Whole clusters of processes, and messages in them."""

import itertools
import time
from contextlib import closing, contextmanager, suppress

from common import config, ids
from common.errors import FatalError, PeerError
from common.flow_control.batches import batched
from common.hostport import split
from common.protocol.admin import Compact, Compacted
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import PAGE_MESSAGES, Append, Appended
from common.rpc.client import SingleTransport, ask
from scripts.command_line.admin import keys
from scripts.launcher.background_processes import gone
from scripts.launcher.free_ports import free_addresses, write_config
from scripts.launcher.local_cluster import Cluster
from scripts.launcher.ping import ask_facade
from tests.chaos.convergence import is_in_sync
from tests.support.forking import ForkedCluster
from tests.support.processes import started
from tests.support.waiting import eventually

REJOIN_S = 120.0  # for a node that a busy machine has fenced, perhaps several times
RETRY_S = 0.1  # between two attempts
FILL_BYTES = 524_288  # of the texts of one batch


def quiet(_line):
    """Ignore a progress line."""


@contextmanager
def running_cluster(folder, *, engine, nodes=3, keyed=False, more="", forked=True, **kwargs):
    """A whole cluster on free ports, which is killed at the end of the block.

    Args:
        folder: where its configuration and its data are.
        engine: "hazelcast" or "embedded".
        nodes: the number of logging nodes.
        keyed: True if its processes have keys.
        more: lines that are added to its configuration.
        forked: False for new interpreters. Tests of the launcher and of memory need them.
        kwargs: options of Cluster.
    """
    write_config(folder / "config.toml", nodes=nodes, more=('[security]\nkeys = "keys"\n' if keyed else "") + more)
    if keyed:
        for name in keys.all_names(config.load(folder / "config.toml")):
            keys.write_pair(folder / "keys", name)
    kind = ForkedCluster if forked else Cluster
    with up_until_killed(kind(folder / "config.toml", engine=engine, **kwargs)) as cluster:
        yield cluster


@contextmanager
def up_until_killed(cluster):
    """Start a cluster, and kill all its processes at the end of the block."""
    try:
        cluster.up(quiet)
        yield cluster
    finally:
        cluster.end()
        cluster.close()


@contextmanager
def another_facade(cluster, folder, *, host="127.0.0.1", more="", **environ):
    """The address of one more facade of a cluster, which is much cheaper than another cluster.

    Args:
        cluster: the cluster.
        folder: where its configuration is.
        host: where it listens.
        more: lines that are added to the configuration.
        environ: variables of its environment.
    """
    port = split(free_addresses(1)[0])[1]
    path = folder / "facade.toml"
    path.write_text(cluster.path.read_text().replace(cluster.settings.facade.address, f"{host}:{port}") + more)
    address = f"127.0.0.1:{port}"

    def answers():
        with suppress(FatalError):
            ask_facade(address, "/livez")
            return True

    with started("facade", "--config", str(path), **environ):
        eventually(answers)
        yield address


def restore(cluster):
    """Start the parts of a cluster that do not run, and wait until all parts are ready."""
    cluster.up(quiet)
    wait_for_states(cluster, ["ready"] * len(cluster.specs))


def wait_for_states(cluster, states):
    """Wait until the parts are in these states; on a busy machine one may miss a ping, or be joining.

    The error names each part in another state, with the last line of its log and its exit status.
    """
    statuses = []

    def probe():
        statuses[:] = cluster.status()
        return states == [status.state for status in statuses]

    def explain():
        unexpected = [status for status, state in zip(statuses, states, strict=True) if status.state != state]
        return "; ".join(_described(cluster, status) for status in unexpected)

    eventually(probe, explain=explain)


def _described(cluster, status):
    state = "down" if status.pid is None else status.state or "running, but not ready or not answering"
    return f"{status.spec.name} is {state}: {cluster.last_line(status.spec.name)}"


def wait_for_all_nodes(cluster):
    """Wait until all logging nodes are in sync. Each then has every message, so any two may die."""
    eventually(lambda: is_in_sync(cluster), timeout_s=REJOIN_S)


def compact_all(cluster):
    """Seal, merge and upload everything, and return the result of each node. A fenced node refuses, so this retries."""

    def attempt():
        wait_for_all_nodes(cluster)
        return [
            ask(cluster.transport, node, Compact(), Compacted, timeout_s=REJOIN_S) for node in cluster.logging_nodes()
        ]

    return _retried(attempt)


def fill(cluster, texts):
    """Store texts in their order, in batches, directly at the logging nodes in turn."""
    nodes = cluster.settings.service_ips.logging_service
    with closing(SingleTransport()) as transport:
        for number, batch in enumerate(batched(texts, len, max_bytes=FILL_BYTES, max_items=PAGE_MESSAGES)):
            first = number % len(nodes)
            append(transport, [*nodes[first:], *nodes[:first]], [Message(ids.new_id(), text) for text in batch])


def append(transport, nodes, messages):
    """Store messages at the first of the nodes that takes them. Any may be fenced, and repeated ids are harmless."""
    request, turns = Append(entries=tuple(messages)), itertools.cycle(nodes)
    _retried(lambda: ask(transport, next(turns), request, Appended, timeout_s=10.0))


def _retried(attempt):
    """The result of the first attempt without a PeerError; after REJOIN_S the error is raised."""
    ends_s = time.monotonic() + REJOIN_S
    while time.monotonic() < ends_s:
        with suppress(PeerError):
            return attempt()
        time.sleep(RETRY_S)
    return attempt()


def alive(process):
    """True if the process runs; a zombie does not."""
    return not gone(process)
