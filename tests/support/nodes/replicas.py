"""Logging nodes in one event loop, for tests of how they replicate: real sockets, journals in memory."""

import asyncio
import contextlib
import itertools
import secrets
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass

from common import ids
from common.config import Config
from common.protocol.requests_and_replies import Ping, State, Status
from common.rpc.client import PipelinedTransport
from common.rpc.server import Server
from nodes.logging_node.service import LoggingNode
from nodes.replication.anti_entropy import AntiEntropy
from nodes.replication.core.effects import Settings
from nodes.replication.core.state_machine import Core
from nodes.replication.io_runtime import Replicator
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.retention import RetentionJob
from registry.in_sync_replicas import FIRST_RENEWALS_S
from registry.service_directory import Directory
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.servers import serving
from tests.support.waiting import becomes

# A renewal each 0.2 s makes tests short; the long limits keep a busy test machine from fencing anybody.
SETTINGS = Settings(heartbeat_s=0.2, confirm_s=5.0, join_confirm_s=5.0, standstill_s=2.0, suspend_s=5.0)


def new_journal(tables=None):
    """A journal with a new incarnation on these tables, or on empty ones."""
    return MemoryJournal(tables or MemoryTables(), lambda: secrets.randbits(62) | 1)


@contextmanager
def serving_registry(*, address=None):
    """The address of a real registry whose start is over; its clock stands still, so no lease lapses."""
    now_s = [0.0]
    directory = Directory({"facade": ()}, {}, clock=lambda: now_s[0], draw=itertools.count(1).__next__)
    now_s[0] = FIRST_RENEWALS_S + 0.01
    with serving(directory.handle, address=address) as listening:
        yield listening


@dataclass
class RunningNode:
    """One logging node with all of its parts."""

    address: str
    journal: MemoryJournal
    replicator: Replicator
    node: LoggingNode

    async def listed(self):
        """The addresses that are listed in its in-sync set."""
        return list((await self.node.report()).in_sync)

    async def state(self):
        """The state that it reports to a ping."""
        status = await self.node.handle(Ping())
        assert isinstance(status, Status)
        return status.state

    async def texts(self):
        """The texts in its journal, sorted."""
        return sorted(self.journal.tables.texts)

    async def serves_among(self, addresses):
        """Return when the node serves, and its in-sync set lists exactly these addresses."""
        await becomes(sorted(addresses), self.listed)
        await becomes(State.READY, self.state)

    async def has(self, texts):
        """Return when the journal of the node has exactly these texts."""
        await becomes(sorted(texts), self.texts)


@asynccontextmanager
async def running(
    address,
    configured,
    registries,
    *,
    journal=None,
    settings=SETTINGS,
    now_ms=ids.now_ms,
    make_core=Core,
):
    """A logging node at a real address until the block ends; then it stops as after a kill, without leaving its set.

    Args:
        address: host:port of the node.
        configured: host:port of every logging node in the configuration.
        registries: host:port of each registry.
        journal: that of the node; by default an empty one.
        settings: times and limits of the replication core.
        now_ms: the clock of the node, in milliseconds since 1970.
        make_core: makes the replication core, as the class Core does.
    """
    journal = journal or new_journal()
    stop, transport = asyncio.Event(), PipelinedTransport()
    core = make_core(address, journal.opened, configured, settings, now_s=asyncio.get_running_loop().time())
    replicator = Replicator(core, journal, transport, registries)
    shared = {
        "gate": SealingGate(replicator, journal, transport, setting=False),
        "agreement": Agreement(Config().all_topics, replicator, transport, [], journal),
        "now_ms": now_ms,
    }
    anti_entropy = AntiEntropy(replicator, journal, transport)
    retention = RetentionJob(journal, replicator, transport, **shared)
    node = LoggingNode(address, "embedded", journal, replicator, anti_entropy, retention=retention, **shared)
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(transport.close)
        await stack.enter_async_context(replicator.running())
        server = asyncio.create_task(Server(address, node.handle, direct=replicator.direct).serve(stop))
        stack.push_async_callback(asyncio.wait, {server})
        stack.callback(stop.set)
        yield RunningNode(address, journal, replicator, node)
