"""Starts and supervises a logging node's Hazelcast member, a Java child process that holds part of the map.

The member is restarted if it exits or hangs, and is killed when the node ends. This module also finds out which members
form the Hazelcast cluster, and which of them this node must start.
"""

import asyncio
import contextlib
import http.client
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Any, NamedTuple, Never

import msgspec
import structlog

from common import hostport
from common.cluster.host_roster import Roster, ports_of
from common.cluster.registry_client import ANSWER_S
from common.errors import FatalError, PeerError
from common.flow_control.backoff import Backoff
from common.hostport import split
from common.protocol.requests_and_replies import Lookup, LookupResult
from common.rpc.client import Network, expected
from common.runtime.process_setup import die_with_parent
from nodes.hazelcast.java_and_jar_lookup import JavaRuntime, environment, find

log = structlog.get_logger()

CONFIGURATION = Path(__file__).with_name("member.yaml")
# Checking that file against its schema takes a seventh of a start, so only `scripts.prepare` does it.
VALIDATE_SCHEMA = "hazelcast.config.schema.validation.enabled"
START_S = 300.0  # limit of a start, which takes 2 s alone; nothing waits for it, so a busy machine gets the time
POLL_S = 0.1  # The time between two health checks while a member starts; one costs 1 ms.
HEALTH_S = 5.0  # timeout of a health check
CHECK_S = 40.0  # The time between two health checks of a member that has started.
HUNG_CHECKS = 3  # a member that fails so many in a row, in 2 to 3 minutes, is killed and started again
STOP_S = 5.0  # from SIGTERM to SIGKILL; a member needs 0.2 s, because the others have all entries
BACKOFF = Backoff(1.0, 60.0)  # before a member is started again
STEADY_S = 300.0  # a member that ran for so long is started again after the first pause
# A batch is one request for each partition: with Hazelcast's default, 271, batches cost the members twice as much.
PARTITIONS = 31
# The feeder keeps the map below this. Hazelcast enforces it on other writers.
ENTRIES_PER_MB = 2_500
REGISTRY_PAUSE_S = 0.5  # The time between two attempts to ask a registry.
ERROR_BYTES = 65_536  # The last error of a member is searched in this much of the end of its log.


class MemberProcess:
    """A running member; created by `running_member`."""

    def __init__(
        self, process: asyncio.subprocess.Process, address: str, log_path: Path, log_begins: int, cluster_name: str = ""
    ) -> None:
        self._cluster_name = cluster_name
        self._process = process
        self._address = address
        self._log_path = log_path
        self._log_begins = log_begins

    async def started(self) -> None:
        """Wait until the member serves; raises FatalError when it ends before that, or after START_S."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(START_S):
                while self._process.returncode is None:
                    if await asyncio.to_thread(serves, self._address):
                        return
                    await asyncio.sleep(POLL_S)
        raise FatalError(f"the Hazelcast member {self._address} did not start: {self._last_error()}")

    async def failed(self) -> str:
        """Wait until the member has ended, or has failed HUNG_CHECKS health checks in a row; return what happened."""
        failed_checks = 0
        while failed_checks < HUNG_CHECKS:
            with contextlib.suppress(TimeoutError):
                code = await asyncio.wait_for(self._process.wait(), CHECK_S)
                return f"the Hazelcast member {self._address} ended with {code}: {self._last_error()}"
            failed_checks = 0 if await asyncio.to_thread(serves, self._address) else failed_checks + 1
        return f"the Hazelcast member {self._address} did not answer {HUNG_CHECKS} health checks"

    async def stop(self) -> None:
        """Terminate the member, and kill it if it has not exited after STOP_S.

        The others have copies of its entries.
        """
        with contextlib.suppress(ProcessLookupError):  # it may have ended meanwhile
            self._process.terminate()
            try:
                await asyncio.wait_for(self._process.wait(), STOP_S)
            except TimeoutError:
                self._process.kill()
                await self._process.wait()

    def _last_error(self) -> str:
        """Return the last error that this run of the member has written to its log file, for a message to operators."""
        try:
            with self._log_path.open("rb") as file:
                file.seek(max(self._log_begins, self._log_path.stat().st_size - ERROR_BYTES))
                lines = file.read().decode(errors="replace").splitlines()
        except OSError as error:
            return f"its log cannot be read: {error}"
        errors = [line for line in lines if "SEVERE" in line or "Error" in line or "Exception" in line]
        # Hazelcast puts the cluster's name into each line, and others may read the log of this node.
        last_error = (errors or ["it reported no error"])[-1].replace(f"[{self._cluster_name}] ", "")
        return f"{last_error.strip()[:300]} (see {self._log_path})"


async def keep_running(start: Callable[[], AbstractAsyncContextManager[MemberProcess]]) -> Never:
    """Run a member until this is cancelled: start it again, after a pause, when it ended, hangs or could not start."""
    loop = asyncio.get_running_loop()
    pauses = BACKOFF.pauses()
    while True:
        began_s = loop.time()
        try:
            async with start() as member:
                await member.started()
                log.info("the Hazelcast member has started", seconds=round(loop.time() - began_s, 1))
                reason = await member.failed()
        except FatalError as error:
            reason = str(error)
        if loop.time() - began_s > STEADY_S:
            pauses = BACKOFF.pauses()
        pause_s = next(pauses)
        log.warning("the Hazelcast member will be started again", reason=reason, pause_s=pause_s)
        await asyncio.sleep(pause_s)


@contextlib.asynccontextmanager
async def running_member(
    runtime: JavaRuntime | None = None,
    *,
    address: str,
    members: Sequence[str],
    cluster_name: str,
    heap_mb: int,
    log_path: Path,
    options: Sequence[str] = (),
) -> AsyncIterator[MemberProcess]:
    """Start a member at `address` (host:port) in the cluster of `members`; stop it at the end of the block.

    It may not serve yet when the block begins: see `MemberProcess.started`. `options` are further options for Java.

    Raises:
        FatalError: there is no Java, or it cannot be run, or the log file cannot be written.
    """
    if runtime is None:
        runtime = await asyncio.to_thread(find)

    # Build Java's options. The `threefold.*` properties fill in the placeholders of Hazelcast's configuration file.
    host, port = split(address)
    archive = [f"-XX:SharedArchiveFile={runtime.archive}"] if runtime.archive.is_file() else []
    protocols = ["-Dhazelcast.prefer.ipv4.stack=false"] if ":" in host else []
    # By itself, Hazelcast binds only to addresses that an interface lists, and loopback lists only 127.0.0.1.
    binding = [f"-Dhazelcast.local.localAddress={host}"] if host.startswith("127.") and host != "127.0.0.1" else []
    settings = [
        *archive,
        *protocols,
        *binding,
        f"-Dhazelcast.config={CONFIGURATION}",
        f"-D{VALIDATE_SCHEMA}=false",
        f"-Dthreefold.host={host}",
        f"-Dthreefold.address={address}",
        f"-Dthreefold.port={port}",
        f"-Dthreefold.members={','.join(members)}",
        f"-Dthreefold.partitions={PARTITIONS}",
        f"-Dthreefold.partition_messages={heap_mb * ENTRIES_PER_MB // PARTITIONS}",
    ]
    for warning in hostport.member_warnings(address):
        log.warning(warning)
    try:
        log_path.parent.mkdir(parents=True, exist_ok=True)
        with log_path.open("ab") as output:  # appending, so that logrotate may truncate it
            log_begins = output.tell()
            process = await asyncio.create_subprocess_exec(
                *runtime.command(*settings, *options, heap_mb=heap_mb),
                stdin=asyncio.subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                env=environment() | {"HZ_CLUSTERNAME": cluster_name},  # Every account can read a command line.
                start_new_session=True,  # Ctrl-C in a terminal signals only the node, which then stops the member
                preexec_fn=die_with_parent(),
            )
    except OSError as error:
        raise FatalError(f"cannot start a Hazelcast member: {error}") from error
    member = MemberProcess(process, address, log_path, log_begins, cluster_name)
    try:
        yield member
    finally:
        await member.stop()


def serves(address: str) -> bool:
    """Check whether the member at host:port reports the state ACTIVE at its HTTP health endpoint."""
    host, port = split(address)
    connection = http.client.HTTPConnection(host, port, timeout=HEALTH_S)
    try:
        connection.request("GET", "/hazelcast/health")
        return msgspec.json.decode(connection.getresponse().read(), type=dict[str, Any]).get("nodeState") == "ACTIVE"
    except (OSError, http.client.HTTPException, msgspec.DecodeError):
        return False
    finally:
        connection.close()


class HazelcastCluster(NamedTuple):
    """A Hazelcast cluster as a registry describes it to one node; each member is a host:port."""

    cluster_name: str
    members: tuple[str, ...]
    own: str | None  # the member that this node starts, if it starts one
    member_of: Mapping[str, str] = {}  # the member that each configured logging node starts


def cluster_of(roster: Roster, cluster_name: str) -> HazelcastCluster:
    """The cluster of the members that the hosts of `threefold serve` start."""
    member_of = {host.node: host.member for host in roster.hosts}
    return HazelcastCluster(cluster_name, tuple(member_of.values()), ports_of(roster.own).member, member_of)


async def find_cluster(
    transport: Network, registries: Sequence[str], node: str, *, launch: bool, member: str | None = None
) -> HazelcastCluster:
    """Ask the registries, in their order, for the cluster and the member of the logging node `node` (host:port).

    It waits until one answers. With `launch` the node starts a member: the one at its own position in the
    configuration, or `member` (host:port) for a node that is not configured.

    Raises:
        FatalError: the node is not configured or has no member.
    """
    nodes = await look_up(transport, registries, "configured-logging-service")
    (cluster_name,) = await look_up(transport, registries, "hazelcast-cluster-name")
    members = await look_up(transport, registries, "hazelcast-clients")
    if not launch:
        return HazelcastCluster(cluster_name, members, None)

    # The two lists correspond by position: the n-th logging node starts the n-th member.
    member_of = dict(zip(nodes, members, strict=False))
    if member:
        return HazelcastCluster(cluster_name, (*members, member), member, member_of)
    if node not in member_of:
        known = ", ".join(nodes)
        raise FatalError(f"the registry knows no logging node {node} with a member; known: {known}; or set --member")
    return HazelcastCluster(cluster_name, members, member_of[node], member_of)


async def look_up(transport: Network, registries: Sequence[str], name: str) -> tuple[str, ...]:
    """Return the values that a registry has under a name, retrying until one of the registries answers."""
    while True:
        for registry in registries:
            with contextlib.suppress(PeerError):
                reply = await transport.call(registry, Lookup(name=name), timeout_s=ANSWER_S)
                return expected(registry, reply, LookupResult).values
        await asyncio.sleep(REGISTRY_PAUSE_S)
