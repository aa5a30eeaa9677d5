"""Tests of recovery on real clusters: restarts of all nodes, lost disks, damaged journals; export and import."""

import sqlite3

import pytest

from common.errors import FatalError
from common.protocol.requests_and_replies import PAGE_MESSAGES
from nodes.storage.recovery.database_inspection import manifest_of
from tests.chaos.convergence import page_of
from tests.support.clusters import fill, quiet, running_cluster, wait_for_all_nodes
from tests.support.commands import operate, run_as_operator
from tests.support.http_client import client
from tests.support.waiting import eventually

FULL = ("prlimit", "--fsize=3000000")  # no file may be longer: the journal has no room after some 40 messages


def stored_messages(cluster, number):
    """The number of messages on the disk of a node."""
    return manifest_of(cluster.journal(number)).messages


def test_everything_is_back_after_all_nodes_died_and_a_disk_was_lost(own_cluster, transport):
    """All nodes are killed, one journal is wiped, and all are started: each of them has everything, in order."""
    with client(own_cluster.settings.facade.address) as http_client:
        assert {200} == {http_client.post(f"before {number}").status for number in range(30)}
        texts = http_client.read()
        eventually(lambda: [len(texts)] * 3 == [stored_messages(own_cluster, number) for number in (1, 2, 3)])
        own_cluster.kill([1, 2, 3])
        wiped = run_as_operator(own_cluster, "cluster", "wipe", "2", stdin="y\n")
        assert [] == list(own_cluster.folder.glob(f"{own_cluster.journal(2).name}*"))
        own_cluster.start([1, 2, 3], quiet)
        for node in own_cluster.settings.service_ips.logging_service:
            page = page_of(transport, node, "")
            assert texts[:PAGE_MESSAGES] == [entry.msg for entry in page.entries]
        wait_for_all_nodes(own_cluster)
        own_cluster.kill([1, 3])

        assert texts == http_client.read()
        assert 200 == http_client.post("more").status
    assert 0 == wiped.returncode
    assert "Remove every message of logging node 2 in " in wiped.stdout
    assert "removed" in wiped.stdout


def test_a_damaged_journal_is_refused_and_refilled_after_a_wipe(own_cluster):
    """A node whose messages are gone does not start; after a wipe its peers refill it. A running node is not wiped."""
    fill(own_cluster, [f"damage {number}" for number in range(500)])
    with client(own_cluster.settings.facade.address) as http_client:
        stored = len(http_client.read())
    eventually(lambda: [stored] * 3 == [stored_messages(own_cluster, number) for number in (1, 2, 3)])
    own_cluster.kill([3])
    connection = sqlite3.connect(own_cluster.journal(3), isolation_level=None)
    connection.execute("UPDATE hours SET messages = messages + 100")  # as if they were deleted, sealed or not
    connection.close()
    with pytest.raises(FatalError, match="messages are gone"):
        own_cluster.start([3], quiet)
    own_cluster.wipe([3])
    own_cluster.start([3], quiet)

    assert [stored] * 3 == [stored_messages(own_cluster, number) for number in (1, 2, 3)]
    wait_for_all_nodes(own_cluster)
    verified = run_as_operator(own_cluster, "cluster", "verify")
    assert 0 == verified.returncode, verified.stdout + verified.stderr
    assert 3 == verified.stdout.count("127.0.0.1:")
    wiped = run_as_operator(own_cluster, "cluster", "wipe", "-y")
    assert 1 == wiped.returncode
    assert "threefold: logging-1, logging-2, logging-3 is running: stop it first\n" == wiped.stderr


def test_an_export_restores_a_cluster_that_lost_everything(own_cluster):
    """It gets all messages under the same ids, also if they are imported twice."""
    fill(own_cluster, [f"export {number}" for number in range(1_200)])
    exported = run_as_operator(own_cluster, "export").stdout
    own_cluster.end()
    own_cluster.wipe([1, 2, 3])
    own_cluster.up(quiet)
    for _ in range(2):
        imported = run_as_operator(own_cluster, "import", stdin=exported)
        assert 0 == imported.returncode
        assert f"imported {len(exported.splitlines())} messages\n" == imported.stderr

    assert exported == operate(own_cluster, "export")
    wait_for_all_nodes(own_cluster)
    assert 1 == len({(journal.messages, journal.digest) for journal in own_cluster.verify()})


def test_a_full_disk_keeps_nobody_from_serving(tmp_path):
    """The last node has no room any more, and reads on. The one that returns takes over, also after a restart."""
    with (
        running_cluster(
            tmp_path,
            engine="embedded",
            nodes=2,
            more="[storage]\nseal = false\nassemble_s = 3\n",
            within=lambda part: FULL if part.name == "logging-1" else (),
        ) as cluster,
        client(cluster.settings.facade.address) as poster,
    ):
        wait_for_all_nodes(cluster)
        cluster.kill([2])
        eventually(lambda: poster.post("alone").status == 200)  # a node that was just fenced first waits `assemble_s`
        eventually(lambda: poster.post("x" * 60_000).status == 503, timeout_s=60.0)
        stored = poster.read()
        for text in ("it took over", "it has restarted"):
            cluster.start([2], quiet)
            eventually(lambda text=text: poster.post(text, key=text.replace(" ", "-")).status == 200)
            cluster.kill([2])
        cluster.start([2], quiet)
        texts = eventually(poster.read)

    assert len(stored) > 10
    assert [*stored, "it took over", "it has restarted"] == texts
