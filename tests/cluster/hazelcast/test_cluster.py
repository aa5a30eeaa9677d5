"""Tests of nodes.hazelcast.map with a real Java: a map that is filled beside a node."""

import asyncio
import signal
from contextlib import asynccontextmanager

import psutil
from hazelcast.asyncio import HazelcastClient

from common import ids
from nodes.hazelcast import member
from nodes.hazelcast.client import MAP
from nodes.hazelcast.map import opened
from nodes.hazelcast.member import HazelcastCluster
from scripts.launcher.ports import free_addresses
from tests.support.nodes.entries import map_items
from tests.support.nodes.projection import new_entries
from tests.support.waiting import becomes


class RunningMap:
    """The map of one node, and the messages in the node's journal."""

    def __init__(self):
        self.projection = None
        self.entries = []

    def store(self, *texts):
        """Store messages, and send them to the map."""
        self.entries += (entries := new_entries(*texts))
        self.projection.send(entries, ids.now_ms())

    async def recent(self):
        """The newest messages first."""
        for entry in reversed(self.entries):
            yield entry

    async def is_complete(self, address):
        """Return when any client finds every message in the map by its id."""
        client = await HazelcastClient.create_and_start(cluster_name="test", cluster_members=[address])
        try:
            messages = await client.get_map(MAP)

            async def texts():
                return {entry.id: await messages.get(entry.id) for entry in self.entries}

            await becomes(map_items(self.entries), texts, timeout_s=30.0)
        finally:
            await client.shutdown()


@asynccontextmanager
async def opened_map(membership, folder):
    """The map of a node, which repairs it."""
    running = RunningMap()
    async with opened(
        membership,
        heap_mb=128,
        keep_s=3_600,
        log_path=folder / "member.log",
        observed=lambda _seconds: None,
        repairs=lambda: True,
        recent=running.recent,
        erased=set(),
    ) as running.projection:
        yield running


def test_the_map_is_filled_again_when_the_member_was_killed(runtime, tmp_path):
    """The node goes on, starts its member again, and puts the recent messages into it."""
    del runtime
    (address,) = free_addresses(1)

    async def run():
        async with opened_map(HazelcastCluster("test", (address,), address), tmp_path) as running:
            running.store("before the member has started")
            await running.is_complete(address)
            (java,) = psutil.Process().children()
            java.send_signal(signal.SIGKILL)
            running.store("without a member")
            await running.is_complete(address)

    asyncio.run(run())
    assert [] == psutil.Process().children()


def test_a_node_without_java_works_without_the_map(tmp_path, monkeypatch, logged):
    """Every attempt to start a member fails, and the reason is in the log."""
    monkeypatch.setenv("HAZELCAST_JAR", str(tmp_path / "none.jar"))
    (address,) = free_addresses(1)

    async def run():
        async with opened_map(HazelcastCluster("test", (address,), address), tmp_path) as running:
            running.store("a")

            async def reasons():
                return any("none.jar, which is not a file" in line.get("reason", "") for line in logged)

            await becomes(True, reasons)
            assert () == running.projection.members()

    asyncio.run(run())


def test_a_node_without_a_member_uses_the_existing_cluster(runtime, tmp_path):
    """With launch = false a node starts no member and connects to those that are running, or will be."""
    (address,) = free_addresses(1)

    async def run():
        async with opened_map(HazelcastCluster("test", (address,), None), tmp_path / "node") as running:
            running.store("before there is a cluster")
            async with member.running_member(
                runtime,
                address=address,
                members=[address],
                cluster_name="test",
                heap_mb=128,
                log_path=tmp_path / "member.log",
            ) as existing:
                await existing.started()
                await running.is_complete(address)

    asyncio.run(run())
    assert not (tmp_path / "node").exists()
