"""Runs the feeder, which copies the journal into the Hazelcast map, whenever this node is the one chosen for that.

It also reports the map's size and members for the node's status.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import Never

import structlog

from common.errors import StoreError
from common.protocol.admin import HazelcastMember, MapReport
from nodes.hazelcast.background_requests import OpenRequests
from nodes.hazelcast.client import MapClient
from nodes.hazelcast.journal_to_map_feeder import ArrivalRate, Budget, Feeder, Source
from nodes.hazelcast.member_process import HazelcastCluster

log = structlog.get_logger()

ELECTION_S = 0.5  # The time between two checks of whether this node is the feeder, if nobody reports changes.
RETRY_S = 2.0  # pause after a feeder has failed
SIZE_S = 10.0  # a node that is not the feeder counts the map for its report at most this often


class FeederSupervisor:
    """Looks after the map for one node, while `run` and `client.run` run.

    Args:
        client: the connection to the members.
        requests: those of the node's `MessageMap`, so that a map which hangs is not counted.
        source: the log.
        budget: what the map holds.
        is_feeder: takes host:port of the visible members, and returns whether this node feeds their map.
        changed: returns when the client's connection, its members, or the result of `is_feeder` may have changed.
        on_put: called with the duration of each successful put, in seconds.
    """

    def __init__(
        self,
        client: MapClient,
        requests: OpenRequests,
        source: Source,
        budget: Budget,
        *,
        is_feeder: Callable[[Collection[str]], bool],
        changed: Callable[[], Awaitable[object]] = lambda: asyncio.sleep(ELECTION_S),
        on_put: Callable[[float], object] = lambda _seconds: None,
    ) -> None:
        self._changed = changed
        self._client = client
        self._requests = requests
        self._journal = source.journal
        self._is_feeder = is_feeder
        self._new_feeder = partial(Feeder, client, source, budget, ArrivalRate(), on_put=on_put)
        self._loop = asyncio.get_running_loop()
        self._feeder: Feeder | None = None
        self._complete_s = 0.0  # when this node was elected, or an earlier feeder of it last saw a complete map
        self._size = -1  # the entries of the map at the last count; -1 if that is unknown
        self._counted_s = float("-inf")

    async def run(self) -> Never:
        """Run a feeder whenever this node is elected, until this is cancelled."""
        self._client.on_overwritten = self._overwritten
        self._journal.watch_removals(self._removed, self._expired)
        while True:
            while not self._is_elected():
                await self._changed()
            log.info("this node feeds the Hazelcast map")
            self._complete_s = self._loop.time()
            try:
                async with asyncio.TaskGroup() as tasks:
                    feeding = tasks.create_task(self._feed())
                    while self._is_elected():
                        await self._changed()
                    feeding.cancel()
            finally:
                self._feeder = None

    def _overwritten(self, key: str, value: str | None) -> None:
        """Tell the running feeder, if any, that an entry of the map was overwritten."""
        if self._feeder:
            self._feeder.overwritten(key, value)

    def _removed(self, message_ids: Collection[str]) -> None:
        """Pass removals on to the feeder; the journal calls this in the thread that commits."""
        if feeder := self._feeder:
            self._loop.call_soon_threadsafe(feeder.removed, message_ids)

    def _expired(self, until: str) -> None:
        """Tell the feeder that retention has removed the messages up to the id `until`.

        The journal calls this in the thread that commits.
        """
        if feeder := self._feeder:
            self._loop.call_soon_threadsafe(feeder.expired, until)

    def _is_elected(self) -> bool:
        return self._client.is_connected and self._is_feeder(self._client.addresses().values())

    async def _feed(self) -> Never:
        """Run feeders one after the other, starting a new one whenever the last has failed or fallen too far behind."""
        while True:
            try:
                await self._replace_feeder().run()
            # Restart even after a bug, because no other node takes over while this one is elected.
            except Exception as error:
                traceback_of_bug = {} if isinstance(error, StoreError) else {"exc_info": error}
                log.warning("feeding the Hazelcast map failed and starts again", reason=str(error), **traceback_of_bug)
                await asyncio.sleep(RETRY_S)

    def _replace_feeder(self) -> Feeder:
        """Create a new feeder, make it the current one, and return it.

        It inherits the erased ids that the previous one has not removed from the map yet. No reference to the previous
        one is kept, because its index of the messages in the map is large.
        """
        previous = self._feeder
        self._feeder = self._new_feeder()
        if previous:
            # The status reports how long ago the map was last seen to be complete, so that time must outlive a feeder.
            self._complete_s = max(self._complete_s, previous.complete_s)
            self._feeder.removed(previous.pending_erasures())
        return self._feeder

    # Status

    def members(self) -> tuple[HazelcastMember, ...]:
        """The members that this node sees, each with the number of partitions that it owns."""
        return self._client.members()

    def entries(self) -> int:
        """Return the number of entries at the last count of the map, or -1 if it is unknown.

        A node that is not the feeder starts a new count in the background, at most every SIZE_S.
        """
        if self._feeder and self._feeder.held >= 0:  # The feeder counts the map itself; -1 means not yet.
            return self._feeder.held
        is_count_due = self._loop.time() - self._counted_s >= SIZE_S
        if self._requests.is_responsive() and is_count_due:
            self._counted_s = self._loop.time()
            self._requests.start(self._count())
        return self._size if self._client.is_connected else -1

    async def _count(self) -> None:
        self._size = await self._client.size()

    def report(self) -> MapReport | None:
        """Return the map's status: the estimated entries of each member, and the seconds since it was last complete.

        Return None if this node is not the feeder, which copies the journal into the map.
        """
        feeder = self._feeder
        if not feeder:
            return None

        # The hot set is the messages that belong in the map. Both lists have one item for each partition: its owner,
        # and its number of such messages.
        messages_by_member = Counter[str]()
        for owner, count in zip(self._client.owners(), feeder.hot_set.counts(), strict=False):
            messages_by_member[owner] += count

        # Only the size of the whole map is measured (`held`, or -1 before the first count). So each member's number is
        # scaled by how full the map is: at 900 of 1,000 expected entries, each gets 90 %.
        counted_members = self._client.addresses() if feeder.held >= 0 else ()
        expected_entries = max(len(feeder.hot_set), 1)
        shares = tuple(
            (member_id, messages_by_member[member_id] * feeder.held // expected_entries)
            for member_id in counted_members
        )
        last_complete_s = max(self._complete_s, feeder.complete_s)
        return MapReport(shares=shares, unverified_s=self._loop.time() - last_complete_s)


def feeder_of(cluster: HazelcastCluster, listed: Sequence[str], visible: Collection[str]) -> str | None:
    """Choose which of the `listed` logging nodes copies the journal into the Hazelcast map; None if there are none.

    `visible` has the addresses of the Hazelcast members that the caller can reach. The first node whose own member is
    among them is chosen, so that each side of a network split feeds its own map. If there is no such node, the first
    listed one is chosen.
    """
    for node in listed:
        if cluster.member_of.get(node) in visible:
            return node
    return listed[0] if listed else None
