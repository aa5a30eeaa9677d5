"""Tests of scripts.cluster and scripts.launcher, on embedded clusters."""

import os
import re
import socket
from functools import partial

import pytest

from common.errors import FatalError
from common.hostport import local_url, split
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.clusters import quiet, up_until_killed, wait_for_all_nodes, wait_for_states
from tests.support.commands import run, run_as_operator
from tests.support.processes import run_on_cluster
from tests.support.servers import scrape
from tests.support.stock_client import wait_for_members
from tests.support.waiting import eventually


def bound(address):
    """A socket that listens at an address, or None while the port is taken."""
    try:
        return socket.create_server(split(address))
    except OSError:
        return None


def test_the_launcher_refuses_what_is_impossible(embedded_cluster):
    """It refuses an unknown node, a running node, a dead node and a taken port, whose owner it names."""
    with pytest.raises(FatalError, match="there is no logging node 4: they are numbered 1 to 3"):
        embedded_cluster.kill([1, 4])
    with pytest.raises(FatalError, match="logging-2 is running already"):
        embedded_cluster.start([2], quiet)
    wait_for_states(embedded_cluster, ["ready"] * 6)
    embedded_cluster.kill([2])
    with pytest.raises(FatalError, match="logging-2 is not running"):
        embedded_cluster.kill([2, 3])
    wait_for_states(embedded_cluster, ["ready"] * 3 + [""] + ["ready"] * 2)
    address = embedded_cluster.settings.service_ips.logging_service[1]
    with (
        eventually(partial(bound, address)),  # the killed node may hold the port for some milliseconds
        pytest.raises(FatalError, match=rf"logging-2 cannot start: {address} is taken by \S+, process {os.getpid()}"),
    ):
        embedded_cluster.start([2], quiet)
    embedded_cluster.up(quiet)
    wait_for_states(embedded_cluster, ["ready"] * 6)


def test_a_node_that_cannot_start_is_named_with_the_reason(embedded_cluster):
    """The error has the last line of the process that ended, its exit status and its log file."""
    wait_for_all_nodes(embedded_cluster)
    embedded_cluster.kill([1])
    embedded_cluster.journal(1).write_bytes(b"no database" * 1_000)

    with pytest.raises(FatalError) as failure:
        embedded_cluster.up(quiet)
    embedded_cluster.wipe([1])

    reason = "(not a database|malformed)"  # the latter if the write-ahead log still has the file's header
    assert failure.match(rf"logging-1 ended: nodes: cannot use .*{reason}; .*repair.* \(exit status 1, see .*log\)")


def test_the_commands_report_what_they_did(embedded_cluster):
    """`status` exits with 1 while a node is down, and errors are one sentence."""
    eventually(lambda: run_as_operator(embedded_cluster, "cluster", "status").returncode == 0)
    killed = run_as_operator(embedded_cluster, "cluster", "kill", "2")
    shown = run_as_operator(embedded_cluster, "cluster", "status")
    started = run_as_operator(embedded_cluster, "cluster", "start", "2")
    refused = run_on_cluster(embedded_cluster, "scripts.cluster", "kill", "7")
    up = run_as_operator(embedded_cluster, "cluster", "up")
    down = run_on_cluster(embedded_cluster, "scripts.cluster", "down")

    assert re.match(r"killed logging node 2 \(processes \d+\)\n", killed.stdout)
    assert 1 == shown.returncode
    assert re.search(r"logging-2 .* down ", shown.stdout)
    assert 0 == started.returncode
    assert "ready" in started.stdout
    assert 1 == refused.returncode
    assert "cluster: there is no logging node 7: they are numbered 1 to 3\n" == refused.stderr
    url = local_url(embedded_cluster.settings.facade.address)
    assert 0 == up.returncode
    assert f"the cluster is up already: {url}\n" == up.stdout
    assert 0 == down.returncode
    assert "the cluster is down\n" == down.stdout
    assert [None] * 6 == [status.pid for status in embedded_cluster.status()]


@pytest.mark.needs("ipv6", "java")
def test_a_cluster_has_ipv6_addresses(tmp_path):
    """Every part, also Hazelcast members and metrics, listens at and connects to an address in brackets."""
    path = tmp_path / "config.toml"
    write_config(path, nodes=2)
    path.write_text(path.read_text().replace("127.0.0.1", "[::1]"))
    with up_until_killed(Cluster(path)) as cluster:
        assert 0 == run(cluster, "send", "six").returncode
        wait_for_members(cluster, 2)
        wait_for_all_nodes(cluster)
        cluster.kill([1])

        assert run(cluster, "read").stdout.endswith("  six\n")
        assert "threefold_node_state" in scrape(cluster.settings.metrics.logging_service[1])
