"""Tests of nodes.hazelcast.member_process with a real Java."""

import asyncio
import os
import signal

import psutil
import pytest

from common.errors import FatalError
from nodes.hazelcast import member_process
from nodes.hazelcast.client import MapClient
from scripts.launcher.free_ports import free_addresses
from tests.support.clusters import alive
from tests.support.nodes.texts import LARGE_TEXT, new_entries
from tests.support.waiting import becomes, eventually


def starting(runtime, address, log_path, **options):
    """A member of a cluster of its own."""
    return member_process.running_member(
        runtime, address=address, members=[address], cluster_name="alone", heap_mb=128, log_path=log_path, **options
    )


def java_of(parent):
    """The member that a process has started, or None."""
    return next((child for child in parent.children() if "java" in child.name()), None)


async def becomes_served(address, *, timeout_s=60.0):
    """Return when the member at an address serves."""

    async def serves():
        return await asyncio.to_thread(member_process.serves, address)

    await becomes(True, serves, timeout_s=timeout_s)


def test_a_member_that_cannot_start_is_reported_with_the_reason(runtime, tmp_path):
    """A port of Hazelcast that is taken is one sentence with Hazelcast's own reason."""

    async def nothing(_reader, writer):
        writer.close()

    async def run():
        (address,) = free_addresses(1)
        host, port = address.split(":")
        async with (
            await asyncio.start_server(nothing, host, int(port)),
            starting(runtime, address, tmp_path / "member.log") as running,
        ):
            await running.started()

    with pytest.raises(FatalError, match=r"did not start: .*already in use") as caught:
        asyncio.run(run())
    assert "\n" not in str(caught.value)


def test_a_member_without_memory_ends_and_is_started_again(runtime, tmp_path, logged):
    """One that stayed would hang, and the other members would wait for it."""
    (address,) = free_addresses(1)

    async def fill(client):
        while True:
            await client.put(new_entries(*[LARGE_TEXT] * 16))

    async def run():
        works = [
            member_process.keep_running(
                lambda: starting(runtime, address, tmp_path / "member.log", options=["-Xms8m", "-Xmx32m"])
            ),
            (client := MapClient("alone", [address])).run(),
        ]
        tasks = [asyncio.create_task(work) for work in works]

        async def state():
            return client.is_connected, any("OutOfMemoryError" in line.get("reason", "") for line in logged)

        await becomes((True, False), state, timeout_s=60.0)
        tasks.append(asyncio.create_task(fill(client)))
        await becomes((False, True), state, timeout_s=60.0)
        tasks.pop().cancel()
        await becomes((True, True), state, timeout_s=60.0)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    asyncio.run(run())
    assert java_of(psutil.Process()) is None


def test_a_member_that_hangs_is_killed_and_started_again(runtime, tmp_path, monkeypatch, logged):
    """Nobody else ends it: a process without progress keeps its connections, and the others wait for it."""
    monkeypatch.setattr(member_process, "HEALTH_S", 0.2)
    monkeypatch.setattr(member_process, "CHECK_S", 0.1)
    (address,) = free_addresses(1)

    async def run():
        task = asyncio.create_task(
            member_process.keep_running(lambda: starting(runtime, address, tmp_path / "member.log"))
        )

        async def has_started():
            return any(line["event"] == "the Hazelcast member has started" for line in logged)

        await becomes(True, has_started, timeout_s=60.0)
        monkeypatch.setattr(member_process, "STOP_S", 0.2)
        hangs = java_of(psutil.Process())
        hangs.send_signal(signal.SIGSTOP)

        async def is_gone():
            return not alive(hangs)

        await becomes(True, is_gone, timeout_s=30.0)
        await becomes_served(address)
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(run())
    assert not member_process.serves(address)
    assert "is STARTED" in (tmp_path / "member.log").read_text()


def test_a_member_dies_with_its_parent(runtime, tmp_path):
    """SIGKILL of a node, which the node cannot handle, also ends its member."""
    (address,) = free_addresses(1)

    def parent():
        async def run():
            async with starting(runtime, address, tmp_path / "member.log") as running:
                await running.started()
                (tmp_path / "started").touch()
                await asyncio.Event().wait()

        asyncio.run(run())

    pid = os.fork()
    if pid == 0:  # pragma: no cover
        parent()
        os._exit(0)
    child = psutil.Process(pid)
    try:
        eventually(lambda: (tmp_path / "started").exists() or not alive(child), timeout_s=60.0)
        java = java_of(child)
    finally:
        child.kill()
        os.waitpid(pid, 0)
    eventually(lambda: not alive(java))
