"""Collects the topic settings of all hosts, and derives the retention limits that are *in force*.

Retention deletes on all nodes, so a mistake in the configuration of one host must not be enough for that. For each
limit, the most generous value of any host applies. An operator can *confirm* other limits in the name of a host that is
down. A process never changes its settings, so each member of the in-sync set is asked once after each of its starts.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence

import msgspec
import structlog

from common.cluster.settings_comparison import UNDECLARED, format_limit, settings_in_force
from common.errors import PeerError, StoreError
from common.protocol.admin import HOST_SETTINGS, AbsentHost, ConfirmLimits
from common.protocol.replication import Identity
from common.protocol.requests_and_replies import Code, Failure, Lookup, LookupResult, failure
from common.rpc.client import Network
from common.topics import TopicSettings, shown_name
from nodes.replication.io_runtime import Replicator
from nodes.storage.interface import Journal
from nodes.topics import remembered_host_settings
from nodes.topics.remembered_host_settings import Declared, KnownHost

log = structlog.get_logger()

TIMEOUT_S = 1.0  # for a peer that is asked for its settings
RETRY_S = 1.0  # pause before a silent peer is asked again, or a failed write of the answers is repeated
OWN = ""  # stands for the address of the node that answers a Lookup of HOST_SETTINGS


class Agreement:
    """Knows the settings of all hosts, and derives those in force.

    The last answer of a peer counts until it gives another one or is removed from the cluster, or until an operator
    confirms other limits in its name. A peer that no node has ever heard from counts as having no limits. So a node
    that is cut off, or restarts alone, removes nothing that another host would keep.

    Args:
        topics: the settings of this node, as in `Config.all_topics`.
        replicator: has the in-sync set.
        peers: host:port of the other nodes of the cluster; the caller may change the list.
        journal: keeps what is known about these peers across a restart.
    """

    def __init__(
        self, topics: Declared, replicator: Replicator, network: Network, peers: Sequence[str], journal: Journal
    ) -> None:
        self.topics = topics
        self.peers = peers
        self._replicator = replicator
        self._network = network
        self._journal = journal
        stored = remembered_host_settings.from_stored(journal.cluster.peer_topics)
        self._known = {address: stored[address] for address in peers if address in stored}
        self._answered_incarnations: dict[str, int] = {}  # by address: the last that answered as a member
        self._ever_configured_peers = set(peers)  # to tell a removed host from an unlisted node
        self._asking: asyncio.Future[list[bool]] | None = None  # the last round of questions, which callers share
        self._storing = asyncio.Lock()

    # The settings in force

    async def settings(self) -> dict[str, TopicSettings]:
        """The settings in force for `default` and for each topic that any host declares; others are UNDECLARED."""
        await self.ask_members()
        return self.known_settings()

    def known_settings(self) -> dict[str, TopicSettings]:
        """`settings` by the answers so far."""
        names = dict.fromkeys(topic for topics in (self.topics, *self._peer_settings().values()) for topic in topics)
        return {topic: self.of_topic(topic) for topic in names}

    def of_topic(self, topic: str) -> TopicSettings:
        """Return the settings in force for one topic, by the answers so far.

        Use it to check a decision again just before it is appended.
        """
        hosts = [self.topics, *self._peer_settings().values()]
        if self._unanswered_members():  # a member may have restarted with any settings
            hosts.append({})
        return settings_in_force(topic, [topics.get(topic, UNDECLARED) for topics in hosts])

    def is_lone(self) -> bool:
        """True if the cluster has no other host, or an operator has confirmed limits in the name of each."""
        return all(peer in self._known and self._known[peer].is_confirmed for peer in self.peers)

    # For the status

    def dissenters(self, topic: str) -> list[str]:
        """The addresses of the peers whose last answers differ from this node's settings of a topic."""
        return [
            address for address, topics in self._peer_settings().items() if topics.get(topic) != self.topics.get(topic)
        ]

    def absent_hosts(self, topic: str) -> list[AbsentHost]:
        """List the peers outside the in-sync set, each with the settings of a topic that count for it."""
        members = self._members()
        return [
            AbsentHost(
                address=address,
                settings=topics.get(topic, UNDECLARED),
                is_known=address in self._known,
                is_confirmed=address in self._known and self._known[address].is_confirmed,
            )
            for address, topics in self._peer_settings().items()
            if address not in members
        ]

    # Requests

    def answer(self) -> LookupResult:
        """The answer to a Lookup of HOST_SETTINGS."""
        hosts = {OWN: KnownHost(self.topics, self._journal.opened.incarnation), **self._known_peers()}
        return LookupResult(name=HOST_SETTINGS, values=(msgspec.json.encode(hosts).decode(),))

    async def confirm(self, request: ConfirmLimits) -> Failure | None:
        """Record an operator's limits for a host that is down. They count until the host answers again.

        Return None on success, or a refusal if the host is unknown or running, or if a topic is not configured here.

        Raises:
            StoreError: they could not be stored, and nothing has changed.
        """
        host = request.host
        if host not in self._peer_settings():
            return failure(Code.FORBIDDEN, f"{host} is not another logging node of this cluster")
        for limit in request.limits:
            if limit.topic not in self.topics:
                return failure(Code.FORBIDDEN, f"the topic {shown_name(limit.topic)} is not in its configuration")

        # The host must be down: not in the in-sync set, and not answering now.
        running_refusal = failure(Code.FORBIDDEN, f"{host} is running: change its own configuration, and restart it")
        if host in self._members() or await self._ask(Identity(host, 0)):
            return running_refusal

        # Apply the limits to what is known about the host, and store that before it takes effect.
        async with self._storing:
            before = self._known.get(host)
            confirmed = (before or KnownHost(self._without_limits())).after_confirmation(request.limits)
            await self._journal.cluster.store_peer_topics(
                remembered_host_settings.to_stored(self._known_peers() | {host: confirmed})
            )
            if self._known.get(host) is not before:  # it has answered meanwhile, and `run` stores that
                return running_refusal
            self._remember(host, confirmed)
        limits = " ".join(map(format_limit, request.limits))
        log.warning("an operator has confirmed limits of retention for a host that is down", host=host, limits=limits)
        return None

    # Learning the settings of peers

    async def assume(self, hosts: Mapping[str, KnownHost]) -> bool:
        """Let these settings count for the peers that have never answered. Return False if they cannot be stored."""
        self._known = {address: hosts[address] for address in self.peers if address in hosts} | self._known
        return await self._store()

    async def ask_members(self) -> None:
        """Ask the members of the in-sync set that have not answered yet; it takes about TIMEOUT_S at most."""
        if self._asking is None or self._asking.done():  # all topics share one question
            self._asking = asyncio.gather(*map(self._ask, self._unanswered_members()))
            # If the node stops, nobody awaits it any more, and asyncio would report its cancellation as an error.
            self._asking.add_done_callback(lambda asking: asking.cancelled() or asking.exception())
        await asyncio.shield(self._asking)

    async def run(self) -> None:
        """Keep the settings of all peers up to date and stored, until cancelled.

        A new member is asked at once, so that its settings are remembered however soon it leaves. Peers outside the
        in-sync set are asked every RETRY_S.
        """
        core = self._replicator.core
        async with asyncio.TaskGroup() as tasks:
            while True:
                members = core.in_sync.members
                # A node on a full disk may be unable to join, but its new limit must count, or nothing would make room.
                absent = sorted(set(self.peers) - self._members())
                for peer in absent:
                    tasks.create_task(self._ask(Identity(peer, 0)))
                await self.ask_members()
                # If all is known and stored, wait for a change of the members. Otherwise also retry after RETRY_S.
                is_stored = await self._store()
                is_complete = is_stored and not absent and not self._unanswered_members()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(None if is_complete else RETRY_S):
                        await self._replicator.until_membership(lambda: core.in_sync.members != members)  # noqa: B023

    async def _ask(self, peer: Identity) -> bool:
        """Ask a peer for its topic settings and remember them. Return whether it has answered.

        `peer.incarnation` identifies its process, and is 0 if it is not a member of the in-sync set. From a member,
        this node also learns what that member knows about absent hosts.
        """
        try:
            hosts = await self._hosts_known_to(peer.address)
        except PeerError:
            return False
        if hosts is None:
            return False

        # The peer's own settings are under the key OWN. The rest is what it knows about other hosts.
        answer = hosts.pop(OWN, KnownHost({}))

        # `_answered_incarnations` notes which process of a member has answered, so that it is not asked again until it
        # restarts.
        if peer.incarnation:
            self._answered_incarnations[peer.address] = peer.incarnation
            self._merge(hosts)
        # It has joined meanwhile, perhaps after a restart, so this answer may be outdated. It is asked again as a
        # member.
        elif peer.address in self._members():
            return True
        else:
            self._answered_incarnations.pop(peer.address, None)
        before = self._known.get(peer.address)
        self._remember(peer.address, before.after_answer(answer) if before else answer)
        return True

    async def _hosts_known_to(self, peer: str) -> dict[str, KnownHost] | None:
        """Ask a peer for all the settings that it knows, by host. Return None if it refuses, or raise PeerError."""
        reply = await self._network.call(peer, Lookup(name=HOST_SETTINGS), timeout_s=TIMEOUT_S)
        if isinstance(reply, LookupResult):
            return remembered_host_settings.decoded("".join(reply.values), dict[str, KnownHost])
        return None

    def _merge(self, hosts: Mapping[str, KnownHost]) -> None:
        """Learn what a member knows about absent hosts, so that all members apply the same limits.

        This node may have been down, or not yet in the cluster, when such a host last changed its settings.
        """
        absent = set(self.peers) - self._members()
        for address, reported in hosts.items():
            if address in absent:
                known = self._known.get(address)
                self._remember(address, known.merged(reported) if known else reported)

    def _remember(self, address: str, host: KnownHost) -> None:
        has_changed = host != self._known.get(address)
        self._known[address] = host
        if has_changed:
            self._journal.changes.note()  # wakes retention

    async def _store(self) -> bool:
        """Write what is known about the peers into the journal; False if that has failed."""
        async with self._storing:
            text = remembered_host_settings.to_stored(self._known_peers())
            try:
                if text != self._journal.cluster.peer_topics:
                    await self._journal.cluster.store_peer_topics(text)
            except StoreError:  # the status reports a journal that cannot be written
                return False
            return True

    def _members(self) -> set[str]:
        return {member.address for member in self._replicator.core.in_sync.members}

    def _unanswered_members(self) -> list[Identity]:
        """Return the other in-sync replicas that have not told their topic settings since they last started.

        Each start gives a replica a new incarnation, so an earlier answer no longer counts.
        """
        core = self._replicator.core
        others = (member.identity for member in core.in_sync.members if member.address != core.replica.own)
        return [
            identity for identity in others if self._answered_incarnations.get(identity.address) != identity.incarnation
        ]

    def _known_peers(self) -> dict[str, KnownHost]:
        return {address: host for address, host in self._known.items() if address in self.peers}

    def _peer_settings(self) -> dict[str, Declared]:
        """Return the topic settings of each peer by address, leaving out hosts that were removed from the cluster.

        A peer outside the in-sync set that has never answered counts as having no limits, so that nothing is deleted
        against its settings. A member of the set that has never answered is missing from the result; `of_topic`
        accounts for it through `_unanswered_members`.
        """
        members = self._members()

        self._ever_configured_peers.update(self.peers)
        removed = self._ever_configured_peers.difference(self.peers, members)
        settings = {address: host.topics for address, host in self._known.items() if address not in removed}
        for address in self.peers:
            if address not in settings and address not in members:
                settings[address] = self._without_limits()
        return settings

    def _without_limits(self) -> Declared:
        """What counts for a peer that has never answered. It keeps everything, but forbids no erasure."""
        return {topic: TopicSettings(erasable=settings.erasable) for topic, settings in self.topics.items()}
