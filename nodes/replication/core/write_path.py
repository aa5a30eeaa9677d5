"""Takes a replica's records from acceptance through commit and replication to acknowledgement.

A replica numbers the records that it accepts 1, 2, 3 within its *incarnation*, which is one life of the node. That
incarnation is the records' *origin*. A `Range` holds one origin's records with numbers in (after, upto], and a *vector*
maps each origin to the number up to which a replica has its records.

A record is *stable* once every member of the in-sync set has it on disk. Only then is it acknowledged and shown to
readers. Each origin tells its peers its *watermark*, the number up to which its own records are stable. This module
does no I/O: it queues effects for the runtime.
"""

import bisect
import itertools
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from common.protocol.log_message import Message, content_bytes
from common.protocol.packed_batch import Packed, wire_fields
from common.protocol.replication import PackedRecords, Record, Replicate, Replicated
from nodes.replication.core import left_behind_replicas
from nodes.replication.core.effects import AnswerPeer, AppendOutcome, FinishAppend, LoadRecords, Token
from nodes.replication.core.repeats import RepeatedAppends
from nodes.replication.core.state import Peer, Phase, Replica, merge
from nodes.storage.value_types import Range, covers, records_after

# Limit of own records kept in memory for peers, to bound memory. A peer that lacks older ones gets them from the disk.
RECENT_RECORDS = 16_000


class _Append(NamedTuple):
    """An append that waits for its confirmations: its outcome if they arrive, and its size."""

    finish: FinishAppend
    bytes: int


class Records:
    """Numbers new records, stores those of peers, sends peers what they lack, and tracks which records are stable.

    Attributes:
        recent: the newest records that this replica has accepted, kept so that sending them needs no disk read.
    """

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self._writes: list[Range] = []
        self._own_writes: deque[Range] = deque()
        self.recent: deque[Range] = deque()
        self._appends: deque[_Append] = deque()
        self._append_bytes = 0
        self._repeats = RepeatedAppends(replica)
        self._unanswered_replicates: list[
            tuple[int, int, Token, Replicate]
        ] = []  # answered when the origin's number is stored
        self._unstable: set[int] = set()  # origins with records that are not stable yet
        self._stable: dict[int, int] = {}  # for each origin, the number up to which its records are stable
        self._advanced_s = 0.0  # when the oldest watermark was reached that a waiting peer may lack

    # Appends

    @property
    def pending_bytes(self) -> int:
        """The size of the messages that wait for confirmations."""
        return self._append_bytes + self._repeats.pending_bytes

    @property
    def next_sequence(self) -> int:
        return self.replica.pending.get(self.replica.incarnation, 0) + 1

    def append(self, token: Token, entries: Sequence[Message | Record]) -> None:
        """Number and accept messages that have no idempotency keys, or prepared records such as erasures."""
        # A batch that is still in its compact wire form is numbered as a whole, without being unpacked.
        if type(entries) is Packed:
            self.accept(token, PackedRecords(self.next_sequence, entries))
            return
        records = [
            Record.of(entry, number) if isinstance(entry, Message) else entry._replace(sequence=number)
            for number, entry in enumerate(entries, self.next_sequence)
        ]
        self.accept(token, records)

    def accept(
        self, token: Token, records: Sequence[Record], stored_as: Sequence[str] = (), conflicts: Sequence[int] = ()
    ) -> None:
        """Queue records, already numbered from `next_sequence`, to be committed and sent to the members.

        The append ends with a FinishAppend effect once all members have them. For messages with idempotency keys, that
        effect also reports the id under which each is stored (`stored_as`), and the indexes of those whose key was
        already used for other content (`conflicts`).
        """
        self._queue(records)
        origin = self.replica.incarnation
        finish = FinishAppend(token, AppendOutcome.STORED, origin, self.replica.pending[origin], stored_as, conflicts)
        size = total_bytes(records)
        self._appends.append(_Append(finish, size))
        self._append_bytes += size

    def accept_with_repeats(
        self, token: Token, records: Sequence[Record], stored_as: Sequence[str], conflicts: Sequence[int]
    ) -> None:
        """Like `accept`, for an append in which some or all messages repeat earlier ones, and so have no record."""
        if records:
            self._queue(records)
        self._repeats.add(token, stored_as, conflicts, total_bytes(records))

    def _queue(self, records: Sequence[Record]) -> None:
        origin = self.replica.incarnation
        upto = self.next_sequence + len(records) - 1

        # The same range goes into two queues: `_own_writes` for the disk, and `recent` for sending to the peers.
        self._own_writes.append(Range(origin, upto - len(records), upto, records))
        self.recent.append(self._own_writes[-1])
        self.replica.pending[origin] = upto
        self._unstable.add(origin)

    def fail_appends(self, outcome: AppendOutcome, reason: str) -> None:
        """End all waiting appends with an outcome."""
        for finish in [*(append.finish for append in self._appends), *self._repeats.take_all()]:
            self.replica.effects.append(FinishAppend(finish.token, outcome, reason=reason))
        self._appends.clear()
        self._append_bytes = 0

    @property
    def idle(self) -> bool:
        """True if no append waits."""
        return not (self._appends or self._repeats)

    # Commits

    def take_writes(self) -> tuple[Range, ...]:
        """Remove and return the ranges for the next commit.

        They stay within `commit_records` and `commit_bytes`, except that the first range is always taken. A joiner
        that is not admitted yet takes all that its source may have in flight, because on a slow disk it gains on the
        members only if it needs fewer flushes than they do.
        """
        replica = self.replica
        settings = replica.settings
        # `_writes` has the ranges that peers have sent. The next part of this replica's own records joins them.
        if self._own_writes:
            after = self._own_writes[0].after
            own_records = first_records_after(self._own_writes, after, settings.commit_records, settings.commit_bytes)
            upto = after + len(own_records)
            self._writes.append(Range(replica.incarnation, after, upto, own_records))
            drop_upto(self._own_writes, upto)
        if len(self._writes) == 1:  # the usual case needs no sizes
            return (self._writes.pop(),)

        # Count how many ranges from the front of the queue fit into one commit.
        factor = 1 if replica.member() else settings.max_in_flight
        max_records, max_bytes = factor * settings.commit_records, factor * settings.commit_bytes
        taken = record_count = size_bytes = 0
        for write in self._writes:
            record_count += len(write.records)
            size_bytes += total_bytes(write.records)
            if taken and (record_count > max_records or size_bytes > max_bytes):
                break
            taken += 1
        writes = tuple(self._writes[:taken])
        self._writes = self._writes[taken:]
        return writes

    @property
    def unwritten(self) -> bool:
        return bool(self._writes or self._own_writes)

    def committed(self, ranges: Sequence[Range]) -> None:
        """Record that some ranges are now on disk, and confirm them to the peers that sent them."""
        replica, live = self.replica, self.replica.live_origins()
        for written in ranges:
            # Advance the vector to the end of the range; it never goes back.
            added = max(written.upto - replica.vector.get(written.origin, 0), 0)
            replica.vector[written.origin] = replica.vector.get(written.origin, 0) + added

            # A set that was started without some replica may be replaced by it while the set is idle, which means that
            # its record count still equals `inherited.records`. Alert state and retention cut-offs, which the cluster
            # writes by itself, must not end that, so they raise both counts.
            if replica.inherited.passed_over and left_behind_replicas.is_bookkeeping(written.records):
                replica.inherited = replica.inherited._replace(records=replica.inherited.records + added)
            self._unstable.add(written.origin)

            # An origin that has ended cannot send its records itself, so this replica offers them to its peers.
            if written.origin not in live:
                for peer in replica.peers.values():
                    peer.origins.add(written.origin)

        # Answer the Replicate requests whose records are all on disk now. The others keep waiting.
        waiting = self._unanswered_replicates
        self._unanswered_replicates = []
        for origin, upto, token, request in waiting:
            if replica.vector.get(origin, 0) >= upto:
                self._answer(token, request)
            else:
                self._unanswered_replicates.append((origin, upto, token, request))

    def discard(self) -> None:
        """Drop all uncommitted records after a failed commit."""
        replica = self.replica
        self._writes = []
        self._own_writes.clear()
        self.recent.clear()
        replica.pending = dict(replica.vector)

        # Peers that wait for a confirmation of the dropped records are told how far the disk really got.
        for *_, token, request in self._unanswered_replicates:
            self._answer(token, request)
        self._unanswered_replicates = []

    def begin_incarnation(self) -> None:
        """Reset what refers to this replica's own sequence numbers, which start at 1 again in its new incarnation.

        The peers see a new incarnation as a restart and forget our vector, so it must be sent to them in full again.
        """
        replica = self.replica
        replica.changed.add(replica.incarnation)
        replica.watermark = 0
        for peer in replica.peers.values():
            peer.watermark_sent = peer.watermark_wanted = 0
            peer.has_vector, peer.failing = False, {}

    # Records of peers

    def receive(self, token: Token, request: Replicate) -> None:
        """Queue the new records in a peer's Replicate for a commit. The peer is answered once they are on disk.

        Records that would leave a gap are ignored. The answer then tells the peer from where to send again.
        """
        replica = self.replica
        sender = replica.in_sync.find((request.node, request.incarnation))

        # Refuse the records of a sender that was fenced: it is not in our set, and its term is not newer than ours. Two
        # other senders outside the set are accepted. Term 0 means that it shares no set with us, as during a join. A
        # newer term may come from a member that we have not heard of yet.
        if not sender and 0 < request.term <= replica.in_sync.term and replica.member():
            self._answer(token, request)  # The answer carries our set, from which it learns that.
            return

        # Queue the records beyond those received so far, if the request continues them without a gap.
        received_upto = replica.pending.get(request.origin, 0)
        if request.after <= received_upto < request.upto:
            new_records = records_after(request.all_records, received_upto)
            self._writes.append(Range(request.origin, received_upto, request.upto, new_records))
            received_upto = replica.pending[request.origin] = request.upto
            replica.changed.add(request.origin)
            self._unstable.add(request.origin)
        if sender:
            self.learn_watermark(request.incarnation, request.watermark)

        # Answer now if the usable part of the request is on disk already. Otherwise `committed` answers later.
        confirm_upto = min(received_upto, request.upto)
        if replica.vector.get(request.origin, 0) >= confirm_upto:
            self._answer(token, request)
        else:
            self._unanswered_replicates.append((request.origin, confirm_upto, token, request))

    def _answer(self, token: Token, request: Replicate) -> None:
        """Answer a Replicate with how far the origin's records are on disk here.

        If the sender's in-sync set is outdated, the answer also carries ours, so that it adopts that or learns that it
        was fenced.
        """
        replica = self.replica
        # Two replicas that fence each other without a registry both make a set of the next term. So a sender that is
        # not in our set needs to see it even if the terms are equal.
        if replica.in_sync.find((request.node, request.incarnation)):
            is_outdated = request.term < replica.in_sync.term
        else:
            is_outdated = request.term <= replica.in_sync.term
        # A term of 0 says that the sender has no set in common with this replica.
        newer = replica.in_sync if is_outdated and request.term > 0 and replica.member() else None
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
        peer.term = max(peer.term, reply.term)
        peer.vector[reply.origin] = max(reply.upto, peer.vector.get(reply.origin, 0))
        if reply.upto < request.upto:
            peer.sent[reply.origin] = reply.upto

    def learn_watermark(self, origin: int, watermark: int) -> None:
        """Record the watermark of an origin: its records up to this number are on all disks of its in-sync set."""
        if watermark > self.replica.watermarks.get(origin, 0):
            self.replica.watermarks[origin] = watermark
            self._unstable.add(origin)

    def advance(self) -> None:
        """Acknowledge the appends that all members have confirmed."""
        replica = self.replica
        if replica.phase is Phase.JOINING or replica.suspended or replica.is_outdated:
            return
        if self._repeats:
            self._acknowledge(self._repeats.take_confirmed())

        # The watermark is the sequence number up to which the own records are on the disk of every member.
        confirmed = replica.on_all_members(replica.incarnation)
        if confirmed <= replica.watermark:
            return

        # Start the timer for telling the members the new watermark, unless it is running already.
        if self.watermark_due_s() is None:
            self._advanced_s = replica.now_s
        replica.watermark = confirmed
        replica.confirmed_s = replica.now_s
        self._unstable.add(replica.incarnation)

        # Finish the appends up to the new watermark, oldest first.
        finishes = []
        while self._appends and self._appends[0].finish.upto <= confirmed:
            finish, size = self._appends.popleft()
            self._append_bytes -= size
            finishes.append(finish)
        self._acknowledge(finishes)

        # Keep a record in memory only while it is unconfirmed, and among the newest RECENT_RECORDS.
        drop_upto(self.recent, max(confirmed, self.next_sequence - 1 - RECENT_RECORDS))

    def _acknowledge(self, finishes: Sequence[FinishAppend]) -> None:
        """End appends that all members have confirmed, as a success unless too few members are left."""
        if reason := self.replica.why_too_few():
            finishes = [FinishAppend(finish.token, AppendOutcome.UNKNOWN, reason=reason) for finish in finishes]
        self.replica.effects += finishes

    def advance_stable(self) -> None:
        """Work out, for each origin, up to which number its records are stable and may be shown to readers.

        Only readers need these numbers, so it is not done for each append. Call it before the members change.
        """
        replica = self.replica
        for origin in tuple(self._unstable):
            on_disk = replica.vector.get(origin, 0)
            if origin == replica.incarnation:
                stable = min(replica.watermark, on_disk)
            else:
                # There are two proofs: every member has reported the records, or their origin says by its watermark
                # that all have confirmed them. Either counts only as far as they are on our own disk.
                stable = max(replica.on_all_members(origin), min(replica.watermarks.get(origin, 0), on_disk))

            # The number never falls. An origin whose records are all stable need not be checked again until it has
            # more.
            self._stable[origin] = stable = max(stable, self._stable.get(origin, 0))
            if stable >= replica.pending.get(origin, 0):
                self._unstable.discard(origin)

    def is_stable(self, versions: Mapping[int, int]) -> bool:
        """Check whether all records up to the vector `versions` are on the disks of a whole in-sync set.

        Only the origins in `_unstable` need a check, because every record of the others is known to be stable.
        """
        self.advance_stable()
        return all(
            self._stable.get(origin, 0) >= versions.get(origin, 0) for origin in self._unstable if origin in versions
        )

    def recheck(self) -> None:
        """Recompute which records are stable from scratch. This is needed before the replica begins to serve."""
        self._stable.clear()  # while it was in no set, everything looked stable
        self._unstable.update(self.replica.vector)
        self.advance_stable()

    # Sending

    def send_missing_records(self, peer: Peer) -> None:
        """Send a peer the records that it lacks, until the limit on requests in flight is reached.

        This replica's own records go first, because clients are waiting for their acknowledgement.
        """
        replica = self.replica
        own_origin = replica.incarnation
        # After a failure, a peer gets nothing during a pause, and then one request at a time until it takes records.
        if replica.now_s < peer.paused_s or (Replicate in peer.failing and peer.in_flight):
            return
        while len(peer.in_flight) < replica.settings.max_in_flight and not peer.loading:
            # Continue after the last record that was sent, or else after the last one that the peer is known to have.
            last_sent = peer.sent.get(own_origin, peer.vector.get(own_origin, 0))
            if last_sent < replica.pending.get(own_origin, 0):  # it lacks records that this replica has accepted
                if self.recent and self.recent[0].after <= last_sent:  # they are still in memory
                    records = first_records_after(
                        self.recent, last_sent, replica.settings.batch_records, replica.settings.batch_bytes
                    )
                    self._replicate(peer, Range(own_origin, last_sent, last_sent + len(records), records))
                elif last_sent < replica.vector.get(own_origin, 0):  # they are on disk, and are sent once loaded
                    self._load(peer, own_origin, last_sent)
                else:  # They have left the memory buffer and are not on disk yet, so wait for their commit.
                    return
            # The peer has been sent all of our own records. Go on with other origins, and stop if it lacks none.
            elif not (peer.origins and self._load_next(peer)):
                return

    def _load_next(self, peer: Peer) -> bool:
        """Start reading from disk the next records that a peer lacks of another origin. Return False if it lacks none.

        `peer.origins` has the candidates, and those with nothing left to send are removed from it. Sending continues
        after the last record that was sent, or else after the last one that the peer is known to have.
        """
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

    def loaded(self, peer: Peer, loaded_range: Range) -> None:
        """Send a peer the records that were read from the journal for it, if they still continue what it has been sent.

        Its position may have moved during the read, such as after a lost connection. Then the records are dropped, and
        the next `send_missing_records` starts from the new position.
        """
        peer.loading = False
        if peer.sent.get(loaded_range.origin, peer.vector.get(loaded_range.origin, 0)) == loaded_range.after:
            self._replicate(peer, loaded_range)

    def _replicate(self, peer: Peer, part: Range) -> None:
        """Send a range of one origin's records to a peer, together with the watermark of this replica."""
        replica = self.replica
        # A packed batch travels whole, in fields of its own and instead of `records`, so that nobody has to unpack it.
        batch = part.records if type(part.records) is PackedRecords else None
        peer.sent[part.origin] = part.upto
        peer.watermark_sent = replica.watermark
        member = replica.in_sync.find((peer.address, peer.incarnation))
        replica.send(
            peer,
            Replicate(
                node=replica.own,
                incarnation=replica.incarnation,
                term=replica.in_sync.term if member else 0,  # a joiner that is not admitted yet is sent no term
                origin=part.origin,
                after=part.after,
                upto=part.upto,
                records=() if batch else tuple(part.records),
                key_term=batch.term if batch else 0,
                arrived_ms=batch.arrived_ms if batch else 0,
                watermark=replica.watermark,
                **wire_fields(batch.packed if batch else None),
            ),
        )

    # Watermarks that no Replicate carries

    def ask_whether_confirmed(self, versions: Mapping[int, int]) -> bool:
        """Ask the members whether the records up to the vector `versions` are stable, because a reader waits for them.

        Return False if no request was sent, because none is needed or all were already sent since the last tick.
        """
        self.advance_stable()
        replica = self.replica
        listed_origins = {member.incarnation for member in replica.in_sync.listed}

        # Find the other origins of which the reader needs more records than are known to be stable.
        unconfirmed = {}
        for origin in self._unstable - {replica.incarnation}:
            upto = versions.get(origin, 0)
            if upto > self._stable.get(origin, 0):
                unconfirmed[origin] = upto

        has_asked = False
        for peer in replica.members:
            # If the origin is a listed member, ask only that one: its watermark speaks for all. Any other origin, such
            # as a process that has ended, has no one to speak for it, so each member must say that it has the records.
            wanted = {
                origin: upto
                for origin, upto in unconfirmed.items()
                if origin == peer.incarnation or origin not in listed_origins
            }

            # `peer.asked` has what the peer was asked since the last tick, so that many readers cause only one request.
            if not covers(peer.asked, wanted):
                merge(peer.asked, wanted.items())
                replica.heartbeat(peer, wants_watermark=True)
                has_asked = True
        return has_asked

    def wants_watermark(self, peer: Peer, pending: Mapping[int, int]) -> None:
        """Note that readers at a peer are waiting to learn that our records, which it already has, are stable.

        The peer then gets each new watermark promptly, until that reaches the last of our records that the peer has on
        disk or is about to commit. `pending` is the vector of the latter.
        """
        origin = self.replica.incarnation
        peer.watermark_wanted = max(peer.vector.get(origin, 0), pending.get(origin, 0))
        peer.watermark_sent = self.replica.watermark  # the answer to its heartbeat carries it

    def lacks_watermark(self, peer: Peer) -> bool:
        """True if the readers of a peer wait for a watermark that it has not been sent."""
        return peer.watermark_sent < peer.watermark_wanted and peer.watermark_sent < self.replica.watermark

    def watermark_due_s(self) -> float | None:
        """Return when the watermark must be sent to members whose readers wait for it, or None if none waits."""
        for peer in self.replica.members:
            if self.lacks_watermark(peer):
                return self._advanced_s + self.replica.settings.watermark_s
        return None


def first_records_after(ranges: Iterable[Range], after: int, max_records: int, max_bytes: int) -> Sequence[Record]:
    """Choose the records for one request to a peer: the first ones in `ranges` after the sequence number `after`.

    The ranges are consecutive, and each has the records with numbers in (part.after, part.upto]. With the ranges 1-5
    and 6-9, `after` 3 and `max_records` 4, the result is 4, 5, 6 and 7. `max_bytes` limits their content.

    A *packed* batch is still in its compact wire form. If one comes first, it is returned whole despite the limits, so
    that it need not be unpacked.
    """
    records: list[Record] = []
    for part in ranges:
        if part.upto <= after:
            continue

        # A packed batch that is wanted whole travels alone. Return the records before it, or else the batch itself.
        if type(part.records) is PackedRecords and part.after >= after:
            return limit_records(records, max_records, max_bytes) if records else part.records

        # Skip the records up to `after`, which matters only in the first range.
        records += part.records[max(after - part.after, 0) :]
        if len(records) >= max_records:
            break
    return limit_records(records, max_records, max_bytes)


def drop_upto(ranges: deque[Range], upto: int) -> None:
    """Remove the records with sequence numbers up to `upto` from the front of a queue of consecutive ranges.

    For example, with `upto` 7 the ranges (0, 5] and (5, 9] become the single range (7, 9].
    """
    while ranges and ranges[0].upto <= upto:
        ranges.popleft()
    if ranges and (first := ranges[0]).after < upto:
        ranges[0] = Range(first.origin, upto, first.upto, first.records[upto - first.after :])


def limit_records(records: Iterable[Record], max_records: int, max_bytes: int) -> tuple[Record, ...]:
    """Return as many of the first records as fit both limits, but at least one, however large it is."""
    candidates = tuple(itertools.islice(records, max_records))
    if len(candidates) == 1:
        return candidates

    # `bisect` counts how many of the running totals are within `max_bytes`.
    running_bytes = list(itertools.accumulate(_sizes(candidates)))
    fitting_count = bisect.bisect(running_bytes, max_bytes)
    return candidates[: max(fitting_count, 1)]


def total_bytes(records: Iterable[Record]) -> int:
    """The size of the texts and fields of some records."""
    return records.packed.content_bytes if type(records) is PackedRecords else sum(_sizes(records))


def _sizes(records: Iterable[Record]) -> list[int]:
    """Return the size in bytes of each record's text and fields. ASCII is measured without being encoded."""
    return [
        len(msg) + len(fields)
        if (msg := record.msg).isascii() and (fields := record.fields).isascii()
        else content_bytes(record)
        for record in records
    ]
