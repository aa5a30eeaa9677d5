"""Nodes that agree on the limits of retention, and apply them."""

import asyncio
import contextlib
from itertools import starmap
from types import SimpleNamespace
from unittest.mock import AsyncMock

from common import ids
from common.config import TopicSettings
from common.errors import TimedOutError
from common.protocol.admin import HEALTH, ConfirmedLimit, ConfirmLimits, Excess, FindExcess, Health
from common.protocol.log_message import Message
from common.protocol.replication import InSyncSet, Member
from nodes.storage.maintenance.job_interface import ChangeSignal
from nodes.storage.value_types import Usage
from nodes.topics import retention
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.retention import GB, RetentionJob
from tests.support.nodes.journals import commit_own, range_of
from tests.support.nodes.replicas import new_journal
from tests.unit.nodes.storage.segments.journals import messages

IDS = [message.id for message in messages(4)]
MB = 1_000_000


class Cluster:
    """The node `a:1` and what it sees of its peer `b:1`; it stands in for the replicator, network and sealing gate."""

    sealing_peers = frozenset()

    def __init__(self, own, peer):
        self.peers, self.calls, self.journal = ["b:1"], 0, new_journal()
        replica = SimpleNamespace(own="a:1", pending={})
        self.core = SimpleNamespace(replica=replica, why_not_writable=str)
        self.agreement, self._incarnation = Agreement(own, self, self, self.peers, self.journal), 0
        self.retention, self.peer_excess = None, ids.last_id(ids.HIGHEST_MS)
        self.measuring_s = 0
        self.start_peer(peer)

    @property
    def is_off(self):
        return not self.journal.maintenance.sealing

    def start_peer(self, answer):
        """A new process of the peer joins. It has some topics, or answers with a failure, or with None not at all."""
        self._answer, self._incarnation = answer, self._incarnation + 1
        self.core.in_sync = InSyncSet(1, (Member("a:1", 1, 1, True), Member("b:1", self._incarnation, 1, True)))

    def stop_peer(self):
        self.core.in_sync = InSyncSet(2, self.core.in_sync.members[:1])

    def kill_peer(self):
        self._answer = None
        self.stop_peer()

    def restart(self, own):
        """Start the node again with other settings."""
        self.agreement = Agreement(own, self, self, self.peers, self.journal)

    async def confirm(self, *limits, host="b:1"):
        return await self.agreement.confirm(ConfirmLimits(host=host, limits=tuple(starmap(ConfirmedLimit, limits))))

    async def call(self, address, request, **_timeout):
        if isinstance(request, FindExcess):
            await asyncio.sleep(self.measuring_s)
            return Excess(until=self.peer_excess) if isinstance(self.peer_excess, str) else self.peer_excess
        if request.name == HEALTH:
            return Health(ids.now_ms()).result()
        self.calls += 1
        if self._answer is None:
            raise TimedOutError(address, "no answer")
        if not isinstance(self._answer, dict):
            return self._answer
        return Agreement(self._answer, self, self, [], self.journal).answer()

    async def until(self, condition):
        while not condition():
            await asyncio.sleep(0.001)

    until_membership = until

    async def wait_until_stable(self, _versions):
        pass

    async def append(self, records):
        await commit_own(self.journal, records)
        return SimpleNamespace(reason="")

    async def store(self, topic, count, age_ms=0):
        entries = [
            Message(ids.first_id(ids.now_ms() - age_ms)[:24] + ids.new_id()[24:], "x" * 880) for _ in range(count)
        ]
        await commit_own(self.journal, range_of([entry._replace(topic=topic) for entry in entries]).records)

    def count(self, topic):
        return self.journal.tables.query("SELECT topic FROM messages").count((topic,))

    @contextlib.asynccontextmanager
    async def running(self, pause_s=60, limit_s=30):
        self.retention = retention.RetentionJob(self.journal, self, self, self.agreement, self)
        task = asyncio.create_task(self.retention.run(pause_s=pause_s))
        try:
            async with asyncio.timeout(limit_s):
                yield
        finally:
            task.cancel()
            await asyncio.wait([task])
        assert task.cancelled()


class Node:
    """Stands in for all that a RetentionJob uses. The topic `app` has a limit of 100 MB.

    Attributes:
        excess: by address, the id up to which a node finds an excess, or the error with which it fails.
        removed_until: the bound of each removal that the job has planned.
    """

    def __init__(self, own="", **peers):
        self.excess = {"own": own, **peers}
        self.removed_until = []
        self.usage = Usage(100 * MB, 0, 4 * MB)
        self.limits = TopicSettings(retention_gb=100 * MB / GB)
        self.gate = SimpleNamespace(is_off=False, sealing_peers=frozenset())
        self.core = SimpleNamespace(replica=SimpleNamespace(own="own", pending={}), why_not_writable=lambda: "")
        self.core.in_sync = InSyncSet(1, tuple(Member(address, 1, 1, listed=True) for address in self.excess))
        self.journal = SimpleNamespace(
            changes=ChangeSignal(),
            last_arrival=lambda: 0,
            maintenance=AsyncMock(),
            usages=AsyncMock(side_effect=lambda _topics: {"app": self.usage}),
            find_excess=AsyncMock(side_effect=lambda *_, **__: self.excess["own"]),
            plan_cutoffs=AsyncMock(side_effect=lambda until, **_: self.removed_until.append(until)),
        )
        self.ask_members = AsyncMock()
        self.topics = {"app": self.limits}
        self.peers = []
        self.job = RetentionJob(self.journal, self, self, self, self.gate, now_ms=lambda: 0)

    def is_lone(self):
        return False

    def of_topic(self, _topic):
        return self.limits

    async def until(self, condition):
        while not condition():
            await asyncio.sleep(0.1)

    async def call(self, peer, _request, **_):
        if isinstance(self.excess[peer], Exception):
            raise self.excess[peer]
        return Excess(until=self.excess[peer])

    def grow_to(self, stored_bytes):
        self.usage = self.usage._replace(stored_bytes=stored_bytes)
        self.journal.changes.note()

    @contextlib.asynccontextmanager
    async def running(self):
        """Run the job; the block begins after its first round."""
        task = asyncio.create_task(self.job.run())
        await asyncio.sleep(0.5)
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task
