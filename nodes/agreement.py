"""The settings of topics on which all hosts agree.

A removal reaches every disk, so the configuration of one host must not be enough for it. A process never changes its
settings, so each member of the in-sync set is asked once.
"""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import NamedTuple, TypeVar

import msgspec

from common.cluster.settings import UNDECLARED, agreed_settings
from common.config import TopicSettings
from common.errors import PeerError, StoreError
from common.protocol.admin import TOPIC_SETTINGS
from common.protocol.messages import Lookup, LookupResult
from common.protocol.replication import Identity
from common.rpc.client import Network
from nodes.replication.runtime import Replicator
from nodes.storage.journal import SqliteJournal

TIMEOUT_S = 1.0  # for a peer that is asked for its settings
RETRY_S = 1.0  # pause before a silent peer is asked again, or a failed write of the answers is repeated

T = TypeVar("T")
Declared = Mapping[str, TopicSettings]  # by the name in records


class Answer(NamedTuple):
    """The settings of one process of a peer."""

    incarnation: int  # 0 if the answer is from before this node's restart, or from a peer that was not in sync
    topics: Declared


class Agreement:
    """Compares the topics of this node with those of its peers.

    The last answer of a peer counts until it gives another one or is removed from the cluster, and one that has never
    answered agrees to no limit. So a node that is cut off, or restarts alone, applies only the limits that all had.

    Args:
        topics: the settings of this node, as in `Config.all_topics`.
        replicator: has the in-sync set.
        peers: host:port of the other nodes of the cluster; the caller may change the list.
        journal: keeps the last answers of these peers across a restart.
    """

    def __init__(
        self, topics: Declared, replicator: Replicator, network: Network, peers: Sequence[str], journal: SqliteJournal
    ) -> None:
        self.topics = topics
        self._replicator, self._network, self.peers = replicator, network, peers
        self._journal = journal
        stored = _decoded(journal.peer_topics, dict[str, Declared])
        self._answers = {address: Answer(0, stored[address]) for address in peers if address in stored}
        self._configured = set(peers)  # all that `peers` has had, to tell a removed host from an unlisted node
        self._asking: asyncio.Future[list[None]] | None = None

    async def settings(self) -> dict[str, TopicSettings]:
        """The agreed settings of `default` and of each topic that any node declares; others are UNDECLARED.

        A limit is 0 unless all nodes have the same value for it, and a topic is erasable only if it is on all of them.
        A node that does not answer agrees to nothing. `default` is always erasable.
        """
        await self.ask_members()
        return self.known_settings()

    def known_settings(self) -> dict[str, TopicSettings]:
        """`settings` by the answers so far."""
        names = dict.fromkeys(topic for topics in (self.topics, *self._of_peers().values()) for topic in topics)
        return {topic: self.of_topic(topic) for topic in names}

    def of_topic(self, topic: str) -> TopicSettings:
        """The `known_settings` of one topic. Use it to check a decision again just before it is appended."""
        nodes = [self.topics, *self._of_peers().values()]
        if self._unasked():
            nodes.append({})
        return agreed_settings(topic, [topics.get(topic, UNDECLARED) for topics in nodes])

    def dissenters(self, topic: str) -> list[str]:
        """The addresses of the peers whose last answers differ from this node's settings of a topic."""
        return [address for address, topics in self._of_peers().items() if topics.get(topic) != self.topics.get(topic)]

    def disputed(self, topic: str) -> list[str]:
        """The names of the settings of a topic on which this node and its `dissenters` differ."""
        nodes = [topics.get(topic, UNDECLARED) for topics in (self.topics, *self._of_peers().values())]
        return [key for key in UNDECLARED.__struct_fields__ if len({getattr(node, key) for node in nodes}) > 1]

    async def ask_members(self) -> None:
        """Ask the members of the in-sync set that have not answered yet; it takes at most TIMEOUT_S."""
        if self._asking is None or self._asking.done():  # all topics share one question
            self._asking = asyncio.gather(*map(self._ask, self._unasked()))
            # If the node stops, nobody awaits it any more, and asyncio would report its cancellation as an error.
            self._asking.add_done_callback(lambda asking: asking.cancelled() or asking.exception())
        await asyncio.shield(self._asking)

    def answer(self) -> LookupResult:
        """The answer to a peer that asks for the settings of this node."""
        return LookupResult(name=TOPIC_SETTINGS, values=(msgspec.json.encode(self.topics).decode(),))

    async def run(self) -> None:
        """Ask each new member at once, so that it is remembered however soon it leaves; until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                members = self._replicator.core.in_sync.members
                # A node on a full disk may be unable to join, but its new limit must count, or nothing would make room.
                for peer in (absent := sorted(set(self.peers) - {member.address for member in members})):
                    tasks.create_task(self._ask(Identity(peer, 0)))
                await self.ask_members()
                is_complete = await self._store_answers() and not (absent or self._unasked())
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(None if is_complete else RETRY_S):
                        await self._replicator.until(lambda: self._replicator.core.in_sync.members != members)  # noqa: B023

    async def _store_answers(self) -> bool:
        """Write the answers into the journal; False if that has failed."""
        peers = {address: answer.topics for address, answer in self._answers.items() if address in self.peers}
        text = msgspec.json.encode(peers, order="sorted").decode() if peers else ""
        try:
            if text != self._journal.peer_topics:
                await self._journal.store_peer_topics(text)
        except StoreError:  # the status reports a journal that cannot be written
            return False
        return True

    def _unasked(self) -> list[Identity]:
        """The other members of the in-sync set whose present processes have not answered."""
        core = self._replicator.core
        answered = {Identity(address, answer.incarnation) for address, answer in self._answers.items()}
        others = (member.identity for member in core.in_sync.members if member.address != core.replica.own)
        return [identity for identity in others if identity not in answered]

    def _of_peers(self) -> dict[str, Declared]:
        """The last settings of each peer that counts, by address."""
        members = {member.address for member in self._replicator.core.in_sync.members}
        self._configured.update(self.peers)
        removed = self._configured.difference(self.peers, members)
        answers = {address: answer.topics for address, answer in self._answers.items() if address not in removed}
        for address in (address for address in self.peers if address not in answers and address not in members):
            answers[address] = {topic: TopicSettings(erasable=own.erasable) for topic, own in self.topics.items()}
        return answers

    async def _ask(self, peer: Identity) -> None:
        with contextlib.suppress(PeerError):
            reply = await self._network.call(peer.address, Lookup(name=TOPIC_SETTINGS), timeout_s=TIMEOUT_S)
            has_joined = any(member.address == peer.address for member in self._replicator.core.in_sync.members)
            if isinstance(reply, LookupResult) and (peer.incarnation or not has_joined):
                topics = _decoded("".join(reply.values), dict[str, TopicSettings])
                self._answers[peer.address] = Answer(peer.incarnation, topics)


def _decoded(text: str, kind: type[dict[str, T]]) -> dict[str, T]:
    """A JSON object; empty if there is no text, or if a later version has written it."""
    try:
        return msgspec.json.decode(text, type=kind)
    except msgspec.DecodeError:
        return {}
