"""Spreads the *roster*, the list of a cluster's hosts, between the registries that `threefold serve` runs.

Each registry regularly sends its roster to all the others, and merges their answers into its own. Merging gives the
same result in any order, so the hosts come to agree without a leader. The disk and the network are injected.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Never

import structlog

from common.cluster.host_roster import Roster, ports_of
from common.cluster.process_cluster_id import ProcessIdentity
from common.errors import FatalError, PeerError
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import Code, failure
from common.protocol.roster_exchange import HostEntry, HostsShared, ShareHosts
from common.rpc.client import AsyncTransport, expected
from registry.service_directory import Directory

log = structlog.get_logger()

GOSSIP_S = 1.0  # The time between two rounds while a host may have another roster; a change starts one at once.
# The time between two rounds while all have the same; a host that starts, or has a change, calls the others.
AGREED_S = 30.0
NOTIFY_S = 60.0  # how long a removed host is told about it; later its address may belong to another cluster
SHARE_S = 1.0  # timeout of one exchange, which may include a flush


class Gossip:
    """Exchanges the roster with every other host, and keeps the directory of this registry up to date.

    Args:
        roster: the stored roster of this host.
        cluster: the name of the cluster.
        directory: answers all other requests.
        transport: sends requests to the other registries.
        store: writes a roster to the disk, or raises FatalError. A roster is used and passed on only after that.
        identity: this registry's identity; its cluster id is stored in the roster.
    """

    def __init__(
        self,
        roster: Roster,
        cluster: str,
        directory: Directory,
        transport: AsyncTransport,
        store: Callable[[Roster], None],
        *,
        identity: ProcessIdentity | None = None,
    ) -> None:
        self.roster = roster
        self._cluster = cluster
        self._directory = directory
        self._transport = transport
        self._identity = identity
        self._store = store
        self._changed = asyncio.Event()
        self._last_error = ""
        self._unaware_s: dict[str, float] = {}  # removed hosts that may not know it yet, and since when
        directory.use_roster(roster)
        if identity:
            identity.on_change = lambda _id: self._merge(())

    async def handle(self, request: Request) -> Reply:
        """Merge the hosts of a ShareHosts request, and reply with the roster. Other requests go to the directory.

        `request.keep` is the number of active hosts that must remain, which guards against two concurrent removals.
        """
        if not isinstance(request, ShareHosts):
            return await self._directory.handle(request)

        # Refuse a sender of another cluster, and a removal that would leave too few hosts. A request without hosts only
        # reads the roster.
        if request.cluster != self._cluster:
            return failure(Code.FORBIDDEN, f"it belongs to the cluster {self._cluster!r}, not {request.cluster!r}")
        if request.hosts and not self.roster.overlaps(request.hosts):
            return failure(Code.FORBIDDEN, "it belongs to another cluster, with other hosts")

        if request.keep and len(self.roster.merged(request.hosts).active) < min(request.keep, len(self.roster.active)):
            return failure(Code.FORBIDDEN, "another host was removed at the same time")

        if request.hosts and (error := self._merge(request.hosts)):
            return failure(Code.FAILED, error)
        return HostsShared(hosts=self.roster.entries, invited=self.roster.invited)

    async def run(self) -> Never:
        """Exchange the roster with all hosts until cancelled: often while something is unsettled, otherwise rarely.

        Removed hosts that may not know of their removal, and invited hosts that have not joined yet, are included.
        """
        while True:
            self._changed.clear()
            self._merge(())  # stores a cluster id for which the disk had no room

            # A removed host is told about its removal for at most NOTIFY_S.
            since_s = asyncio.get_running_loop().time() - NOTIFY_S
            self._unaware_s = {host: at_s for host, at_s in self._unaware_s.items() if at_s > since_s}

            # Share the roster with each other host once. `agreements` says for each whether it has the same one.
            hosts = dict.fromkeys((*self.roster.active, *self._unaware_s, *self.roster.awaited))
            agreements = await asyncio.gather(*(self._share(host) for host in hosts if host != self.roster.own))
            is_settled = all(agreements) and not (self._last_error or self._unaware_s or self.roster.awaited)

            # Wait for the next round, which a change of the roster starts at once.
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(AGREED_S if is_settled else GOSSIP_S):
                    await self._changed.wait()

    async def _share(self, host: str) -> bool:
        """Exchange the roster with one host, and return whether both now have the same one."""
        registry, request = ports_of(host).registry, ShareHosts(cluster=self._cluster, hosts=self.roster.entries)
        with contextlib.suppress(PeerError):  # the status reports hosts that do not answer
            reply = await self._transport.call(registry, request, timeout_s=SHARE_S)
            their_entries = expected(registry, reply, HostsShared).hosts
            self._merge(their_entries)

            # A removed host whose own roster shows its removal knows about it, and need not be contacted again.
            if any(entry.removed and entry.address == host for entry in their_entries):
                self._unaware_s.pop(host, None)
            return their_entries == self.roster.entries
        return False

    def _merge(self, entries: Sequence[HostEntry]) -> str:
        """Merge host entries and the current cluster id into the roster, store it, and begin to use it.

        Return the reason if that failed, and otherwise "".
        """
        try:
            roster = self.roster.merged(entries).with_any_host()
            if self._identity:
                roster = replace(roster, cluster_id=self._identity.profile.cluster_id)
            if roster == self.roster:
                return ""
            self._store(roster)
        except FatalError as error:
            if str(error) != self._last_error:
                log.warning("the list of hosts cannot be updated", reason=str(error))
                self._changed.set()  # the next round tries again
            self._last_error = str(error)
            return str(error)
        if roster.entries != self.roster.entries:
            log.info("the hosts have changed", hosts=roster.active)

        # A host that was just removed may not know that, so `run` keeps contacting it for a while.
        removed = [host for host in self.roster.active if host not in roster.active]
        self._unaware_s |= dict.fromkeys(removed, asyncio.get_running_loop().time())

        # Begin to use the new roster.
        self.roster, self._last_error = roster, ""
        self._directory.use_roster(roster)
        if self._identity:
            self._identity.use_roster(roster)
        self._changed.set()
        return ""
