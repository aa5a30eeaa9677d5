"""Decides which logging nodes are in sync, and which of them the registry offers to clients.

The *in-sync set* has the replicas that must store each message. Each change raises its *term*. Replicas ask to *fence*
(remove) a failed member, to *admit* one that has caught up, or to *found* a new set after all have stopped. A member is
*listed* once it has every acknowledged record, and *live* while it also renews its lease and is ready. A replica's
*lineage* says whose records it may lack; see `nodes.replication.core.left_behind_replicas`.

A registry keeps nothing on disk. After a start it answers `starting` until it has learned the set from the replicas'
renewals, or for STARTING_S at most. This module does no I/O. nodes/replication/DESIGN.md explains the rules.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from common.protocol.replication import (
    NO_SET,
    Admit,
    Bootstrap,
    Fence,
    Identity,
    InSyncSet,
    Lineage,
    Member,
    Renew,
    Renewed,
    Standing,
)
from common.protocol.requests_and_replies import LEASE_S, RENEWAL_S

STARTING_S = LEASE_S  # a replica that does not renew within one lease is not running
FIRST_RENEWALS_S = 1.2 * RENEWAL_S  # every live replica renews within a renewal interval and a margin
# A registry that was suspended for longer starts again. Its set stays valid for one lease, because no replica can be
# fenced without this registry earlier.
STANDSTILL_S = LEASE_S / 2
# After a split, a side with this many more records than the other one goes on serving, even if it is the smaller one.
# A slow host copies fewer within seconds.
LEAD_RECORDS = 1_000
REPLICAS = 1_000  # limit on the leases, to bound the memory; one more is refused


@dataclass(frozen=True, slots=True)
class ReplicaLease:
    """The lease of a replica; times are in seconds of the clock.

    Attributes:
        ends_s: when the lease ends.
        renewed_s: when it last renewed.
        renew: the last renewal.
    """

    ends_s: float
    renewed_s: float
    renew: Renew

    @property
    def identity(self) -> Identity:
        return Identity(self.renew.node, self.renew.incarnation)


class InSyncDirectory:
    """The in-sync set and the leases of the logging nodes.

    Args:
        clock: the current time in seconds, from any start.
        draw: returns a random number that identifies one start of a registry.
        is_known: True for the address of a known node; renewals of others are ignored.
        min_in_sync: a set with fewer listed members acknowledges nothing.

    Attributes:
        id: the random number of this start.
        starting: True until the set of the replicas is adopted after the start.
        leases: the last renewal by address, also of lapsed leases.
        in_sync: the current in-sync set.
    """

    def __init__(
        self,
        clock: Callable[[], float],
        draw: Callable[[], int],
        *,
        is_known: Callable[[str], bool] = lambda _address: True,
        min_in_sync: int = 1,
    ) -> None:
        self._min_in_sync = min_in_sync
        self._clock = clock
        self._draw = draw
        self._is_known = is_known
        self.leases: dict[str, ReplicaLease] = {}
        self.in_sync = NO_SET
        self._installed_s = float("-inf")
        self._contender: tuple[InSyncSet, float] | None = None  # the set of the other side of a split, and since when
        self._replaced_set = NO_SET  # the last set that founders have replaced while it was live
        self._observed_s = clock()
        self._begin_start()

    def _begin_start(self) -> None:
        """Draw a new id, keep the set, and wait for the renewals of the replicas."""
        self.id = self._draw()
        self.starting = True
        self._starting_since_s = self._clock()
        self._renewed: set[str] = set()  # addresses that have renewed since this start

    def observe(self) -> None:
        """Advance the start-up phase, or begin it again if this process was paused or all listed members have gone.

        This must be called at least every 0.25 s, because a long gap counts as a pause. Each request calls it too.
        """
        now_s = self._clock()
        if now_s - self._observed_s > STANDSTILL_S:
            self._begin_start()
        self._observed_s = now_s
        if self.starting:
            self._end_start(now_s)
        elif self.in_sync.members and not any(self._has_lease(member) for member in self.in_sync.listed):
            self._begin_start()

    def listed(self) -> tuple[str, ...] | None:
        """The addresses that lookups return to clients; None while this registry starts."""
        self.observe()
        return None if self.starting else tuple(member.address for member in self._live_members())

    def _has_lease(self, member: Member) -> bool:
        """True if the lease of this incarnation of a member has not lapsed."""
        lease = self.leases.get(member.address)
        return lease is not None and lease.ends_s > self._clock() and lease.renew.incarnation == member.incarnation

    def _live_members(self) -> list[Member]:
        """Return the listed members whose leases are valid, and that have reported being ready."""
        return [
            member
            for member in self.in_sync.listed
            if self._has_lease(member) and self.leases[member.address].renew.ready
        ]

    def _live_lineages(self) -> dict[str, Lineage]:
        """The lineages that the live members have reported, by address."""
        renewals = (self.leases[member.address].renew for member in self._live_members())
        return {renewal.node: renewal.lineage for renewal in renewals if renewal.lineage}

    def _challengers(self, members: Mapping[str, Lineage]) -> set[Identity]:
        """Return the running replicas outside `members` that have a more complete log, and so should serve instead.

        `members` maps each address to its lineage, which says whose records that replica may lack.
        """
        now_s = self._clock()
        others = (lease for address, lease in self.leases.items() if address not in members and lease.ends_s > now_s)
        return {lease.identity for lease in others if _outranks(lease.renew, members)}

    # Requests of replicas

    def handle(self, request: Renew | Fence | Admit | Bootstrap) -> Renewed:
        match request:
            case Renew():
                return self.renew(request)
            case Fence():
                return self.fence(request)
            case Admit():
                return self.admit(request)
            case Bootstrap():
                return self.bootstrap(request)

    def renew(self, request: Renew) -> Renewed:
        """Renew the lease of a replica, and adopt its in-sync set if that is newer."""
        self.observe()

        # A renewal must quote the random id of this registry's current start. Otherwise it may have waited in a queue
        # since before that start, and be outdated. The reply tells the sender the right id.
        if request.registry != self.id or not self._store_renewal(request):
            return self._reply(request)
        if self.starting:
            self._renewed.add(request.node)
            self._end_start(self._clock())
        elif request.ready:
            self._adopt_if_newer(request)
        return self._reply(request)

    def fence(self, request: Fence) -> Renewed:
        """Remove the request's targets from the in-sync set, if the sender is a listed member."""
        self.observe()
        member = self.in_sync.find(Identity(request.node, request.incarnation))
        remaining = tuple(other for other in self.in_sync.members if other.identity not in request.targets)
        if not self.starting and member and member.listed and len(remaining) < len(self.in_sync.members):
            if any(other.listed for other in remaining):
                self._install(remaining)
            else:  # The last listed replica is leaving. The set is kept, but without its lease nobody is live.
                self.leases.pop(request.node, None)
        return self._reply(request)

    def admit(self, request: Admit) -> Renewed:
        """Handle one of the two steps of joining, and reply with the resulting set.

        First a listed member asks to add the joiner, as an unlisted member. Once it has caught up, the joiner asks to
        be listed. A listed member may also replace itself with its own new incarnation, which is listed at once.
        """
        self.observe()
        member = self.in_sync.find(Identity(request.node, request.incarnation))
        if self.starting or not member:
            return self._reply(request)
        other_members = [other for other in self.in_sync.members if other.address != request.joiner.address]

        # Step two: the joiner, already an unlisted member, asks to be listed.
        if member.identity == request.joiner:
            # `since` is the term in which it was added. If that differs, it was fenced and added again after it sent
            # this request, and must catch up anew.
            if not member.listed and member.since == request.since:
                self._install((*other_members, Member(*request.joiner, since=member.since, listed=True)))
        # Step one: a listed member asks for a joiner that is not in the set yet, or for its own new incarnation.
        elif member.listed and (request.joiner.address == member.address or not self.in_sync.find(request.joiner)):
            listed = request.joiner.address == member.address  # Its own new incarnation lacks no record.
            # A replica adopts only a term above its own. The joiner's may be higher than ours, if the current set was
            # founded without it, so the new term must exceed both.
            lease = self.leases.get(request.joiner.address)
            term = max(self.in_sync.term, lease.renew.in_sync.term if lease else 0) + 1
            self._install((*other_members, Member(*request.joiner, since=term, listed=listed)), term)
        return self._reply(request)

    def bootstrap(self, request: Bootstrap) -> Renewed:
        """Install the new in-sync set that some replicas ask to found, if they are the ones that should serve.

        The reply has the current set either way, from which the sender sees whether it has succeeded.
        """
        self.observe()

        # A set that was just installed looks dead until its members have renewed, so it is not replaced before then.
        installed_s = self._clock() - self._installed_s
        if request.members and not self.starting and installed_s >= FIRST_RENEWALS_S and self._may_found(request):
            # Remember a set that is replaced while it is serving, so that its members' renewals cannot bring it back.
            if self._live_members():
                self._replaced_set = self.in_sync
            term = max(self.in_sync.term, request.term) + 1
            self._install((Member(*founder, since=term, listed=True) for founder in request.members), term)
        return self._reply(request)

    def _may_found(self, request: Bootstrap) -> bool:
        """Check whether the replicas in a Bootstrap request may found the next set.

        No other running replica may have a more complete log; founders that send no lineage skip this check. If the
        current set still has live members, one of the founders must also have a more complete log than they do.
        """
        if request.lineage and self._challengers({founder.address: request.lineage for founder in request.members}):
            return False
        return not self._live_members() or not self._challengers(self._live_lineages()).isdisjoint(request.members)

    def _reply(self, request: Renew | Fence | Admit | Bootstrap) -> Renewed:
        """Build the answer to any request of a replica: the current set, and the replica's standing in it."""
        if self.starting:
            return Renewed(registry=self.id, standing=Standing.STARTING, in_sync=self.in_sync, live=(), contested=False)
        member = self.in_sync.find(Identity(request.node, request.incarnation))
        if member is None:
            standing = Standing.OUTSIDE
        elif member.listed:
            standing = Standing.LISTED
        else:
            standing = Standing.JOINING
        return Renewed(
            registry=self.id,
            standing=standing,
            in_sync=self.in_sync,
            live=tuple(other.address for other in self._live_members()),
            # True tells a replica with a more complete log than the members' that it may found a set in their place.
            contested=bool(self._challengers(self._live_lineages())),
        )

    # The choice of the current set

    def _install(self, members: Iterable[Member], term: int = 0) -> None:
        """Replace the set; the new one has the next term, unless `term` is given."""
        self.in_sync = InSyncSet(term or self.in_sync.term + 1, tuple(sorted(members)))
        self._installed_s = self._clock()

    def _store_renewal(self, request: Renew) -> bool:
        """Extend the sender's lease, after dropping the long-expired leases of replicas outside the set.

        Return False if the sender is unknown, or if there are too many leases.
        """
        now_s = self._clock()

        # A lease is long expired if it ended more than LEASE_S ago.
        for address in [address for address, lease in self.leases.items() if lease.ends_s + LEASE_S < now_s]:
            if not any(member.address == address for member in self.in_sync.members):
                del self.leases[address]

        last = self.leases.get(request.node)
        if not self._is_known(request.node) or (last is None and len(self.leases) >= REPLICAS):
            return False
        self.leases[request.node] = ReplicaLease(now_s + LEASE_S, now_s, request)
        return True

    def _end_start(self, now_s: float) -> None:
        """End the start of this registry if it has heard enough, and adopt the newest set that the replicas hold.

        It waits until every replica that some renewal names has renewed itself, but no longer than STARTING_S.
        """
        renewals = [lease.renew for lease in self.leases.values() if lease.renew.node in self._renewed]
        of_ready_replicas = [renewal for renewal in renewals if renewal.ready]
        named = {member.address for renewal in renewals for member in renewal.in_sync.members}
        waited_s = now_s - self._starting_since_s
        # If no ready replica has renewed so far, wait FIRST_RENEWALS_S in case one still does.
        has_heard_all = named <= self._renewed and (of_ready_replicas or waited_s >= FIRST_RENEWALS_S)
        if not has_heard_all and waited_s < STARTING_S:
            return

        # Adopt the newest set among those of the ready replicas.
        self.starting = False
        for renewal in of_ready_replicas:
            self._adopt_if_newer(renewal)
        if not any(self._has_lease(member) for member in self.in_sync.listed):  # nobody of that set is alive
            self.in_sync = InSyncSet(self.in_sync.term, ())

    def _adopt_if_newer(self, request: Renew) -> None:
        """Adopt the set that a renewing replica holds, if it is newer than the current one or should win a split.

        Replicas can have a set that this registry has not seen: one from another registry, or one that they made while
        no registry answered. After a network *split*, each side has fenced the other, so the terms do not tell which is
        newer.
        """
        reported, current = request.in_sync, self.in_sync
        sender = Identity(request.node, request.incarnation)
        if reported == current or not reported.find(sender):
            return
        if reported == self._replaced_set:
            # Founders with a more complete log have replaced this set. Its members do not know that yet, and must not
            # return as the larger side of a split.
            return

        # If one side has far more records than the other, the terms do not decide.
        if self._is_far_ahead(reported, current) or self._is_far_ahead(current, reported):
            self._settle_split(request)
            return

        # The current set is abandoned if it is empty, or if it has no live member and does not include the sender.
        is_sender_in_both = bool(current.find(sender))
        is_current_abandoned = not current.members or (not self._live_members() and not is_sender_in_both)
        if is_current_abandoned:
            # A sender with a lower term was fenced, and lacks records that the current members have acknowledged.
            if reported.term >= current.term:
                self.in_sync = reported
            return

        if not is_sender_in_both and _is_split(reported, current):
            self._settle_split(request)
            return

        # Without a split, the higher term wins. With equal terms, the reported set wins only if no running replica
        # reports the current one.
        wins_tie = reported.term == current.term and not self._count_replicas_reporting(current)
        if reported.term > current.term or wins_tie:
            self.in_sync = reported

    def _settle_split(self, request: Renew) -> None:
        """Choose between the current set and the set of a renewing replica, after a network split has produced both.

        The winner gets a term above the loser's, which makes the losers leave their set and join the winners. If the
        replica's set may still prove to be larger, nothing changes yet, and a later renewal decides.
        """
        reported, current = request.in_sync, self.in_sync
        is_behind = self._is_far_ahead(current, reported)
        is_larger = self._count_replicas_reporting(reported) > len(self._live_members())

        # Another registry has let the reported set replace ours, because its log is more complete.
        if self._has_taken_over(request):
            self._replaced_set = current
            self.in_sync = InSyncSet(max(reported.term, current.term + 1), reported.members)
        # The reported set has far more records, or it has more running members and is not far behind.
        elif self._is_far_ahead(reported, current) or (is_larger and not is_behind):
            self.in_sync = InSyncSet(max(reported.term, current.term + 1), reported.members)
        # The current set wins. Its term needs raising only if it is not the higher one already.
        elif reported.term >= current.term and (is_behind or not self._may_win(reported)):
            self.in_sync = InSyncSet(reported.term + 1, current.members)

    def _is_far_ahead(self, side: InSyncSet, other: InSyncSet) -> bool:
        """Check whether one side of a split is serving, and has at least LEAD_RECORDS more records than the other.

        After a network partition, two in-sync sets may exist, and one must win. The losers serve again only when the
        winners have copied their records, and until then reads lack those records. So a side that is far ahead should
        win even if it is smaller: for example, one host that had all the clients, against two idle ones that return.
        """
        # A side with fewer than `min_in_sync` members cannot acknowledge writes, so its records do not count.
        if len(side.listed) < self._min_in_sync:
            return False

        # If `other` may simply be a later version of `side`, there is no split to win.
        if _may_be_successor(other, side):
            return False
        # A member counts as serving if it is ready and still reports this side's list of members. This matters when a
        # fenced replica still reports its old set: it may have many unacknowledged records, but the member that fenced
        # it reports a new list, so the old set cannot lead. Lists are compared instead of terms, because registries
        # raise the terms while they settle a split.
        serving = [
            renewal for renewal in self._renewals(side) if renewal.ready and renewal.in_sync.listed == side.listed
        ]

        # All listed members of this side must be serving, and even the one with the fewest records must have the lead.
        records = [renewal.lineage.records for renewal in serving if renewal.lineage]
        other_records = [renewal.lineage.records for renewal in self._renewals(other) if renewal.lineage]
        if len(records) < len(side.listed) or not other_records:
            return False
        return min(records) - max(other_records) >= LEAD_RECORDS

    def _renewals(self, in_sync: InSyncSet) -> list[Renew]:
        """The last renewals of the listed members of a set that have a lease."""
        return [self.leases[member.address].renew for member in in_sync.listed if self._has_lease(member)]

    def _has_taken_over(self, request: Renew) -> bool:
        """Check whether another registry has let the sender found a set in place of the members that are live here.

        The signs are that all members of its set were added in that set's own term, which happens only at a founding,
        and that the sender has a more complete log than the live members, which is what permits a takeover.
        """
        held = request.in_sync
        is_newly_founded = all(member.since == held.term for member in held.members)
        return is_newly_founded and _outranks(request, self._live_lineages())

    def _may_win(self, held: InSyncSet) -> bool:
        """Check whether to wait for more renewals from `held`, the set of the other side of a split.

        If it lists more members than are live here, it wins as the larger side once they have all renewed. They get
        FIRST_RENEWALS_S for that, counted from the first call with that set, which `_contender` remembers.
        """
        if self._contender is None or self._contender[0] != held:
            self._contender = held, self._clock()
        waited_s = self._clock() - self._contender[1]
        return len(held.listed) > len(self._live_members()) and waited_s < FIRST_RENEWALS_S

    def _count_replicas_reporting(self, in_sync: InSyncSet) -> int:
        """Count the running, ready replicas whose last renewal reported this set."""
        now_s = self._clock()
        return sum(
            lease.ends_s > now_s and lease.renew.ready and lease.renew.in_sync == in_sync
            for lease in self.leases.values()
        )


def _outranks(renewal: Renew, members: Mapping[str, Lineage]) -> bool:
    """Check whether the sender of a renewal has a more complete log than the members of a set.

    That is possible only if the members have *passed over* the sender, which means that they continued the log without
    its records. For example, a is fenced after term 7, b acknowledges more in term 8 and dies, and a founds a set
    alone. If b returns before a has acknowledged anything, b outranks a.

    `members` has their lineages by address. A lineage's `written_term` is the last term in which the replica may have
    acknowledged records, and its `term` is 0 unless it was listed in its last set.
    """
    sender = renewal.lineage
    if sender is None:
        return False

    # Find the terms in which the members have passed over the sender.
    passed_terms = [
        term for lineage in members.values() for address, term in lineage.passed_over if address == renewal.node
    ]
    if not passed_terms:
        return False
    continued_term = min(passed_terms)  # the members have gone on without the sender since this term
    if sender.written_term <= continued_term:
        return False  # the members have all that it acknowledged, however many unacknowledged records it has

    # The sender has written since then. It wins outright if it was listed, and the members have written nothing that it
    # lacks: nothing since they went on without it, and nothing since it went on without one of them.
    written_term = max(lineage.written_term for lineage in members.values())
    members_were_idle = written_term <= continued_term
    has_missed_writes = any(address in members and term < written_term for address, term in sender.passed_over)
    if sender.term and members_were_idle and not has_missed_writes:
        return True
    # Otherwise each side may lack records of the other, and the one with more records loses less.
    return sender.records > max(lineage.records for lineage in members.values())


def _may_be_successor(later: InSyncSet, earlier: InSyncSet) -> bool:
    """Check whether the in-sync set `later` could have developed from `earlier`, and not on the far side of a split.

    It could if a replica that serves clients in `later` (it is `listed`) did so in `earlier` too. A replica that was
    still catching up in `earlier` counts as well, if it has been a member ever since. Its `since`, the term in which it
    was added, is then the same in both sets.
    """
    return any(
        earlier_member.address == later_member.address
        and (earlier_member.listed or earlier_member.since == later_member.since)
        for earlier_member in earlier.members
        for later_member in later.listed
    )


def _is_split(one: InSyncSet, other: InSyncSet) -> bool:
    """True if each set has a replica that the other lacks: the network was split, and each side fenced the other."""
    first, second = ({member.address for member in in_sync.members} for in_sync in (one, other))
    return bool(first - second and second - first)
