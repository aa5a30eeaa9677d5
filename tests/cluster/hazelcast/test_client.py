"""Tests of nodes.hazelcast.client with a real Hazelcast member, and with clients that have no settings of ours."""

import asyncio
import os
import signal
from contextlib import AsyncExitStack, asynccontextmanager

import psutil
import pytest
from hazelcast.asyncio import HazelcastClient
from hazelcast.predicate import between

from common import ids
from common.errors import StoreError
from nodes.hazelcast import client as client_module
from nodes.hazelcast.background_requests import quiet_abandoned_calls
from nodes.hazelcast.client import MAP, MapClient
from nodes.hazelcast.member_process import running_member
from scripts.launcher.free_ports import free_addresses
from tests.support.nodes.entries import map_items
from tests.support.nodes.texts import LARGE_TEXT, new_entries
from tests.support.waiting import becomes

CLUSTER = "client-test"


class LoneMember:
    """A member that forms a cluster of its own, and the event loop in which it was started."""

    def __init__(self, runner, address):
        self.runner = runner
        self.address = address

    def on(self, steps):
        """Run the steps with our client, and with the map as any other client has it."""

        async def run():
            async with self.client() as ours, self.other() as other:
                await steps(ours, await other.get_map(MAP))

        self.runner.run(run())

    @asynccontextmanager
    async def client(self, *others):
        """Our client, connected; it also knows the addresses of other members."""
        ours = MapClient(CLUSTER, [self.address, *others])
        task = asyncio.create_task(ours.run())
        try:
            await becomes_connected(ours)
            yield ours
        finally:
            task.cancel()
            await asyncio.wait([task])

    @asynccontextmanager
    async def other(self):
        """A plain Hazelcast client without any settings of this project."""
        made = await HazelcastClient.create_and_start(cluster_name=CLUSTER, cluster_members=[self.address])
        try:
            yield made
        finally:
            await made.shutdown()

    def process(self):
        """The Java process of the member."""
        option = f"-Dthreefold.port={self.address.rpartition(':')[2]}"
        (found,) = [child for child in psutil.Process().children() if option in child.cmdline()]
        return found


async def becomes_connected(ours, *, timeout_s=20.0):
    """Return when our client has reached a member."""

    async def connected():
        return ours.is_connected

    await becomes(True, connected, timeout_s=timeout_s)


@pytest.fixture(scope="module")
def member(runtime, tmp_path_factory):
    """A member that the tests of this module share."""
    (address,) = free_addresses(1)
    stack = AsyncExitStack()

    async def start():
        running = await stack.enter_async_context(
            running_member(
                runtime,
                address=address,
                members=[address],
                cluster_name=CLUSTER,
                heap_mb=192,
                log_path=tmp_path_factory.mktemp("member") / "member.log",
            )
        )
        await running.started()

    with asyncio.Runner() as runner:
        runner.get_loop().set_exception_handler(quiet_abandoned_calls)
        try:
            runner.run(start())
            yield LoneMember(runner, address)
        finally:
            runner.run(stack.aclose())


def test_any_hazelcast_client_finds_a_message_by_its_id(member):
    """`map.get(id)` is what people try first; keys and values are plain text, so ranges of ids can be queried, too."""

    async def steps(ours, other):
        entries = new_entries("plain", 'text "é" \n\x00 😀', LARGE_TEXT, *map(str, range(100)))
        await ours.put(entries)
        assert map_items(entries) == {entry.id: await other.get(entry.id) for entry in entries}
        wanted = between("__key", entries[0].id, entries[-1].id)
        assert map_items(entries) == dict(await other.entry_set(wanted))
        assert await ours.size() >= len(entries)
        (seen,) = ours.members()
        assert member.address == seen.address
        assert seen.partitions > 0

    member.on(steps)


async def scanned(ours):
    """All entries of the map."""
    return [entry for partition in range(ours.partitions()) async for page in ours.scan(partition) for entry in page]


def test_a_scan_finds_every_entry_once_and_a_removal_takes_many(member):
    """Each partition has several pages."""

    async def steps(ours, other):
        await other.clear()
        entries = new_entries(*map(str, range(40_000)))
        await ours.put(entries)
        assert list(map_items(entries).items()) == sorted(entry[:2] for entry in await scanned(ours))
        await ours.remove([ids.new_id(), *(entry.id for entry in entries[1:])])
        assert map_items(entries[:1]) == dict(await other.entry_set())

    member.on(steps)


class MakesFolder:
    """An object that makes a folder when it is unpickled; an attacker could run any code instead."""

    def __init__(self, folder):
        self.folder = folder

    def __reduce__(self):
        """The call that unpickling makes."""
        return os.mkdir, (str(self.folder),)


@pytest.mark.parametrize("nested", [False, True])
def test_a_node_never_unpickles_what_an_attacker_put_into_the_map(member, tmp_path, *, nested):
    """An object in place of a text, alone or in a list, is not unpickled by a node, and later puts replace it."""
    folder = tmp_path / "pwned"
    value = [MakesFolder(folder)] if nested else MakesFolder(folder)

    async def steps(ours, attacked):
        first, second = entries = new_entries("a", "b")
        await attacked.put(first.id, value)
        assert await ours.size() > 0
        await ours.put(entries)
        assert "a" == await attacked.get(first.id)

        await attacked.put(first.id, value)
        await ours.get([first.id, second.id], into=(texts := {}))
        assert {first.id: None, second.id: "b"} == texts
        assert (first.id, None) in [entry[:2] for entry in await scanned(ours)]
        assert not folder.exists()
        await attacked.get(first.id)  # a client with the default settings unpickles it
        assert folder.exists()
        await attacked.delete(first.id)

    member.on(steps)


def test_a_client_waits_for_no_member_that_hangs(member, monkeypatch):
    """A frozen member never answers a new client, which gives up, tries again, and leaves no connection behind."""
    monkeypatch.setattr(client_module, "CONNECT_S", 0.5)
    process = member.process()

    def connections():
        port = int(member.address.rpartition(":")[2])
        return [one for one in psutil.Process().net_connections("tcp") if one.raddr and one.raddr.port == port]

    async def run():
        ours = MapClient(CLUSTER, [member.address])
        process.send_signal(signal.SIGSTOP)
        task = asyncio.create_task(ours.run())
        try:
            await asyncio.sleep(4.0)  # some attempts
            assert not ours.is_connected
            assert len(connections()) <= 1
            with pytest.raises(StoreError):
                await ours.put(new_entries("a"))
        finally:
            process.send_signal(signal.SIGCONT)
        monkeypatch.setattr(client_module, "CONNECT_S", 20.0)
        await becomes_connected(ours, timeout_s=40.0)
        task.cancel()
        await asyncio.wait([task])

    member.runner.run(run())


def test_a_client_connects_beside_a_frozen_member_and_resends_a_request_when_that_dies(runtime, tmp_path, monkeypatch):
    """It asks the member of its own node first, and does not wait for the answers of the others.

    The request does not wait for the library's periodic search, and the change of the members is reported.
    """
    monkeypatch.setattr(client_module, "SWEEP_S", 600.0)
    addresses, seen = free_addresses(2), []

    async def run():
        async with AsyncExitStack() as stack:
            for number, address in enumerate(addresses):
                settings = {"members": addresses, "cluster_name": CLUSTER, "heap_mb": 192}
                running = running_member(runtime, address=address, log_path=tmp_path / f"{number}.log", **settings)
                await (await stack.enter_async_context(running)).started()
            ours = await stack.enter_async_context(LoneMember(None, addresses[0]).client())
            ours.on_change = lambda: seen.append(len(ours.addresses()))

            async def owners():
                await ours.put(new_entries(*"x" * 100))
                return len(set(ours.owners()))

            await becomes(2, owners, timeout_s=60.0)
            dying = LoneMember(None, addresses[1]).process()
            dying.suspend()
            async with LoneMember(None, addresses[0]).client(addresses[1]) as later:

                async def members():
                    return sorted(member.address for member in later.members())

                await becomes(sorted(addresses), members)
            putting = asyncio.create_task(ours.put(new_entries(*"x" * 100)))
            assert not (await asyncio.wait([putting], timeout=0.2))[0]
            dying.kill()
            await putting

            async def last_seen():
                return seen[-1:]

            await becomes([1], last_seen, timeout_s=30.0)

    asyncio.run(run())
