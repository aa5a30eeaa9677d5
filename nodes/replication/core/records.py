"""The records of a replica, from acceptance through commit and confirmation to acknowledgement, and their keys."""

import hashlib
import itertools
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from common.ids import time_ms
from common.protocol.content import Message, content_bytes
from common.protocol.replication import Identity, Record, Replicate, Replicated
from nodes.replication.core.effects import AnswerPeer, AppendOutcome, FindKey, FinishAppend, Forward, LoadRecords, Token
from nodes.replication.core.state import Peer, Phase, Replica, covers, merge
from nodes.storage.values import KEY_S, Claim, Range

# Limit of own records kept in memory for peers, to bound memory. A peer that lacks older ones gets them from the disk.
RECENT_RECORDS = 4_000
WAITING_KEYS = 10_000  # limit of appends that wait for a lookup, to bound memory; further ones are refused
FAILED_KEYS = 10_000  # limit of keys remembered after failed commits, to bound memory; the oldest are dropped


class _Append(NamedTuple):
    """An append that waits for its confirmations."""

    upto: int
    token: Token
    message_id: str
    bytes: int


class Records:
    """Numbers own records, stores those of peers, sends what peers lack, and tells what is on all in-sync disks.

    Args:
        replica: the state of this replica.

    Attributes:
        recent: the newest own records, for sending without a read of the journal.
        pending_bytes: bytes of the messages of appends that wait for confirmations.
    """

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self._writes: list[Range] = []
        self._own_writes: list[Record] = []
        self.recent: deque[Record] = deque()
        self._appends: deque[_Append] = deque()
        self._answers: list[tuple[int, int, Token, Replicate]] = []  # answered when the origin's number is stored
        self._unstable: set[int] = set()  # origins with records that are not stable yet
        self._stable: dict[int, int] = {}  # for each origin, the number up to which its records are stable
        self._advanced_s = 0.0  # when the oldest watermark was reached that a waiting peer may lack
        self.pending_bytes = 0

    # Appends

    def append(self, token: Token, entries: Sequence[Message | Record], message_id: str = "") -> None:
        """Number, commit and send messages or records; FinishAppend follows when all in-sync disks have them."""
        replica = self.replica
        number = replica.pending.get(replica.incarnation, 0)
        size = 0
        for entry in entries:
            number += 1
            record = Record.of(entry, number) if isinstance(entry, Message) else entry._replace(sequence=number)
            self._own_writes.append(record)
            self.recent.append(record)
            size += content_bytes(record)
        replica.pending[replica.incarnation] = number
        self._unstable.add(replica.incarnation)
        self.pending_bytes += size
        self._appends.append(_Append(number, token, message_id, size))

    def fail_appends(self, outcome: AppendOutcome, reason: str) -> None:
        """End all waiting appends with an outcome."""
        for append in self._appends:
            self.replica.effects.append(FinishAppend(append.token, outcome, append.message_id, reason=reason))
        self._appends.clear()
        self.pending_bytes = 0

    @property
    def idle(self) -> bool:
        """True if no append waits."""
        return not self._appends

    # Commits

    def take_writes(self) -> tuple[Range, ...]:
        """The ranges for the next commit: at most `commit_records` and `commit_bytes`, and at least one range."""
        replica, settings = self.replica, self.replica.settings
        if own := tuple(within(self._own_writes, settings.commit_records, settings.commit_bytes)):
            del self._own_writes[: len(own)]
            self._writes.append(Range(replica.incarnation, own[0].sequence - 1, own[-1].sequence, own))
        taken = records = size = 0
        for one in self._writes:
            records, size = records + len(one.records), size + sum(map(content_bytes, one.records))
            if taken and (records > settings.commit_records or size > settings.commit_bytes):
                break
            taken += 1
        writes, self._writes = tuple(self._writes[:taken]), self._writes[taken:]
        return writes

    @property
    def unwritten(self) -> bool:
        """True if there are records to commit."""
        return bool(self._writes or self._own_writes)

    def committed(self, ranges: Sequence[Range]) -> None:
        """Raise the vector for ranges that are on the disk, and answer the peers that wait for them."""
        replica, live = self.replica, self.replica.live_origins()
        for one in ranges:
            replica.vector[one.origin] = max(one.upto, replica.vector.get(one.origin, 0))
            self._unstable.add(one.origin)
            if one.origin not in live:
                for peer in replica.peers.values():
                    peer.origins.add(one.origin)
        waiting = self._answers
        self._answers = []
        for origin, upto, token, request in waiting:
            if replica.vector.get(origin, 0) >= upto:
                self._answer(token, request)
            else:
                self._answers.append((origin, upto, token, request))

    def discard(self) -> None:
        """Drop all uncommitted records after a failed commit."""
        replica = self.replica
        self._writes, self._own_writes = [], []
        self.recent.clear()
        replica.pending = dict(replica.vector)
        for *_, token, request in self._answers:
            self._answer(token, request)
        self._answers = []

    def begin_incarnation(self) -> None:
        """Start numbering again: this replica has a new incarnation."""
        replica = self.replica
        replica.changed.add(replica.incarnation)
        replica.watermark = 0
        for peer in replica.peers.values():
            peer.watermark_sent = peer.watermark_wanted = 0
            peer.has_vector, peer.failing = False, {}

    # Records of peers

    def receive(self, token: Token, request: Replicate) -> None:
        """Accept the records of a peer; it is answered when they are on the disk."""
        replica = self.replica
        sender = replica.in_sync.find(Identity(request.node, request.incarnation))
        if 0 < request.term <= replica.in_sync.term and replica.member() and not sender:
            self._answer(token, request)  # the sender is fenced; the set in the answer says so
            return
        have = replica.pending.get(request.origin, 0)
        if request.after <= have < request.upto:
            new = tuple(record for record in request.records if record.sequence > have)
            self._writes.append(Range(request.origin, have, request.upto, new))
            have = replica.pending[request.origin] = request.upto
            replica.changed.add(request.origin)
            self._unstable.add(request.origin)
        if sender:
            self.learn_watermark(request.incarnation, request.watermark)
        wanted = min(have, request.upto)
        if replica.vector.get(request.origin, 0) >= wanted:
            self._answer(token, request)
        else:
            self._answers.append((request.origin, wanted, token, request))

    def _answer(self, token: Token, request: Replicate) -> None:
        replica = self.replica
        sender = replica.in_sync.find(Identity(request.node, request.incarnation))
        # Without a registry two sets may have one term: a sender that is not in this set gets it at an equal term, too.
        lowest = request.term + 1 if sender else request.term
        newer = replica.in_sync if replica.member() and replica.in_sync.term >= lowest and request.term > 0 else None
        replica.effects.append(
            AnswerPeer(
                token,
                Replicated(
                    node=replica.own,
                    incarnation=replica.incarnation,
                    term=replica.in_sync.term,
                    origin=request.origin,
                    upto=replica.vector.get(request.origin, 0),
                    in_sync=newer,
                ),
            )
        )

    # Confirmations

    def replicated(self, peer: Peer, request: Replicate, reply: Replicated) -> None:
        """Handle a peer's answer to a Replicate; after a gap, send again from where the peer is."""
        peer.vector[reply.origin] = max(reply.upto, peer.vector.get(reply.origin, 0))
        if reply.upto < request.upto:
            peer.sent[reply.origin] = reply.upto

    def learn_watermark(self, origin: int, watermark: int) -> None:
        """Record the watermark of an origin: its records up to this number are on all disks of its in-sync set."""
        if watermark > self.replica.watermarks.get(origin, 0):
            self.replica.watermarks[origin] = watermark
            self._unstable.add(origin)

    def advance(self) -> None:
        """Acknowledge the appends that all members have confirmed, and raise the stable numbers."""
        replica = self.replica
        if self._unstable:
            self._advance_stable()
        if replica.phase is Phase.JOINING or replica.suspended:
            return
        own = replica.incarnation
        confirmed = min([replica.vector.get(own, 0), *(peer.vector.get(own, 0) for peer in replica.members)])
        if confirmed <= self.replica.watermark:
            return
        if not any(map(self.lacks_watermark, replica.members)):
            self._advanced_s = replica.now_s
        self.replica.watermark = confirmed
        self._unstable.add(own)
        self._advance_stable()
        few = replica.too_few()  # replicas may have left since the message was accepted
        outcome = AppendOutcome.UNKNOWN if few else AppendOutcome.STORED
        while self._appends and self._appends[0].upto <= confirmed:
            append = self._appends.popleft()
            self.pending_bytes -= append.bytes
            replica.effects.append(FinishAppend(append.token, outcome, append.message_id, own, append.upto, few))
        while self.recent and (self.recent[0].sequence <= confirmed or len(self.recent) > RECENT_RECORDS):
            self.recent.popleft()

    def _advance_stable(self) -> None:
        """Raise the stable number of each origin to its watermark, or to the lowest number that a member reports."""
        replica = self.replica
        for origin in tuple(self._unstable):
            have = replica.vector.get(origin, 0)
            everywhere = min([have, *(peer.vector.get(origin, 0) for peer in replica.members)])
            watermark = self.replica.watermark if origin == replica.incarnation else replica.watermarks.get(origin, 0)
            stable = max(everywhere if origin != replica.incarnation else 0, min(watermark, have))
            self._stable[origin] = max(stable, self._stable.get(origin, 0))
            if self._stable[origin] >= replica.pending.get(origin, 0):
                self._unstable.discard(origin)

    def is_stable(self, versions: Mapping[int, int]) -> bool:
        """True if all records that the vector covers are on the disks of a whole in-sync set."""
        return all(
            self._stable.get(origin, 0) >= versions.get(origin, 0) for origin in self._unstable if origin in versions
        )

    def recheck(self) -> None:
        """Compute the stable numbers of all origins from the vectors of the members, before this replica serves."""
        self._stable.clear()  # while it was in no set, everything looked stable
        self._unstable.update(self.replica.vector)
        self._advance_stable()

    # Sending

    def pump(self, peer: Peer) -> None:
        """Send a peer the records that it lacks, this replica's own records first, while its window has room."""
        replica = self.replica
        own = replica.incarnation
        if replica.now_s < peer.paused_s or (peer.failing and peer.window):
            return
        while len(peer.window) < replica.settings.window and not peer.loading:
            after = peer.sent.get(own, peer.vector.get(own, 0))
            if after < replica.pending.get(own, 0):
                if self.recent and self.recent[0].sequence <= after + 1:
                    self._replicate(peer, own, after, self._recent_after(after))
                elif after < replica.vector.get(own, 0):
                    self._load(peer, own, after)
                else:
                    return
            elif not self._load_next(peer):
                return

    def _load_next(self, peer: Peer) -> bool:
        """Begin to read records of another origin that a peer lacks; False if it lacks none."""
        replica = self.replica
        while peer.origins:
            origin = min(peer.origins)  # the oldest one, so that the peer receives the log about in its order
            after = peer.sent.get(origin, peer.vector.get(origin, 0))
            if origin != replica.incarnation and after < replica.vector.get(origin, 0):
                self._load(peer, origin, after)
                return True
            peer.origins.discard(origin)
        return False

    def _load(self, peer: Peer, origin: int, after: int) -> None:
        peer.loading = True
        self.replica.effects.append(LoadRecords(peer.address, origin, after, self.replica.vector[origin]))

    def loaded(self, peer: Peer, found: Range) -> None:
        """Send a peer records that were read from the journal, unless others were sent meanwhile."""
        peer.loading = False
        if peer.sent.get(found.origin, peer.vector.get(found.origin, 0)) == found.after:
            self._replicate(peer, found.origin, found.after, found.records, found.upto)

    def _recent_after(self, after: int) -> tuple[Record, ...]:
        """The next own records after a number, as many as fit one Replicate."""
        settings, first = self.replica.settings, self.recent[0].sequence
        following = itertools.islice(self.recent, after + 1 - first, None)
        return tuple(within(following, settings.batch_records, settings.batch_bytes))

    def _replicate(
        self, peer: Peer, origin: int, after: int, records: tuple[Record, ...], upto: int | None = None
    ) -> None:
        replica = self.replica
        upto = records[-1].sequence if upto is None else upto
        peer.sent[origin] = upto
        peer.watermark_sent = replica.watermark
        member = replica.in_sync.find(peer.identity)
        replica.send(
            peer,
            Replicate(
                node=replica.own,
                incarnation=replica.incarnation,
                term=replica.in_sync.term if member else 0,
                origin=origin,
                after=after,
                upto=upto,
                records=records,
                watermark=replica.watermark,
            ),
        )

    # Watermarks that no Replicate carries

    def ask_whether_confirmed(self, versions: Mapping[int, int]) -> bool:
        """Ask listed origins for their watermarks, all members about other origins; False if all were asked already."""
        replica, listed = self.replica, {one.incarnation for one in self.replica.in_sync.listed}
        unconfirmed = {
            origin: upto
            for origin in self._unstable - {replica.incarnation}
            if (upto := versions.get(origin, 0)) > self._stable.get(origin, 0)
        }
        asks = False
        for peer in replica.members:
            wanted = {
                origin: upto
                for origin, upto in unconfirmed.items()
                if origin == peer.incarnation or origin not in listed
            }
            if not covers(peer.asked, wanted):
                merge(peer.asked, wanted.items())
                replica.heartbeat(peer, wants_watermark=True)
                asks = True
        return asks

    def wants_watermark(self, peer: Peer, pending: Mapping[int, int]) -> None:
        """Record up to which own record the readers of a peer wait: what the peer has, or is about to commit."""
        own = self.replica.incarnation
        peer.watermark_wanted = max(peer.vector.get(own, 0), pending.get(own, 0))
        peer.watermark_sent = self.replica.watermark  # the answer to its heartbeat carries it

    def lacks_watermark(self, peer: Peer) -> bool:
        """True if the readers of a peer wait for a watermark that it has not been sent."""
        return peer.watermark_sent < min(peer.watermark_wanted, self.replica.watermark)

    def watermark_due_s(self) -> float | None:
        """The latest time to send the watermark to members whose readers wait for it; None if no reader waits."""
        waits = any(map(self.lacks_watermark, self.replica.members))
        return self._advanced_s + self.replica.settings.watermark_s if waits else None


def within(records: Iterable[Record], most: int, most_bytes: int) -> Iterator[Record]:
    """The first records, at most `most` with at most `most_bytes` of text in total; at least one, however large."""
    size = 0
    for count, record in enumerate(records):
        size += content_bytes(record)
        if count and (count >= most or size > most_bytes):
            return
        yield record


# Idempotency keys


class KeyedAppend(NamedTuple):
    """An append of one message with an idempotency key.

    Attributes:
        token: identifies the append at the runtime.
        entry: the message with its key, and the id under which it is stored if the key is new.
        digest: the digest of the message, by which two messages with one key are compared.
        forwarded: another replica forwarded it to this one, as the owner of the key.
        made_ms: when it arrived at its facade.
    """

    token: Token
    entry: Message
    digest: str
    forwarded: bool
    made_ms: int


class Claims:
    """Appends keyed messages that this replica decides about, and forwards the others to the owners of their keys.

    One replica, the owner, decides about each key, so that each key has one message. Rendezvous hashing among the
    listed replicas chooses it. A key is stored in the record of its message, and so is replicated with it. When the
    in-sync set changes, a new owner may lack records that the previous one accepted. It decides only when it has
    everything that the other members had when they adopted the new set.

    Args:
        replica: the state of this replica.
        records: accepts the messages.
    """

    def __init__(self, replica: Replica, records: Records) -> None:
        self.replica = replica
        self._records = records
        self._waiting: dict[str, list[KeyedAppend]] = {}
        self._count = 0  # of the appends in `_waiting`
        self._looked_up: tuple[int, Phase, bool] | None = None  # the state in which all waiting keys were looked up
        self._finding: dict[str, int] = {}  # keys being looked up, and the term in which the lookup began
        self._uncommitted: dict[str, tuple[int, Claim]] = {}  # accepted keys, with their sequence numbers
        self._failed: dict[str, Claim] = {}  # keys whose commit failed; peers may have them

    def append(self, append: KeyedAppend) -> None:
        """Store a keyed message, under the id of the first message with its key if there is one."""
        if self._count >= WAITING_KEYS:
            self._finish(append, AppendOutcome.REFUSED, f"{WAITING_KEYS} messages wait for a lookup of their keys")
            return
        self._waiting.setdefault(append.entry.key, []).append(append)
        self._count += 1
        self._look_up(append.entry.key)

    def advance(self) -> None:
        """Look up the waiting keys, if what decides about them has changed since they were looked up."""
        state = (self.replica.in_sync.term, self.replica.phase, self.may_decide())
        if state != self._looked_up:
            self._looked_up = state
            for key in tuple(self._waiting):
                self._look_up(key)

    def committed(self) -> None:
        """Forget keys whose records are on the disk: from now on the journal finds them."""
        upto = self.replica.vector.get(self.replica.incarnation, 0)
        while self._uncommitted and (first := next(iter(self._uncommitted.items())))[1][0] <= upto:
            del self._uncommitted[first[0]]

    def commit_failed(self) -> None:
        """Remember the ids of uncommitted keys: a peer may have stored them, so a retry must get the same id."""
        self._failed |= {key: claim for key, (_, claim) in self._uncommitted.items()}
        while len(self._failed) > FAILED_KEYS:
            del self._failed[next(iter(self._failed))]

    def fail(self, reason: str) -> None:
        """Refuse all waiting appends: this replica is not in sync."""
        for appends in self._waiting.values():
            for append in appends:
                self._finish(append, AppendOutcome.REFUSED, reason)
        self._waiting.clear()
        self._count = 0
        self._uncommitted.clear()

    def found(self, key: str, claim: Claim | None, failed: str = "") -> None:
        """Decide about a key that the journal has looked up.

        Args:
            key: the idempotency key.
            claim: its last claim; None if there is none.
            failed: why the lookup failed; "" if it did not.
        """
        if failed:
            self._finding.pop(key, None)
            for append in self._take(key):
                self._finish(append, AppendOutcome.REFUSED, failed)
        elif self._finding.pop(key, -1) != self.replica.in_sync.term or not self.may_decide():
            self._looked_up = None  # if it cannot be looked up now, `advance` does it
            self._look_up(key)
        else:
            for append in self._take(key):
                self._decide(append, self._uncommitted.get(key, (0, claim))[1])

    def may_decide(self) -> bool:
        """True if this replica has everything that the other members had when they adopted the current set."""
        replica = self.replica
        return replica.adopting is None and all(
            peer.target is not None and covers(replica.vector, peer.target) for peer in replica.members
        )

    def _take(self, key: str) -> list[KeyedAppend]:
        appends = self._waiting.pop(key, [])
        self._count -= len(appends)
        return appends

    def _look_up(self, key: str) -> None:
        replica = self.replica
        appends = self._waiting.get(key, [])
        if replica.phase is not Phase.READY or not appends:
            return
        if (owner := self.owner(key)) != replica.own:
            for append in self._take(key):
                if append.forwarded:
                    self._finish(append, AppendOutcome.REFUSED, f"{owner} decides about this idempotency key")
                else:
                    replica.effects.append(Forward(append.token, owner))
        elif key in self._uncommitted:
            for append in self._take(key):
                self._decide(append, self._uncommitted[key][1])
        elif key not in self._finding and self.may_decide():
            self._finding[key] = replica.in_sync.term
            replica.effects.append(FindKey(key))

    def _decide(self, append: KeyedAppend, known: Claim | None) -> None:
        replica, entry = self.replica, append.entry
        claims = (known, self._failed.get(entry.key), Claim(entry.id, append.digest, made_ms=append.made_ms))
        claim = next(claim for claim in claims if claim and append.made_ms - claim.made_ms <= 1_000 * KEY_S)
        if claim.digest != append.digest:
            reason = "this idempotency key came with another message before"
            replica.effects.append(FinishAppend(append.token, AppendOutcome.CONFLICT, claim.message_id, reason=reason))
            return
        arrived_ms = 0 if claim.made_ms == time_ms(claim.message_id) else claim.made_ms
        record = Record.of(entry._replace(id=claim.message_id), 0, replica.in_sync.term, arrived_ms)
        self._records.append(append.token, [record], claim.message_id)
        self._uncommitted[entry.key] = (replica.pending[replica.incarnation], claim)

    def owner(self, key: str) -> str:
        """The address of the listed replica that decides about a key."""
        addresses = [one.address for one in self.replica.in_sync.listed]
        return max(addresses, key=lambda address: hashlib.sha256(f"{address} {key}".encode()).digest())

    def _finish(self, append: KeyedAppend, outcome: AppendOutcome, reason: str) -> None:
        self.replica.effects.append(FinishAppend(append.token, outcome, append.entry.id, reason=reason))
