"""One replication core whose peers, disk, registry, clients and clock are driven by a test."""

from common.protocol.log_message import Message, VectorEntry
from common.protocol.replication import (
    Admit,
    Heartbeat,
    Identity,
    InSyncSet,
    Join,
    Member,
    Record,
    Renewed,
    ReplicaState,
    Replicate,
    Replicated,
    Standing,
)
from nodes.replication.core.effects import (
    AnswerPeer,
    AskRegistries,
    Commit,
    FinishAppend,
    Forward,
    Send,
)
from nodes.replication.core.idempotency_keys import KeyedAppend
from nodes.replication.core.state_machine import DEFAULT, Core
from nodes.storage.value_types import Opened

A, B, C = ADDRESSES = ("a:1", "b:1", "c:1")
INCARNATION = {A: 1, B: 2, C: 3}
NEVER_S = float("-inf")
TOKEN = "token"  # noqa: S105 - the name of the one request of a client in a test


def identity(address):
    """The identity of the replica at an address."""
    return Identity(address, INCARNATION[address])


def set_of(term, *listed, joining=(), since=1):
    """An in-sync set with listed and with joining members, which have been in it since one term."""
    members = [Member(one, INCARNATION[one], since, listed=True) for one in listed]
    members += [Member(one, INCARNATION[one], since, listed=False) for one in joining]
    return InSyncSet(term, tuple(sorted(members)))


def id_of(number):
    """The message id with a number."""
    return f"01900000-0000-7000-8000-{number:012}"


def vector(versions):
    """A version vector, given by the addresses of the origins."""
    return tuple(VectorEntry(INCARNATION[address], upto) for address, upto in versions.items())


def _listed(in_sync):
    return tuple(one.address for one in in_sync.listed)


class DrivenCore:
    """The core of replica B among A, B and C. Commits succeed at once, unless `disk_waits` is set.

    Attributes:
        effects: the effects since `clear_effects`, without commits.
        commits: the commits that wait for the disk.
    """

    def __init__(self, *, opened=None, settings=DEFAULT):
        self.now_s = 100.0
        self.core = Core(B, opened or Opened(INCARNATION[B]), ADDRESSES, settings, now_s=self.now_s)
        self.effects = []
        self.commits = []
        self.disk_waits = False
        self._tokens = self._ids = 0

    @classmethod
    def in_sync(cls, term=5, settings=DEFAULT):
        """B in an in-sync set with A and C, each of which has reported an empty vector."""
        driven = cls(settings=settings)
        driven.registry_renews(set_of(term, A, B, C))
        for peer in (A, C):
            driven.beats(peer, set_of(term, A, B, C))
        driven.peers_answer()
        driven.registry_renews(set_of(term, A, B, C))
        driven.clear_effects()
        return driven

    # What the core does

    def run(self):
        """Take effects until there are none."""
        while effects := self.core.take(self.now_s):
            for effect in effects:
                if not isinstance(effect, Commit):
                    self.effects.append(effect)
                elif self.disk_waits:
                    self.commits.append(effect)
                else:
                    self.core.committed(effect, self.now_s)

    def flush(self):
        """Finish the commits that wait, and finish later ones at once."""
        self.disk_waits = False
        commits, self.commits = self.commits, []
        for commit in commits:
            self.core.committed(commit, self.now_s)
        self.run()

    def clear_effects(self):
        """Forget the effects so far, so that a test sees only the later ones."""
        self.effects = []

    def effects_of(self, kind):
        """The effects of one kind."""
        return [effect for effect in self.effects if isinstance(effect, kind)]

    def asked_registries(self, kind):
        """The requests of one kind to the registries."""
        return [effect for effect in self.effects_of(AskRegistries) if isinstance(effect.message, kind)]

    def finished(self):
        """The effects that end appends."""
        return self.effects_of(FinishAppend)

    def outcomes(self):
        """The outcomes of the appends that ended."""
        return [finish.outcome for finish in self.finished()]

    # Time and registry

    def after(self, seconds):
        """Advance the clock, and tick."""
        self.now_s += seconds
        self.core.tick(self.now_s)
        self.run()

    def pass_time(self, seconds, *peers):
        """Let time pass in ticks, while these peers answer."""
        ends_s = self.now_s + seconds - 1e-9
        while self.now_s < ends_s:
            self.after(min(0.1, ends_s - self.now_s + 1e-9))
            self.peers_answer(*peers)

    def registry_renews(self, in_sync, *, standing=Standing.LISTED, others=()):
        """Answer a renewal, as the deciding registry and as others that have other sets."""
        reply = Renewed(registry=1, standing=standing, in_sync=in_sync, live=_listed(in_sync))
        standings = [Standing.LISTED if B in _listed(one) else Standing.OUTSIDE for one in others]
        replies = [
            Renewed(registry=2, standing=found, in_sync=one, live=_listed(one))
            for found, one in zip(standings, others, strict=True)
        ]
        self.core.registry_answered(self._renewal(), reply, self.now_s, renewed_s=self.now_s, others=replies)
        self.run()

    def registry_answers(self, asked, in_sync, *, live):
        """Answer a request as a registry that has this set, of which it lists the addresses in `live`."""
        reply = Renewed(registry=1, standing=Standing.LISTED, in_sync=in_sync, live=live)
        self.core.registry_answered(asked.message, reply, self.now_s, renewed_s=NEVER_S)
        self.run()

    def no_registry(self, asked, *, renewed_s=NEVER_S):
        """Leave a request unanswered; a registry may have received the renewal that was sent at `renewed_s`."""
        self.core.registry_answered(asked.message, None, self.now_s, renewed_s=renewed_s)
        self.run()

    def takes_incarnation(self, incarnation, in_sync):
        """Drop the waiting commits, begin a new incarnation, and let a registry put it into B's place in the set."""
        self.disk_waits, self.commits = False, []
        self.core.begin_incarnation(incarnation, self.now_s)
        self.run()
        members = tuple(one._replace(incarnation=incarnation) if one.address == B else one for one in in_sync.members)
        newer = InSyncSet(in_sync.term + 1, members)
        self.registry_answers(self.asked_registries(Admit)[-1], newer, live=_listed(newer))
        for peer in (A, C):
            self.beats(peer, newer)
        self.peers_answer()

    def _renewal(self):
        return self.core.replica.renewal(self.core.in_sync)

    # Clients

    def append(self, text="text"):
        """Append a message of a client."""
        self._ids += 1
        self.core.append(TOKEN, [Message(id_of(self._ids), text)], self.now_s)
        self.run()

    def append_keyed(self, key, *, text="text", number=1, forwarded=False):
        """Append a message with an idempotency key and the id of a number."""
        entry = Message(id_of(number), text, key=key)
        self.core.append_keyed(KeyedAppend(TOKEN, [entry], forwarded), self.now_s)
        self.run()

    # Peers

    def beats(
        self,
        peer,
        in_sync,
        *,
        has=None,
        commits=None,
        watermark=0,
        wants_watermark=False,
        incarnation=None,
    ):
        """Receive a heartbeat of a peer, or of another process at its address.

        Args:
            peer: the address of the peer.
            in_sync: the in-sync set of the peer.
            has: the version vector of the peer, by the addresses of the origins.
            commits: the same with the records that the peer is committing.
            watermark: the sequence up to which all members have the records of the peer.
            wants_watermark: True if readers at the peer wait for a confirmation of B.
            incarnation: that of another process at the address.
        """
        self._request(
            Heartbeat(
                node=peer,
                incarnation=incarnation or INCARNATION[peer],
                in_sync=in_sync,
                vector=vector(has or {}),
                pending=vector(commits or {}),
                watermark=watermark,
                wants_watermark=wants_watermark,
            )
        )

    def joins(self, peer, *, has=None, term=0):
        """Receive a Join with a request for records from a peer that left the set of a term."""
        self._request(
            Join(
                node=peer,
                incarnation=INCARNATION[peer],
                in_sync=InSyncSet(term, ()),
                vector=vector(has or {}),
                wants_records=True,
                can_serve=True,
            )
        )

    def replicates(self, peer, *, term, origin, upto, after=0, watermark=0):
        """Receive records of an origin from a peer; the answer, or None while the disk waits."""
        records = tuple(
            Record(number, id_of(1_000 * INCARNATION[origin] + number), f"text {number} of {origin}")
            for number in range(after + 1, upto + 1)
        )
        return self._request(
            Replicate(
                node=peer,
                incarnation=INCARNATION[peer],
                term=term,
                origin=INCARNATION[origin],
                after=after,
                upto=upto,
                records=records,
                watermark=watermark,
            )
        )

    def _request(self, message):
        """Receive a request of a peer; the answer, or None while the disk waits."""
        self._tokens += 1
        self.core.request(self._tokens, message, self.now_s)
        self.run()
        return next((effect.message for effect in self.effects_of(AnswerPeer) if effect.token == self._tokens), None)

    def confirms(self, peer):
        """Confirm all records that were sent to a peer."""
        for send in self.effects_of(Send):
            if send.address == peer and isinstance(send.message, Replicate):
                reply = Replicated(
                    node=peer,
                    incarnation=INCARNATION[peer],
                    term=send.message.term,
                    origin=send.message.origin,
                    upto=send.message.upto,
                )
                self.core.answered(peer, send.number, send.message, reply, self.now_s)
        self.run()

    def peers_answer(self, *peers):
        """Answer each heartbeat and Join to these peers, or to all, with an empty vector; see also `confirms`."""
        for send in self.effects_of(Send):
            if send.address in (peers or ADDRESSES) and isinstance(send.message, Heartbeat | Join):
                self.answer(send)
        self.run()

    def answer(self, send, *, has=None):
        """Answer a request to a peer, which is a ready member of the same set and has this vector."""
        assert isinstance(send.message, Heartbeat | Join)
        in_sync = send.message.in_sync
        state = ReplicaState(
            node=send.address,
            incarnation=INCARNATION[send.address],
            ready=True,
            can_serve=True,
            in_sync=in_sync,
            vector=vector(has or {}),
            pending=(),
            watermark=0,
        )
        self.core.answered(send.address, send.number, send.message, state, self.now_s)


def owner_of(driven, key):
    """The owner of a key in the current set of B."""
    driven.clear_effects()
    driven.append_keyed(key)
    return next((owner for forward in driven.effects_of(Forward) for owner in forward.places), B)


def asks_to_be_listed(driven):
    """True if B asks the registry to be listed at its next tick."""
    driven.clear_effects()
    driven.after(0.01)
    return any(
        isinstance(ask.message, Admit) and ask.message.joiner == identity(B) for ask in driven.asked_registries(Admit)
    )


def admitted():
    """B as a joiner in the set of A and C, before they have reported what they had at its admission."""
    driven = DrivenCore()
    driven.registry_renews(set_of(4, A, C), standing=Standing.OUTSIDE)
    driven.after(0.3)
    driven.peers_answer()
    driven.registry_renews(set_of(5, A, C, joining=[B], since=5), standing=Standing.JOINING)
    driven.clear_effects()
    return driven
