"""Network faults between hosts; each heals the network before it returns."""

import time

from common.errors import FatalError
from tests.chaos.convergence import LOOK_S
from tests.chaos.faults.stage import NODES, REGISTRY_HOST, node_port
from tests.support.clusters import quiet
from tests.support.http_client import client

SLOW_KBIT_PER_S = 64  # less than one node needs under load
REPORTED_S = 60.0  # timeout until /v1/cluster shows that a node is not in sync; it takes one lease on an idle machine
SPLIT_S = 8.0  # how long the network stays split: longer than all time-outs together
MERGE_S = 3.0  # within which a node rejoins after the heal; the kill happens at a random moment of it


def split(stage):
    """Split the network at random: 2:1 with the registry on either side, 1:1:1, or one direction between two nodes."""
    hosts = _hosts(stage)
    alone, *others = stage.chance.sample(NODES, 3)
    kind = stage.chance.choice(["2:1", "1:2", "1:1:1", "one-way"])
    stage.recorder.mark(f"split {kind}")
    match kind:
        case "2:1":
            stage.cut_off.append(stage.host_recorders[alone - 1])
            hosts.split([{alone}, {*others, REGISTRY_HOST}])
        case "1:2":
            stage.cut_off.extend([stage.host_recorders[alone - 1], stage.recorder])
            hosts.split([{alone, REGISTRY_HOST}, {*others}])
        case "1:1:1":
            stage.cut_off.extend([stage.host_recorders[alone - 1], stage.host_recorders[others[0] - 1]])
            hosts.split([{alone}, {others[0]}, {others[1], REGISTRY_HOST}])
        case _:
            hosts.drop(alone, others[0])
    time.sleep(SPLIT_S)
    stage.recorder.mark("heal")
    hosts.heal()


def merge_kill(stage):
    """Cut off a node and heal the network; kill it within MERGE_S, while it rejoins, and start it again."""
    hosts = _hosts(stage)
    alone = stage.chance.choice(NODES)
    stage.recorder.mark("split 2:1")
    hosts.split([{alone}, {number for number in hosts.numbers if number != alone}])
    time.sleep(SPLIT_S)
    stage.recorder.mark("heal")
    hosts.heal()
    time.sleep(stage.chance.uniform(0, MERGE_S))
    stage.recorder.mark("kill")
    stage.cluster.kill([alone])
    stage.cluster.start([alone], quiet)


def apart(stage):
    """Cut a node off from the other nodes, but not from the registry and the facades; see `_break_one`."""
    hosts = _hosts(stage)
    alone, *others = stage.chance.sample(NODES, 3)

    def break_it():
        hosts.close(alone, node_port(alone), sources=others)
        for other in others:
            hosts.close(other, node_port(other), sources=[alone])

    _break_one(stage, "apart", alone, break_it)


def closed(stage):
    """Block the port of a node, which itself still reaches all others; see `_break_one`."""
    hosts, number = _hosts(stage), stage.chance.choice(NODES)
    _break_one(stage, "close", number, lambda: hosts.close(number, node_port(number)))


def slow_link(stage):
    """Limit the sending rate of a node's host to less than the load needs; see `_break_one`."""
    hosts, number = _hosts(stage), stage.chance.choice(NODES)
    _break_one(stage, "slow", number, lambda: hosts.slow(number, SLOW_KBIT_PER_S))


def _break_one(stage, what, number, break_it):
    """Break the network of one node for SPLIT_S, then heal it; `what` names the mark.

    Raises:
        FatalError: see `_require_reported`.
    """
    stage.recorder.mark(what)
    break_it()
    _require_reported(stage, number)
    stage.recorder.mark("heal")
    _hosts(stage).heal()


def _require_reported(stage, number):
    """Wait until /v1/cluster reports the fault of a node, and at least for SPLIT_S.

    Raises:
        FatalError: all nodes stayed listed, an unlisted node gave no reason, or the cluster was still reported safe.
    """
    ends_s = time.monotonic() + SPLIT_S
    beside = stage.host_recorders[number - 1]
    stage.cut_off.append(beside)
    stage.excused.append(beside)
    with client(stage.cluster.settings.facade.address) as http_client:
        while not _reports_fault(document := http_client.call("GET", "/v1/cluster").document):
            if time.monotonic() > ends_s - SPLIT_S + REPORTED_S:
                raise FatalError(f"/v1/cluster did not report the fault within {REPORTED_S} s: {document}")
            time.sleep(LOOK_S)
    time.sleep(max(ends_s - time.monotonic(), 0.0))


def _reports_fault(document):
    """True if the cluster is not safe, a node is unlisted, and each unlisted node is down or gives a reason."""
    unlisted = [node for node in document["logging_nodes"] if not node["listed"]]
    reasons = all(node["state"] == "down" or (node["state"] != "ready" and node["reason"]) for node in unlisted)
    return bool(unlisted) and reasons and not document["safe"]


def _hosts(stage):
    if stage.hosts is None:
        raise FatalError("network faults need a cluster on hosts")
    return stage.hosts
