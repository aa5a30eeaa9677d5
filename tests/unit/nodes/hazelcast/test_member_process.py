"""Tests of nodes.hazelcast.member_process."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from common.cluster.host_roster import Roster
from common.errors import FatalError
from common.protocol.roster_exchange import HostEntry
from common.rpc.client import PipelinedTransport
from nodes.hazelcast import member_process
from nodes.hazelcast import member_process as members
from nodes.hazelcast.java_and_jar_lookup import JavaRuntime
from nodes.hazelcast.member_process import STEADY_S, cluster_of, keep_running
from registry.service_directory import Directory
from scripts.launcher.free_ports import free_addresses
from tests.support.servers import serving
from tests.support.virtual_time import in_virtual_time


async def start(runtime, log_path):
    """Start a member, and stop it at once."""
    address = "127.0.0.1:1"
    async with member_process.running_member(
        runtime, address=address, members=[address], cluster_name="alone", heap_mb=128, log_path=log_path
    ):
        pass


def test_a_java_that_cannot_be_executed_is_a_fatal_error(tmp_path):
    """A missing executable is reported with the reason of the operating system."""
    runtime = JavaRuntime(tmp_path, 25, tmp_path / "x.jar", tmp_path / "x.jsa")

    with pytest.raises(FatalError, match=r"cannot start a Hazelcast member: .*No such file"):
        asyncio.run(start(runtime, tmp_path / "member.log"))


def test_a_node_learns_its_member_from_the_registry():
    """The first registry that answers names the cluster, its members and the member of the node."""
    directory = Directory(
        {"logging-service": ("h:2",)},  # the other two are not listed
        {
            "configured-logging-service": ("h:1", "h:2", "h:3"),
            "hazelcast-cluster-name": ("name",),
            "hazelcast-clients": ("h:11", "h:12"),
        },
    )
    (nobody,) = free_addresses(1)

    def ask(node, *, launch=True, own=None):
        async def run():
            with contextlib.closing(PipelinedTransport()) as transport:
                return await member_process.find_cluster(transport, [nobody, registry], node, launch=launch, member=own)

        return asyncio.run(run())

    members, member_of = ("h:11", "h:12"), {"h:1": "h:11", "h:2": "h:12"}
    with serving(directory.handle) as registry:
        assert member_process.HazelcastCluster("name", members, "h:12", member_of) == ask("h:2")
        assert member_process.HazelcastCluster(cluster_name="name", members=members, own=None) == ask(
            "h:3", launch=False
        )
        assert member_process.HazelcastCluster("name", (*members, "h:19"), "h:19", member_of) == ask("h:9", own="h:19")
        for unknown in ("h:3", "h:4"):  # one has no member, and the other is not configured
            with pytest.raises(FatalError, match=f"the registry knows no logging node {unknown} with a member"):
                ask(unknown)


@in_virtual_time
async def test_the_pause_before_a_restart_doubles_until_a_member_has_run_steadily(logged):
    lifetimes_s = iter([0, 0, 0, STEADY_S + 1, 10 * STEADY_S])

    class FailingMember:
        async def started(self):
            await asyncio.sleep(next(lifetimes_s))
            raise FatalError("it has ended")

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(keep_running(lambda: contextlib.nullcontext(FailingMember())), 2 * STEADY_S)
    assert [1, 2, 4, 1] == [line["pause_s"] for line in logged]


def test_the_members_are_those_of_the_hosts_that_are_not_removed():
    roster = Roster("b:5000").merged(map(HostEntry, ("a:5000", "b:5000", "c:5000"))).without("c:5000")
    cluster = cluster_of(roster, "logs")
    assert "b:5701" == cluster.own
    assert {"a:5002": "a:5701", "b:5002": "b:5701"} == cluster.member_of


async def test_a_member_that_ends_is_explained_by_its_own_last_error(tmp_path):
    earlier, log_path = "SEVERE: of the member before\n", tmp_path / "member.log"
    ended = members.MemberProcess(Mock(returncode=1, wait=AsyncMock(return_value=1)), "m:1", log_path, len(earlier))
    log_path.write_text(earlier + "INFO: starting\n")
    with pytest.raises(FatalError, match="did not start: it reported no error"):
        await ended.started()
    log_path.write_text(earlier + "SEVERE: first\nOutOfMemoryError\nINFO: bye\n")
    assert "ended with 1: OutOfMemoryError" in await ended.failed()


async def test_a_member_is_hung_only_after_failed_checks_in_a_row(tmp_path, monkeypatch):
    checks = [False] * (members.HUNG_CHECKS - 1) + [True] + [False] * members.HUNG_CHECKS
    monkeypatch.setattr(members, "serves", Mock(side_effect=checks))
    running = members.MemberProcess(Mock(wait=AsyncMock(side_effect=TimeoutError)), "m:1", tmp_path, 0)
    assert "health checks" in await running.failed()
    assert len(checks) == members.serves.call_count


@pytest.mark.parametrize(("waits", "is_killed"), [([0], False), ([TimeoutError, -9], True)])
async def test_a_member_is_killed_only_if_it_does_not_stop(tmp_path, waits, is_killed):
    process = Mock(wait=AsyncMock(side_effect=waits))
    await members.MemberProcess(process, "m:1", tmp_path, 0).stop()
    process.terminate.assert_called_once()
    assert is_killed == process.kill.called
    assert len(waits) == process.wait.await_count


@pytest.mark.parametrize("line", ["SEVERE: no port", "java.net.BindException"])
async def test_a_severe_line_or_an_exception_explains_the_end_of_a_member(tmp_path, line):
    (log_path := tmp_path / "member.log").write_text(f"{line}\nINFO: bye\n")

    assert line in await members.MemberProcess(Mock(wait=AsyncMock()), "m:1", log_path, 0).failed()


@in_virtual_time
async def test_a_start_ends_when_the_member_serves_and_fails_after_a_time_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(members, "START_S", 2.5 * members.POLL_S)
    monkeypatch.setattr(asyncio, "to_thread", AsyncMock(side_effect=[False, True, False, False, False]))
    starting = members.MemberProcess(Mock(returncode=None), "m:1", tmp_path / "missing.log", 0)
    await starting.started()

    with pytest.raises(FatalError, match="did not start: its log cannot be read"):
        await starting.started()


@pytest.mark.parametrize(
    ("address", "special"),
    [
        ("127.0.0.1:5701", []),
        ("10.0.0.1:5701", []),
        ("127.0.0.2:5701", ["-Dhazelcast.local.localAddress=127.0.0.2"]),
        ("[::1]:5701", ["-Dhazelcast.prefer.ipv4.stack=false"]),
    ],
)
async def test_a_member_gets_its_cluster_and_the_options_that_its_address_needs(
    tmp_path, monkeypatch, address, special
):
    process = Mock(terminate=Mock(side_effect=ProcessLookupError))
    monkeypatch.setattr(asyncio, "create_subprocess_exec", launch := AsyncMock(return_value=process))
    runtime = Mock(archive=tmp_path / "missing.jsa", command=lambda *options, **_heap: options)
    log_path = tmp_path / "new" / "member.log"
    async with members.running_member(
        runtime, address=address, members=[address, "m:2"], cluster_name="logs", heap_mb=128, log_path=log_path
    ):
        options = launch.call_args.args

    assert special == [option for option in options if "localAddress" in option or "ipv4" in option]
    assert {"-Dthreefold.port=5701", f"-Dthreefold.members={address},m:2"} <= set(options)
    assert "logs" == launch.call_args.kwargs["env"]["HZ_CLUSTERNAME"]
    assert not [option for option in options if option.endswith("=logs")], "every account can read these"
    assert log_path.exists()
    process.terminate.assert_called_once()
