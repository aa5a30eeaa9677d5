"""Chooses the cluster id of a logging node together with its peers, and stores it in the node's journal.

A new id is *provisional*, and becomes *final* once every configured node has had it. Nodes compare their *profiles*,
which have their ids, configured addresses and settings. common/cluster/DESIGN.md has the rules.
"""

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Never

import structlog
from msgspec import structs

from common.cluster import cluster_ids
from common.cluster.cluster_id_gate import NetworkGate
from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import Roster
from common.cluster.process_cluster_id import Mismatch, ProcessIdentity
from common.cluster.settings_comparison import why_not_join
from common.errors import FatalError, StoreError
from common.flow_control.async_change_signal import Notifier
from common.flow_control.backoff import Backoff
from common.protocol.cluster_identity import Certainty, Profile
from common.protocol.replication import InSyncSet
from common.protocol.requests_and_replies import Failure
from nodes.storage.interface import Journal

log = structlog.get_logger()

BACKOFF = Backoff(0.05, 1.0)  # The pauses between two rounds of asking the peers.


@cache
def draw_id() -> str:
    """The id of a new cluster. It stays the same in a process, which reopens a journal that had no room for it."""
    return cluster_ids.new_id(time.time(), secrets.randbits(cluster_ids.RANDOM_BITS))


class NodeIdentity(ProcessIdentity):
    """The identity of a logging node.

    Args:
        profile: this node's profile, with the id in hosts.json if there is one.
        journal: has the id of its last start.
        roster: the hosts, if `threefold serve` runs this node.
        draw: returns a new id.
        clock: seconds from any start.

    Attributes:
        changes: notified of a new roster and of each call of another cluster. Notify it of each new in-sync set.
        foreign_nodes: the configured nodes that had another id when they last answered.
        opened: the content of the journal; a copy from another cluster forgets its peers, so that it never calls them.
    """

    def __init__(
        self,
        profile: Profile,
        journal: Journal,
        roster: Roster | None = None,
        *,
        draw: Callable[[], str] = draw_id,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__(profile, clock)
        self._journal, self._draw = journal, draw
        self.changes = Notifier()
        # `_active` has the nodes that must all have the id before it is final. If the configuration names only this
        # node, or has a default list that does not include it, the real list comes later from a registry.
        is_default = profile.nodes == cluster_ids.DEFAULT_NODES and profile.address not in profile.nodes
        self._lacks_nodes = not roster and (is_default or profile.nodes == (profile.address,))
        if roster:
            self._active = roster.nodes
        else:
            self._active = () if self._lacks_nodes else profile.nodes
        self.foreign_nodes: set[str] = set()
        self._refusal = ""  # why this node must not join the cluster that it has found

        # `holder` is the address at which the journal was last used. If that is outside this cluster, the journal is a
        # copy: it must not contact the in-sync set of the original, and gets a new id.
        is_copy = journal.cluster.holder not in (profile.address, *profile.nodes)
        self.opened = replace(journal.opened, in_sync=None) if is_copy else journal.opened
        self.hold(
            cluster_ids.id_at_start(
                journal.cluster.cluster_id, is_copy=is_copy, of_host=profile.cluster_id, fresh=draw()
            )
        )

    @property
    def held(self) -> ClusterId:
        return ClusterId(self.profile.cluster_id, self.profile.certainty)

    def use_roster(self, roster: Roster) -> None:
        """Also ask the nodes of the roster from now on."""
        super().use_roster(roster)
        self._active = roster.nodes
        self.changes.notify()

    def refusal(self, mismatch: Mismatch) -> Failure:
        self.changes.notify()
        return super().refusal(mismatch)

    def sources(self, other: str = "") -> Sequence[str]:
        """Return the addresses to ask for their cluster ids: the configured peers, or none once the id is final.

        A node that is not in the configuration may know no peers, so it asks the registries too.
        """
        del other  # a caller cannot make itself a source
        own = self.profile
        if own.certainty is Certainty.FINAL:
            return ()
        peers = [node for node in self._active if node != own.address]
        return peers if own.address in self._active else [*peers, *own.registries]

    def learn(self, profiles: Sequence[Profile]) -> None:
        """Adopt the best id in the peers' profiles, unless this node is new and its settings would harm them."""
        own_profile = self.profile
        # An id stays provisional for as long as a host is dead, so a node may have messages and still be open to
        # another id. To keep it from merging with a foreign cluster, it then listens only to peers that list it, or
        # that have the same founders or a matching list of nodes.
        if self._journal.last_arrival():
            profiles = [
                peer
                for peer in profiles
                if own_profile.address in peer.nodes or cluster_ids.have_common_origin(own_profile, peer)
            ]
        chosen = cluster_ids.id_for_node(own_profile, profiles, self._active)

        # An empty node that is about to adopt another id is joining that cluster. If its settings conflict with the
        # cluster's, it keeps the reason in `_refusal`, and `_ask` then ends the process.
        if chosen.text != own_profile.cluster_id and not self._journal.opened.vector:
            cluster = [profile.settings for profile in profiles if profile.cluster_id == chosen.text]
            self._refusal = self._refusal or why_not_join(own_profile.settings, cluster)
        if not self._refusal:
            self.hold(chosen)

    def introduced(self, profile: Profile) -> None:
        """Consider adopting the id of a node that has contacted this one, and may not be in its configuration.

        That node may have been added by hand or during a split. Its id counts if it is not final yet, and the two nodes
        have the same founders or a matching list of nodes.
        """
        # Even a final id counts if the caller's cluster was founded by exactly our nodes. Then the founders have lost
        # their disks and started anew, and the caller, which was added later, still has the original id.
        is_refounded = {*profile.founders} == {*self.profile.nodes}
        if is_refounded or (
            profile.certainty is not Certainty.FINAL and cluster_ids.have_common_origin(self.profile, profile)
        ):
            self.learn([profile])

    async def establish(self, gate: NetworkGate) -> None:
        """Take the id of the peers, or else a new one; call this before any other request is sent or answered.

        Raises:
            FatalError: the settings of this new node would harm the cluster.
        """
        await self._ask(gate)
        if not self.profile.cluster_id:
            self.hold(ClusterId(self._draw()))
            self.learn(())  # the id of a single node is final at once
        await self._store()

    async def run(self, gate: NetworkGate, in_sync: Callable[[], InSyncSet]) -> Never:
        """Keep comparing the id with the peers, and store it when it changes. Raises like `establish`.

        Once the id is final, this only contacts the configured nodes that are outside the in-sync set, so that they can
        learn the id, and to notice if they belong to another cluster.
        """

        def absent() -> list[str]:
            present = {self.profile.address, *(member.address for member in in_sync().members)}
            return [node for node in self._active if node not in present]

        pauses = BACKOFF.pauses()
        while True:
            # `_lacks_nodes` means that the list of nodes must still be fetched, and `_is_unstored` that the journal
            # does not have the present id yet. `changes` fires on a new roster, a new in-sync set or a foreign call.
            is_final = self.profile.certainty is Certainty.FINAL
            if is_final and not (self._lacks_nodes or self._is_unstored or absent()):  # nothing is left to do
                await self.changes.wait()
            else:
                await asyncio.sleep(next(pauses))
            await self._ask(gate)
            await self._store()
            if self.profile.certainty is Certainty.FINAL:
                self._note_foreign_nodes(await gate.profiles(absent()))

    async def _ask(self, gate: NetworkGate) -> None:
        """Ask the peers for their ids and adopt the best.

        Raises FatalError if this node must not join their cluster.
        """
        # A node whose configuration names no peers first gets the list of nodes from a registry.
        if self._lacks_nodes and (nodes := await gate.configured_nodes(self.profile.registries)):
            self._lacks_nodes, self._active = False, nodes
            self.profile = structs.replace(self.profile, nodes=nodes)
        self.learn(profiles := await gate.profiles(self.sources()))
        self._note_foreign_nodes(profiles)
        if self._refusal:
            raise FatalError(f"this node cannot join its cluster: {self._refusal}")

    def _note_foreign_nodes(self, profiles: Sequence[Profile]) -> None:
        """Update which of these peers belong to another cluster. What is known of other peers stays."""
        self.foreign_nodes -= {peer.address for peer in profiles}
        self.foreign_nodes |= {peer.address for peer in profiles if peer.cluster_id != self.profile.cluster_id}

    @property
    def _is_unstored(self) -> bool:
        return (self._journal.cluster.cluster_id, self._journal.cluster.holder) != (self.held, self.profile.address)

    async def _store(self) -> None:
        """Store the id. On a full disk it is used all the same: after a restart, the peers have it."""
        if self._is_unstored:
            try:
                await self._journal.cluster.store_cluster_id(held := self.held)
            except StoreError as error:
                log.debug("the cluster id is not stored yet", reason=str(error))
            else:
                log.info("cluster id", cluster_id=held.text, certainty=held.certainty.name.lower())
