"""Stops or restarts Hazelcast on this node when its map could otherwise merge with the map of another cluster.

Hazelcast members know nothing of Threefold's cluster ids. Members with the same cluster name merge their maps as soon
as one finds the other, and each keeps trying every address that it has ever known for hours.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Set
from typing import Never

import structlog

from common.cluster.host_roster import RosterFile
from nodes.replication.cluster_id import NodeIdentity

log = structlog.get_logger()

WATCH_S = 1.0  # The time between two checks while Hazelcast is stopped, or waits for its turn to restart.
STAGGER_S = 20.0  # The time between the restarts of two members, in which the first gets its copy of the map again.


async def run_isolated(
    hosts: RosterFile | None, identity: NodeIdentity, work: Callable[[], Awaitable[object]]
) -> Never:
    """Run `work`, a Hazelcast member or client, until cancelled, but keep its map from merging with another cluster's.

    The work is stopped for as long as nodes of another cluster call this node. It is also restarted once after a host
    has been removed, so that it forgets that address, which another cluster may get.
    """
    removed = RemovedHosts(hosts, lambda: identity.foreign_nodes)

    def why_stop() -> str:
        return identity.foreign_calls() or removed.why_restart()

    def wait_for_change() -> Awaitable[object]:
        if removed.is_waiting:  # Nothing signals when this host's turn to restart has come, so poll.
            return asyncio.sleep(WATCH_S)
        return identity.changes.wait()

    await run_unless(why_stop, work, changed=wait_for_change)


async def run_unless(
    why_stop: Callable[[], str],
    work: Callable[[], Awaitable[object]],
    *,
    changed: Callable[[], Awaitable[object]] = lambda: asyncio.sleep(WATCH_S),
) -> Never:
    """Run a member or a client until this is cancelled; stop it for as long as `why_stop` returns a reason.

    `changed` returns when there may be a new reason.
    """

    async def next_reason() -> str:
        while not (reason := why_stop()):
            await changed()
        return reason

    while True:
        running = asyncio.ensure_future(work())
        watching = asyncio.create_task(next_reason())
        try:
            await asyncio.wait([running, watching], return_when=asyncio.FIRST_COMPLETED)
            if running.done():
                running.result()  # raises the exception with which the work has failed
            reason = await watching
        finally:
            watching.cancel()
            running.cancel()
            await asyncio.wait([running, watching])
        log.warning("stopping Hazelcast, so that the maps of two clusters do not merge", reason=reason)
        while why_stop():
            await asyncio.sleep(WATCH_S)


class RemovedHosts:
    """Asks for one restart after each removal of a host, so that a member or client forgets its address.

    The hosts take turns, which keeps the map, unless another cluster has that address already.

    Args:
        hosts: the roster; None without `threefold serve`, where a change of the addresses needs a restart anyway.
        foreign_nodes: returns the addresses of logging nodes that belong to another cluster.
        clock: seconds from any start.
    """

    def __init__(
        self,
        hosts: RosterFile | None,
        foreign_nodes: Callable[[], Set[str]],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._hosts, self._foreign_nodes, self._clock = hosts, foreign_nodes, clock
        self._forgotten = {host.node for host in hosts.roster.removed} if hosts else set()
        self._due_s: float | None = None

    @property
    def is_waiting(self) -> bool:
        """True while a restart waits for its turn."""
        return self._due_s is not None

    def why_restart(self) -> str:
        """Return the reason for a restart if a host was removed and this host's turn has come, and otherwise "".

        Each removal is reported only once.
        """
        if not self._hosts:
            return ""
        roster = self._hosts.roster
        if roster.is_removed:  # this host itself
            return ""

        # `_forgotten` has the removed hosts for which a restart has been done already.
        removed = {host.node for host in roster.removed} - self._forgotten
        if not removed:
            return ""
        if self._due_s is None:
            # The hosts restart one after another, in the order of the roster, so that the map survives. If another
            # cluster already uses the removed address, the maps could merge, so all restart at once.
            turn = 0 if removed & self._foreign_nodes() else roster.active.index(roster.own)
            self._due_s = self._clock() + turn * STAGGER_S
        if self._clock() < self._due_s:
            return ""
        self._forgotten = self._forgotten | removed
        self._due_s = None
        return f"{', '.join(sorted(removed))} was removed, so it is restarted without that address"
