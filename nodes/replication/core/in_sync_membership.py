"""Brings this replica into the in-sync set, keeps it there, and removes members that fail.

The registry keeps the *in-sync set*: the replicas that must confirm each record. Each change raises its *term*. To
*fence* a member is to remove it from the set. A *joiner* copies records from a *source*, is then admitted as a member,
and is *listed* for clients once it has everything. If no replica is listed, those that have every record become the
*founders* of the next set. A *lineage* tells whose records such a set may lack; see `left_behind_replicas`.

An *incarnation* is one life of a node, and a *vector* says how many records of each incarnation a replica has. A
*hold-down* keeps a replica that fails repeatedly out of the set for a while. This module does no I/O: requests are
queued as effects, and their answers arrive in later calls.
"""

from collections.abc import Sequence
from typing import NamedTuple

from common.cluster.peer_version_check import UPGRADE_ADVICE
from common.flow_control.backoff import Backoff
from common.protocol.log_message import VECTOR_ENTRIES
from common.protocol.replication import (
    NO_SET,
    Admit,
    Bootstrap,
    Fence,
    Heartbeat,
    Identity,
    InSyncSet,
    Join,
    Lineage,
    Member,
    RegistryRequest,
    Renew,
    Renewed,
    ReplicaState,
    Standing,
)
from nodes.replication.core import left_behind_replicas
from nodes.replication.core.effects import AppendOutcome, AskRegistries
from nodes.replication.core.state import DiskProgress, Peer, Phase, Replica, Versions, merge
from nodes.replication.core.write_path import Records
from nodes.storage.value_types import Absences, covers

FLAPPING_S = 60.0  # only failures within this time lengthen the hold-down
# Founders yield to a better replica for this many times `assemble_s`, because one that starts at the end of their wait
# waits as long itself.
YIELD_FACTOR = 2
FAILURES = 10  # limit of remembered failures per replica; the hold-down is at its maximum after six


class _RememberedSet(NamedTuple):
    """The last in-sync set that some replica remembers."""

    term: int
    addresses: set[str]


class Membership:
    """Keeps or brings this replica into the in-sync set, and fences members that do not confirm.

    Args:
        configured: host:port of every logging node in the configuration.

    Attributes:
        configured: as the argument; `threefold serve` changes it while the replica runs.
        retired: the nodes of removed hosts, whose addresses may belong to another cluster by now.
        renewed_s: when the last renewal that a registry may have received was sent.
    """

    def __init__(self, replica: Replica, records: Records, configured: Sequence[str]) -> None:
        self.replica = replica
        self._records = records
        self.configured = tuple(configured)
        self.retired: set[str] = set()
        self._asked_s: dict[tuple[object, ...], float] = {}  # when each unanswered request to the registries was sent
        self.renewed_s = replica.now_s
        self._next_renewal_s = replica.now_s
        self._reported_term = 0  # the `written_term` in the last renewal
        self._registry: Renewed | None = None  # the last answer of a registry
        self._no_registry_answered = False  # no registry answered the last Fence
        self._suspected_s: dict[str, float] = {}  # since when the member at an address is suspect
        self._failures_s: dict[str, list[float]] = {}  # when the replica at an address was fenced, or its disk failed
        self._vector_at_admission: Versions = {}
        self._none_listed_s = replica.now_s  # since when no replica is listed that this one could join
        self._may_found_s: float | None = None  # since when this replica could found the next set
        self._has_had_peers = False  # since this process started, it has been in a set with another replica
        self._awaited: Versions = {}  # an earlier vector of the source, which this replica is catching up with
        self._missing = 0  # how many of those records it lacks
        self._progress_s = replica.now_s  # when that number last changed

    def use_hosts(self, configured: Sequence[str], *, retired: set[str]) -> None:
        """Replace the configured nodes, and those of removed hosts."""
        # The removal of a host has given up its records, so a new host at its address must not count as missing.
        reused = self.retired.intersection(configured)
        absences = self.replica.absences
        self.replica.absences = absences._replace(missing=absences.missing - reused, unmet=absences.unmet - reused)
        self.configured = tuple(configured)
        self.retired = retired

    def tick(self) -> None:
        """Do the periodic work: renew the lease, join the set or admit others to it, and send heartbeats."""
        replica = self.replica
        # If this set was started without some replica (`passed_over`), the registry lets that replica replace it for as
        # long as it looks idle. `written_term`, the last term with writes, ends that, so a change of it is reported at
        # once instead of with the next regular renewal.
        is_reported = not replica.inherited.passed_over or replica.lineage().written_term == self._reported_term
        if replica.now_s >= self._next_renewal_s or not is_reported:
            self.renew()

        if replica.phase is Phase.JOINING:
            if not replica.leaving:
                self._join_or_found()
        else:
            self._admit_others()

            # A replica that cannot write would block every append. It stays only if no other one could serve reads.
            if replica.read_only and len(replica.in_sync.listed) > 1:
                self.request_removal()

        # Heartbeats are more frequent while clients post, so that a hung member is noticed soon even if all posts go to
        # it. They are also more frequent while this replica is suspended and waits for the members' answers.
        in_use = any(replica.now_s - peer.stored_s < 2 * replica.settings.heartbeat_s for peer in replica.members)
        interval_s = replica.settings.retry_s if replica.suspended or in_use else replica.settings.heartbeat_s

        # Members normally learn our watermark (how far all have confirmed our records) from the next batch of records.
        # When appends pause, there is no next batch, and a heartbeat must carry it.
        has_paused = replica.now_s - replica.confirmed_s >= replica.settings.pause_s
        for peer in replica.members:
            peer.asked.clear()  # Readers that still wait for confirmations may now ask this peer again.
            lacks_watermark = has_paused and peer.watermark_sent < replica.watermark
            if lacks_watermark or replica.now_s - peer.contacted_s >= interval_s:
                replica.heartbeat(peer)

    def renew(self) -> None:
        """Renew this replica's lease at the registries, unless a renewal or a Fence request is still unanswered.

        If no registry answers a Fence, this replica must let its lease expire before it acts alone, and a renewal would
        extend the lease. A Fence that is merely slow holds renewals back for `registry_s` at most, because an answered
        Fence takes a while to reach the other registries.
        """
        replica = self.replica

        # `_asked_s` has the send time of each unanswered request, under a key such as `(Fence,)` or `(Renew,)`.
        unanswered = replica.now_s - self._asked_s.get((Fence,), float("-inf")) < replica.settings.registry_s
        if (Renew,) in self._asked_s or self._no_registry_answered or unanswered:
            return
        self._next_renewal_s = replica.now_s + replica.settings.heartbeat_s

        # A replica that is in no set reports its last one, so that a restarted registry knows whom to wait for.
        in_sync = replica.in_sync if replica.in_sync.members else replica.last or NO_SET
        self._reported_term = replica.lineage().written_term
        self._ask_registries(replica.renewal(in_sync))

    def suspend(self) -> None:
        """Stop serving after a long pause of this process, and ask the others whether it is still in sync."""
        replica = self.replica
        replica.suspended, replica.suspended_s = True, replica.now_s
        self._next_renewal_s = replica.now_s
        self.renew()
        for peer in replica.members:
            replica.heartbeat(peer)

    # The in-sync set

    def consider(self, in_sync: InSyncSet, sender: Identity | None) -> None:
        """React to an in-sync set that a peer has reported, or a registry if `sender` is None.

        A newer set that includes this replica is adopted. A set that is at least as new and excludes it means that it
        was fenced, but only a registry or a current member is believed about that.
        """
        replica = self.replica
        is_trusted = sender is None or replica.in_sync.find(sender)
        if in_sync.find(replica.identity):
            if in_sync.term > replica.term:
                replica.adopting = in_sync
                self._inherit_lineage(in_sync)
        elif is_trusted and replica.member() and in_sync.members and in_sync.term >= replica.term:
            self.leave("this node was fenced", in_sync.term)

    def _inherit_lineage(self, in_sync: InSyncSet) -> None:
        """Update this replica's lineage, the note of whose records it may lack, for a set that it is about to adopt.

        A replica that becomes listed gets a new lineage: a founder notes who is absent, and a joiner takes over the
        members' note, because it has copied their log. Any other replica keeps its own. The same holds for its
        `absences`.
        """
        replica, listed = self.replica, {member.identity for member in in_sync.listed}
        listed_peers = [peer for peer in replica.members if peer.identity in listed]
        lineage = replica.inherited
        if replica.phase is Phase.JOINING and replica.identity in listed:
            if replica.member() is None:  # It is a founder. A joiner would already be an unlisted member.
                lineage = self._founding_lineage()
                replica.absences = self._absences_at_founding()
            else:
                lineage = left_behind_replicas.of_joiner(self._lineages(replica.members))
                replica.absences = self._absences_of_joiner(listed_peers)
        # A replica is listed only after the others have copied its records, so no listed one is missing any more.
        listed_addresses = {identity.address for identity in listed}
        replica.inherited = left_behind_replicas.reunited(lineage, listed_addresses)
        if other_addresses := sorted(listed_addresses - {replica.own}):
            self._has_had_peers = True
            replica.absences = _after_meeting(replica.absences, [*map(replica.peer, other_addresses)])
        replica.absences = replica.absences._replace(missing=replica.absences.missing - listed_addresses)

    def _absences_of_joiner(self, members: Sequence[Peer]) -> Absences:
        """Return the absences of this replica once it has copied the log of the listed `members`."""
        replica = self.replica
        missing, unmet = _missing_at(members), _unmet_at(members)
        if replica.own in unmet:  # They began on empty disks, so they cannot have what this replica lacks.
            return Absences(missing | replica.absences.missing)
        return Absences(missing, unmet)

    @property
    def missing_nodes(self) -> tuple[str, ...]:
        """The replicas whose acknowledged records this log may lack, without those of hosts that were removed."""
        return self.replica.absences.among(self.configured)

    @property
    def is_isolated(self) -> bool:
        """True if this replica has restarted without some that are still missing, and has met no other since."""
        absences = self.replica.absences
        return absences.is_isolated and not absences.missing.isdisjoint(self.configured)

    def adopted(self, in_sync: InSyncSet) -> None:
        """Switch to an in-sync set that has just been stored on disk, and tell the members and registries.

        Nothing happens if the replica has moved on to the same or a higher term while the set was being stored.
        """
        replica = self.replica
        if in_sync.term <= replica.in_sync.term:
            return
        # Work out which records all of the old members have, before the list changes. Those may be shown to readers,
        # and must stay visible although a new member still lacks them.
        self._records.advance_stable()

        # Switch to the new set, and bring the list of the other members into line with it.
        before = replica.in_sync
        replica.in_sync = replica.last = in_sync
        if replica.adopting and replica.adopting.term <= in_sync.term:
            replica.adopting = None

        for removed in before.members:
            if not in_sync.find(removed.identity):
                self._handle_removed_member(removed)
        replica.members = [
            self._member_peer(member, new=not before.find(member.identity))
            for member in in_sync.members
            if member.address != replica.own
        ]
        self._no_registry_answered = False

        # The phase of this replica follows its own entry in the set. An admitted joiner remembers its records in
        # `_vector_at_admission`, because it may be listed only once the members have copied those.
        own_entry = in_sync.find(replica.identity)
        if own_entry:
            if not own_entry.listed and replica.phase is not Phase.JOINING:  # fenced, and admitted again meanwhile
                replica.phase = Phase.JOINING
                self._records.fail_appends(AppendOutcome.UNKNOWN, "this node was fenced")
                self._vector_at_admission = dict(replica.vector)
            if own_entry.listed and replica.phase is Phase.JOINING:  # it has caught up, or has founded this set
                replica.phase = Phase.READY
                replica.source = ""
                self._records.recheck()
            elif not before.find(replica.identity):  # it has just been admitted
                self._vector_at_admission = dict(replica.vector)

        # Pass the new set on to the members and the registries at once.
        for peer in replica.members:
            replica.add_missing_origins(peer)
            replica.heartbeat(peer)
        self._next_renewal_s = replica.now_s
        self.renew()

    def _handle_removed_member(self, removed: Member) -> None:
        """Tell a replica that it was removed from the in-sync set, and count a failure if it was too slow.

        The more failures a replica has, the longer it must wait before it rejoins. None is counted if its process has
        ended (it is not connected) or restarted (it has another incarnation).
        """
        replica = self.replica
        if removed.address != replica.own:
            peer = replica.peer(removed.address)
            replica.heartbeat(peer)

            # The heartbeat carries the new set. Then give up on the peer's open requests, so that the late answers of a
            # hung peer do not count towards its latency.
            peer.lost()
            if peer.connected and peer.incarnation == removed.incarnation:
                self.failed(removed.address)

    def _member_peer(self, member: Member, *, new: bool) -> Peer:
        """Return the Peer of a member, prepared for a new set. A `new` member's past failures are forgotten too.

        `target`, the records that the member had when it adopted the set, is unknown again until its next report.
        """
        peer = self.replica.peer_of(member.address, member.incarnation)
        peer.target = None
        if new:
            peer.left, peer.failing, peer.confirmation_s = False, {}, 0.0
            peer.forget_stall()
        return peer

    def leave(self, reason: str, term: int = 0) -> None:
        """Leave the in-sync set, fenced or on purpose; waiting appends end as UNKNOWN with the reason.

        `term` is that of the set that has excluded this replica, if known. The replica keeps the highest term in an
        empty set, so that it never adopts an older one, and is a joiner again.
        """
        replica = self.replica
        replica.in_sync = InSyncSet(max(term, replica.term), ())
        replica.adopting = None
        replica.members = []
        replica.phase = Phase.JOINING
        replica.source = ""
        self._none_listed_s = replica.now_s
        self._no_registry_answered = False
        self._records.fail_appends(AppendOutcome.UNKNOWN, reason)
        for peer in replica.peers.values():
            peer.target = None

    # States of peers

    def receive_join(self, request: Join) -> ReplicaState:
        """Note what a peer that wants to join has, and answer with our state and the next chunk of our vector."""
        peer = self.replica.note_alive(request)
        peer.join, peer.join_s = request, self.replica.now_s

        # A long vector arrives in chunks of VECTOR_ENTRIES. After a shorter chunk, we know all that the peer has.
        peer.complete = peer.complete or len(request.vector) < VECTOR_ENTRIES

        # The peer has left if its own set does not include it. A Join with an older term is outdated, and proves
        # nothing.
        peer.left = not request.in_sync.find(peer.identity) and request.in_sync.term >= self.replica.in_sync.term
        peer.term = max(peer.term, request.in_sync.term)
        merge(peer.vector, request.vector)
        self.replica.add_missing_origins(peer)

        # A missing replica names its last set here. Its members may have gone on without it, so they are missing too.
        absences = self.replica.absences
        if absences.among([request.node]) and not request.in_sync.find(peer.identity):
            passed_over = {address for address, _ in self.replica.inherited.passed_over}
            missing = absences.missing | (_addresses(request.in_sync) & passed_over)
            self.replica.absences = absences._replace(missing=missing)
        return self.replica.report(peer)

    def receive_heartbeat(self, request: Heartbeat) -> ReplicaState:
        """Update what is known about the sender of a heartbeat, and return this replica's state as the answer."""
        peer = self.replica.note_alive(request)
        peer.complete = peer.complete or request.whole
        self._apply_peer_report(peer, request)
        if request.wants_watermark:
            self._records.wants_watermark(peer, dict(request.pending))
        return self.replica.report()

    def receive_state(self, request: Join | Heartbeat, state: ReplicaState, asked_s: float) -> None:
        """Handle a peer's answer about its state to a Join or Heartbeat that was sent at `asked_s`."""
        replica = self.replica
        peer = replica.note_alive(state)
        # A long vector travels in chunks of VECTOR_ENTRIES, so a shorter chunk is the last one. `peer.complete` means
        # that we know the peer's whole vector, and `peer.has_vector` that it knows ours.
        if isinstance(request, Join):
            has_sent_whole_vector = len(request.vector) < VECTOR_ENTRIES
            if len(state.vector) < VECTOR_ENTRIES:
                peer.complete = True
        else:
            has_sent_whole_vector = request.whole
        if has_sent_whole_vector and request.incarnation == replica.incarnation:
            peer.has_vector = True

        # A suspended replica may resume once all members have confirmed that its set is still the current one.
        if state.in_sync == replica.in_sync:
            peer.agreed_s = asked_s
        replica.resume_if_all_agree()
        peer.state = state
        peer.state_s = replica.now_s
        if state.lineage:
            peer.lineage = state.lineage

        # A replica that has left the set reports one without members. An older term would be outdated news.
        peer.left = not state.in_sync.members and state.in_sync.term >= replica.in_sync.term
        self._apply_peer_report(peer, state)

    def _apply_peer_report(self, peer: Peer, report: Heartbeat | ReplicaState) -> None:
        """Process a peer's report of which records it has (its vector), and of the in-sync set that it knows.

        Each change of the set raises its `term`. A member's first report under the current term fixes `peer.target`:
        the records that it had, or was committing, by then. This replica must have those before it serves clients, or
        decides about idempotency keys.
        """
        replica = self.replica
        peer.term = max(peer.term, report.in_sync.term)
        merge(peer.vector, report.vector)
        peer.note_progress(
            DiskProgress(peer.vector.get(peer.incarnation, 0), report.in_sync.term),
            DiskProgress(replica.vector.get(peer.incarnation, 0), replica.in_sync.term),
            replica.now_s,
        )
        self.consider(report.in_sync, peer.identity)
        # Only a member is believed about its watermark, the number up to which all members have its records.
        if replica.in_sync.find(peer.identity):
            self._records.learn_watermark(report.incarnation, report.watermark)
            if peer.target is None and report.in_sync.term >= replica.in_sync.term:
                peer.target = dict(peer.vector)
                merge(peer.target, report.pending)
        replica.add_missing_origins(peer)
        has_outdated_set = report.in_sync.term < replica.in_sync.term
        if has_outdated_set and peer in replica.members and isinstance(report, Heartbeat):
            peer.contacted_s = float("-inf")  # "Never contacted" makes the next tick send it the current set.

    # Members that fail

    def watch_members(self) -> None:
        """Check the members for failures, and ask the registries to fence those that have failed."""
        replica = self.replica
        suspects = [peer for peer in replica.members if replica.why_suspect(peer)]
        # A member that stays suspect keeps its time, and one that has recovered is forgotten.
        self._suspected_s = {peer.address: self._suspected_s.get(peer.address, replica.now_s) for peer in suspects}

        # If one member is late, ask the idle ones for an answer too, to learn whether they have also gone silent.
        if suspects or any(peer.waited_s(replica.now_s) > replica.settings.confirm_s / 2 for peer in replica.members):
            self._probe_idle_members()
        if not suspects:
            self._no_registry_answered = False
            return
        if self._is_smaller_side(suspects):
            return

        identities = tuple(
            member.identity for member in replica.in_sync.members if replica.peer(member.address) in suspects
        )
        if replica.adopting and not any(map(replica.adopting.find, identities)):
            return  # The set that is being stored excludes them already.
        self._ask_registries(Fence(node=replica.own, incarnation=replica.incarnation, targets=identities))
        # The answer comes later, so this is about an earlier Fence. Without a registry, the replica decides itself.
        if self._no_registry_answered and not replica.adopting:
            self._fence_alone(suspects)

    def _probe_idle_members(self) -> None:
        """Send a heartbeat to the idle members, to learn which are alive before a silent one is fenced."""
        for peer in self.replica.members:
            # A member is idle if it owes no answer, and has not been heard for half of the shortest answer timeout.
            if not peer.unanswered and self.replica.now_s - peer.heard_s > self.replica.settings.confirm_s / 2:
                self.replica.heartbeat(peer)

    def _is_smaller_side(self, suspects: Sequence[Peer]) -> bool:
        """Check whether to delay fencing, because this replica may be on the minority side of a network split.

        If more than half of the set has gone silent, it waits long enough for them to fence it first, so that the
        larger side wins. Broken connections do not count, because a split shows as silence.
        """
        replica, settings = self.replica, self.replica.settings

        # A member counts as silent if it is suspect already, or has not been heard for the shortest timeout.
        silent = [
            peer
            for peer in replica.members
            if peer.connected and (peer in suspects or replica.now_s - peer.heard_s > settings.confirm_s)
        ]

        # The wait counts from the earliest suspicion, and gives the other side time to notice the split and act on it.
        wait_until_s = min(self._suspected_s.values()) + 2 * settings.retry_s + settings.confirm_s
        return 2 * len(silent) > len(replica.in_sync.members) and replica.now_s < wait_until_s

    def _has_ended(self, peer: Peer) -> bool:
        """True if the process of a member has certainly ended: its host refuses connections, or it started again."""
        return peer.refused or not self.replica.in_sync.find(peer.identity)

    def _fence_alone(self, suspects: Sequence[Peer]) -> None:
        """Fence the suspects without a registry, by adopting a set that excludes them.

        That is safe at once if all their processes have ended. Otherwise it waits for one lease after its last renewal,
        so that no registry lists it together with them. It also waits for one lease after it began to suspect them,
        because facades keep using their last list, and the suspects may recover.
        """
        replica = self.replica

        # Both waits must be over, so count from the latest of the last renewal and the starts of the suspicions.
        waited_s = replica.now_s - max(self.renewed_s, *self._suspected_s.values())
        if all(map(self._has_ended, suspects)) or waited_s >= replica.settings.lease_s:
            remaining = tuple(
                member for member in replica.in_sync.members if replica.peer(member.address) not in suspects
            )

            # Adopt the smaller set. A suspect that is still running may have done the same, and may acknowledge records
            # that we lack. The lineage notes that, so that a registry can later tell whose log is more complete.
            if len(remaining) < len(replica.in_sync.members):
                replica.adopting = InSyncSet(replica.in_sync.term + 1, remaining)
                running = [peer.address for peer in suspects if not self._has_ended(peer)]
                replica.inherited = left_behind_replicas.passing_over(replica.inherited, running, replica.in_sync.term)

    def begin_incarnation(self, incarnation: int) -> bool:
        """Switch to a new incarnation after a failed commit, and return True. The new one is already stored on disk.

        The in-sync set names each member by its incarnation, so a listed replica cannot switch by itself. It asks a
        registry to replace its entry and returns False; `registry_answered` then completes the switch.
        """
        replica = self.replica
        if replica.phase is Phase.READY:
            joiner = Identity(replica.own, incarnation)
            self._ask_registries(Admit(node=replica.own, incarnation=replica.incarnation, joiner=joiner))
            return False
        replica.incarnation = incarnation
        self._records.begin_incarnation()
        return True

    def request_removal(self) -> None:
        """Ask the registries to remove this replica from the in-sync set."""
        own = self.replica.identity
        self._ask_registries(Fence(node=own.address, incarnation=own.incarnation, targets=(own,)))

    def failed(self, address: str) -> None:
        """Record that a replica was fenced, or that its disk failed: the more often, the longer it is held down."""
        now_s = self.replica.now_s
        recent = [at_s for at_s in self._failures_s.get(address, ()) if now_s - at_s < FLAPPING_S]
        self._failures_s[address] = [*recent, now_s][-FAILURES:]

    def held_down_s(self, address: str) -> float:
        """Return the time until which a replica is kept out of the set. Each recent failure doubles the wait.

        For a replica that has never failed the result is minus infinity, so it may join at once.
        """
        settings, failures_s = self.replica.settings, self._failures_s.get(address, [float("-inf")])
        hold_s = Backoff(settings.hold_down_s, settings.hold_down_max_s).pause_s(len(failures_s))
        return failures_s[-1] + hold_s

    # Joiners

    def _admit_others(self) -> None:
        """Ask the registries to admit joiners that have nearly caught up from this replica."""
        replica = self.replica
        for peer in replica.peers.values():
            # Consider only connected peers that copy records from here, are not members yet, and could serve.
            is_joiner = peer.connected and replica.wants_records(peer) and peer not in replica.members
            if not is_joiner or not peer.join or not peer.join.can_serve or peer.address in self._incompatible_peers():
                continue

            # The lag is the number of this replica's records that the joiner lacks, over all origins.
            lag = sum(max(upto - peer.vector.get(origin, 0), 0) for origin, upto in replica.vector.items())
            # Since its last confirmation, the joiner was fenced, or has rejected a request as being of another protocol
            # version. It may be unable to take the records that it lacks, and writes would wait until its next fence.
            if lag and max([peer.other_version_s, *self._failures_s.get(peer.address, ())]) > peer.stored_s:
                continue

            # Every append waits for every member, so admit no joiner that is slow, has just failed, or is far behind.
            may_join = self._is_quick(peer) and replica.now_s >= self.held_down_s(peer.address)
            if may_join and lag <= replica.settings.join_lag:
                self._ask_registries(Admit(node=replica.own, incarnation=replica.incarnation, joiner=peer.identity))

    def _is_quick(self, peer: Peer) -> bool:
        """Check whether a joiner confirms records nearly as fast as the members, so that it will not slow writes.

        A replica without other members is far more tolerant, because two slow copies are better than one.
        """
        replica, settings = self.replica, self.replica.settings

        # The joiner may take twice as long as the slowest member, and always at least `join_confirm_s`. While our
        # own commits are slow, it may take as long as a member.
        usual_s = max((member.likely_s for member in replica.members), default=settings.confirm_max_s)
        limit_s = max(settings.join_confirm_s, 2 * usual_s, replica.commits.patience_s(replica.now_s))
        # A disk whose flush takes seconds confirms seldom, and its quick answers to Joins must not get it admitted.
        is_disk_slow = peer.confirmation_s > max(limit_s, settings.usual_max_s)
        if is_disk_slow and replica.now_s - peer.stored_s < settings.hold_down_max_s / 2:
            return False

        # Its last answer must have been within the limit, unless it has confirmed nothing lately, which makes that
        # measurement outdated. A request that it still owes must not be over the limit either.
        is_quick = peer.last_s <= limit_s or replica.now_s - peer.stored_s > settings.heartbeat_s
        return is_quick and peer.waited_s(replica.now_s) <= limit_s

    def _join_or_found(self) -> None:
        """Take the next step: join the listed replicas, or found a set with others if there are none to join."""
        replica = self.replica
        has_recent_answer = replica.now_s - replica.registry_s <= 2 * replica.settings.heartbeat_s
        live: list[str] = []  # the other replicas that the registry lists
        if self._registry and has_recent_answer:
            live = [address for address in self._registry.live if address != replica.own]
        should_join = bool(live) and not self._may_take_over(live)
        if should_join or not has_recent_answer:
            # The wait before founding counts only while a registry says that there is nobody to join.
            self._none_listed_s = replica.now_s
            self._may_found_s = None

        if should_join:
            self._choose_source(live)
            # The members would fence a joiner that does not reach each of them.
            can_serve = replica.can_serve and all(self._is_reachable(replica.peer(address)) for address in live)
            for address in live:
                self._send_join(address, wants_records=address == replica.source, can_serve=can_serve)
            # The source has had this replica admitted. Once it has caught up, it asks to be listed, too.
            member = replica.member()
            if member and self._has_caught_up():
                self._ask_registries(
                    Admit(
                        node=member.address, incarnation=member.incarnation, joiner=member.identity, since=member.since
                    )
                )
        else:
            # Founders need every record that any reachable replica has, so they ask all of them.
            for address in dict.fromkeys([*self._expected_replicas(), *live]):
                self._send_join(address, wants_records=True, can_serve=replica.can_serve and not live)
            self._try_founding(live)

    def _may_take_over(self, live: Sequence[str]) -> bool:
        """Check whether this replica may found a set that replaces the listed replicas, `live`.

        The registry calls their set *contested* if it was started without a replica that is running now and has a more
        complete log. Joining them would hand over the missing records, so a takeover needs all to be unreachable.
        """
        is_contested = self._registry is not None and self._registry.contested
        return is_contested and not any(self._is_reachable(self.replica.peer(address)) for address in live)

    def _choose_source(self, live: Sequence[str]) -> None:
        """Choose the replica from which this joiner copies records, among the listed replicas `live`.

        The current source is kept while it is listed, connected and delivering. Progress is measured against an earlier
        copy of its vector, because a source that cannot read its journal would still send its newest records.
        """
        replica = self.replica
        candidates = [address for address in live if replica.peer(address).connected] or live

        # Count the records of that earlier vector, `_awaited`, which have not arrived yet.
        missing = sum(max(upto - replica.pending.get(origin, 0), 0) for origin, upto in self._awaited.items())
        if replica.source not in candidates:
            replica.source = candidates[0]
            self._awaited = {}
        elif not missing:  # all that was awaited has arrived, so the source's present vector is the next goal
            self._awaited = dict(replica.peer(replica.source).vector)
        elif missing == self._missing:  # nothing has arrived since the last call
            # The source sends more only when our own disk has confirmed what it has sent.
            if replica.now_s - self._progress_s < replica.settings.source_s + replica.commits.patience_s(replica.now_s):
                return

            # The source has stalled for too long, so try the next candidate.
            next_index = (candidates.index(replica.source) + 1) % len(candidates)
            replica.source = candidates[next_index]
            self._awaited = {}
        self._missing = missing
        self._progress_s = replica.now_s

    def _is_reachable(self, peer: Peer) -> bool:
        """True if the peer has lately answered a question about its state."""
        return peer.state is not None and self.replica.now_s - peer.state_s < 5 * self.replica.settings.retry_s

    def _reaches_this(self, peer: Peer) -> bool:
        """Check whether the network also works in the other direction, from the peer to this replica.

        A peer that is not serving sends a Join every `retry_s`. If several of those are missing, its records cannot
        arrive here either. A serving peer sends no Joins, and is assumed to get through.
        """
        is_ready = peer.state is not None and peer.state.ready
        return is_ready or self.replica.now_s - peer.join_s < 5 * self.replica.settings.retry_s

    def why_joining(self) -> str:
        """Return the reason why this replica is not in sync yet, worded for operators."""
        replica = self.replica
        if others := self._incompatible_peers():
            return f"another version of the protocol runs at {', '.join(others)}: {UPGRADE_ADVICE}"
        if self._registry is None:
            return "no registry has answered yet"
        if replica.now_s - replica.registry_s > 2 * replica.settings.heartbeat_s:
            return "no registry answers any more"
        if self._registry.live and self._may_take_over(self._registry.live):
            return f"it cannot reach the listed nodes, which may lack records: {', '.join(self._registry.live)}"
        if replica.source and self._registry.live:
            unreachable = f"its source of missing records, {replica.source}, cannot be reached"
            return f"it is catching up from {replica.source}" if replica.peer(replica.source).connected else unreachable
        return "no node is listed: it waits for members of earlier sets, and exchanges records with the others"

    def _send_join(self, address: str, *, wants_records: bool, can_serve: bool) -> None:
        """Send a Join to a peer, unless it still owes an answer or was contacted a moment ago.

        `wants_records` asks it to send the records that this replica lacks. `can_serve` says that this replica could
        serve clients once it is listed.
        """
        replica = self.replica
        peer = replica.peer(address)
        if peer.owes_state or replica.now_s - peer.contacted_s < replica.settings.retry_s:
            return
        peer.contacted_s = replica.now_s
        # A replica that is in no set names the other members of its last one. If all replicas have stopped, those that
        # form the next set then know whom to wait for.
        in_sync = replica.in_sync if replica.in_sync.members else self._others_of_last_set()
        replica.send(
            peer,
            Join(
                node=replica.own,
                incarnation=replica.incarnation,
                in_sync=in_sync,
                vector=replica.next_vector_chunk(peer),
                wants_records=wants_records and not replica.read_only,
                can_serve=can_serve,
            ),
        )

    def _has_caught_up(self) -> bool:
        """Check whether this joining replica is up to date with the members that serve clients, so it may serve too.

        A vector says which records a replica has, and `covers(a, b)` is true if `a` includes every record of `b`.
        """
        replica = self.replica
        serving_peers = [replica.peer(member.address) for member in replica.in_sync.listed]
        if not replica.can_serve or not serving_peers:
            return False
        for peer in serving_peers:
            # We must know the member's whole vector (`complete`), and have all that it had when it adopted the set with
            # this replica (`target`; None until it reports that). Later records need our confirmation anyway.
            if not peer.complete or peer.target is None or not covers(replica.vector, peer.target):
                return False
            # The member must also have the records that this replica had when it was admitted, unless it cannot write.
            if not peer.failing and not covers(peer.vector, self._vector_at_admission):
                return False
        return True

    # Founding

    def _others_of_last_set(self) -> InSyncSet:
        """Return the other members of the last in-sync set that this replica belonged to, under its current term.

        A journal that was restored from a backup has a last set without members. Then any configured node may have been
        one, so all are returned, with placeholders for their incarnation and term.
        """
        replica = self.replica
        members = replica.last.members if replica.last else ()
        if replica.last and not members:
            members = tuple(Member(address, 1, since=1, listed=True) for address in self.configured)
        return InSyncSet(replica.in_sync.term, tuple(member for member in members if member.address != replica.own))

    def _expected_replicas(self) -> list[str]:
        """Return the addresses of the other replicas that may have records: the configured ones, and former members.

        The former members are those of this replica's last in-sync set. The list is needed when no replica serves
        clients.
        """
        last_members = [member.address for member in self._others_of_last_set().members]
        addresses = dict.fromkeys([*self.configured, *last_members])
        return [address for address in addresses if address != self.replica.own]

    def _try_founding(self, live: Sequence[str]) -> None:
        """Ask the registries to found the next in-sync set, unless there is a reason to wait. Each tick tries again.

        The founders are the replicas that may serve, and have every record of any reachable replica. The one with the
        lowest address asks. A replica that lacks records, disk space or a registry joins later.

        Args:
            live: the members of a contested set that the new one would replace; empty if no replica is listed.
        """
        replica = self.replica
        settings = replica.settings
        waited_s = replica.now_s - self._none_listed_s
        wait_limit_s = settings.contest_s if live else settings.assemble_s
        has_waited_enough = waited_s >= wait_limit_s

        # Collect the peers that take part, and the union of their records. A peer that answers us, but whose own
        # requests do not arrive here, can never deliver its records. It is dropped after the wait, like a dead one.
        reachable = [
            peer
            for peer in replica.peers.values()
            if peer.address != replica.own
            and self._is_reachable(peer)
            and (self._reaches_this(peer) or not has_waited_enough)
        ]
        able_peers = [peer for peer in reachable if peer.state and peer.state.can_serve]
        all_records = dict(replica.vector)
        for peer in reachable:
            merge(all_records, peer.vector.items())

        # First check whether this replica may be a founder at all. `_may_found_s` is since when it has qualified.
        is_registry_starting = self._registry is not None and self._registry.standing is Standing.STARTING
        are_others_in_sync = any(peer.state.ready for peer in able_peers if peer.state)  # the registry will list them
        # A peer that speaks only another version of the protocol may be in sync with others of its version.
        not_understood = [
            address for address in self._incompatible_peers() if not self._is_reachable(replica.peer(address))
        ]
        has_all_records = all(peer.complete for peer in reachable) and covers(replica.vector, all_records)
        if not replica.can_serve or is_registry_starting or are_others_in_sync or not_understood or not has_all_records:
            self._may_found_s = None
            return
        if self._may_found_s is None:
            self._may_found_s = replica.now_s

        # Then check whether to wait for others. The other founders are the peers that have all records, too.
        other_founders = [peer for peer in able_peers if covers(peer.vector, all_records)]
        absent = self._replicas_to_wait_for(reachable) - {peer.address for peer in reachable}
        if (absent or live) and not has_waited_enough:
            return  # they may have acknowledged records that no founder has
        if 1 + len(other_founders) < settings.min_in_sync <= len(live):
            return  # the new set could acknowledge nothing, and would replace one that can
        if absent and settings.newcomer and not self._knows_any_set(reachable):
            return  # A newly added host would serve an empty log instead of the cluster's.
        if len(other_founders) < len(reachable) and replica.now_s - self._may_found_s < settings.gather_s:
            return  # the other reachable replicas get a moment to catch up and become founders, too
        if not all(replica.own < peer.address for peer in other_founders):
            return  # the founder with the lowest address asks

        # Nothing is left to wait for. Tell the registries the highest term that this or any reachable replica knows.
        terms = [replica.term, *(peer.state.in_sync.term for peer in reachable if peer.state)]
        members = (replica.identity, *(peer.identity for peer in other_founders))
        # The lineage tells the registry whose records the founders lack. It then refuses while such a replica is
        # running and has a more complete log, to let that one found the set. But that replica may never manage to, so
        # after a while the lineage is left out. To replace live members, it is always sent.
        lineage = None
        if live or waited_s < YIELD_FACTOR * settings.assemble_s + settings.lease_s:
            lineage = self._founding_lineage()
        self._ask_registries(
            Bootstrap(
                node=replica.own, incarnation=replica.incarnation, term=max(terms), members=members, lineage=lineage
            )
        )

    def _founding_lineage(self) -> Lineage:
        """Return the lineage that a set founded now would have: the note of the replicas whose records it may lack.

        Those are the configured nodes and former members, except the reachable ones whose records have all arrived
        here.
        """
        replica = self.replica
        merged = self._merged_peers()
        absent = [address for address in self._expected_replicas() if replica.peer(address) not in merged]
        return left_behind_replicas.of_founders(self._lineages(merged), absent, replica.lineage().records)

    def _absences_at_founding(self) -> Absences:
        """Return the replicas that may have acknowledged records which a set founded now would lack.

        Those are the ones for which the founders have waited in vain, now or at an earlier founding. The lineage has
        more: it also passes over a replica that was fenced before the outage.
        """
        replica = self.replica
        merged = self._merged_peers()
        missing = replica.absences.missing | _missing_at(merged)
        unmet = replica.absences.unmet | _unmet_at(merged)
        is_isolated = replica.absences.is_isolated
        if self._knows_any_set(merged):
            awaited = self._replicas_to_wait_for(merged)
            missing |= awaited
            # A replica that has outlived its peers has not restarted, even if it has to found a set again.
            is_isolated |= bool(awaited) and not self._has_had_peers
        elif replica.own in self.configured:
            # Either the cluster is new, or this disk is. Only a peer can tell which.
            unmet = frozenset(self.configured) - {replica.own}
        if replica.own in unmet:  # Another founder has been waiting to meet this one.
            unmet = frozenset()
        absences = Absences(missing, unmet, is_isolated)
        return _after_meeting(absences, merged) if merged else absences

    def _merged_peers(self) -> list[Peer]:
        """Return the reachable peers whose records have all arrived here."""
        replica = self.replica
        return [
            peer
            for peer in replica.peers.values()
            if self._is_reachable(peer) and peer.complete and covers(replica.vector, peer.vector)
        ]

    def _lineages(self, peers: Sequence[Peer]) -> list[Lineage]:
        """The lineages of this replica and of some peers."""
        return [self.replica.lineage(), *(peer.lineage for peer in peers if peer.lineage)]

    def _knows_any_set(self, reachable: Sequence[Peer]) -> bool:
        """True if this replica or a reachable one has ever been in an in-sync set."""
        return self.replica.last is not None or any(peer.state and peer.state.in_sync.term for peer in reachable)

    def _incompatible_peers(self) -> list[str]:
        """Return the peers that have recently refused a message because they speak another version of the protocol.

        They are running, and may be in sync with each other.
        """
        # `other_version_s` is the time of a peer's last such refusal. It counts for five intervals between retries.
        recent_s = self.replica.now_s - 5 * self.replica.settings.retry_s
        return [peer.address for peer in self.replica.peers.values() if peer.other_version_s > recent_s]

    def _replicas_to_wait_for(self, reachable: Sequence[Peer]) -> set[str]:
        """Return the addresses of the replicas that founders must wait for, because they may have more records.

        These are the members of the last in-sync sets that this replica or a reachable one remembers. If those memories
        are missing or unreliable, all configured nodes are included.
        """
        replica = self.replica
        last_set_of = self._last_sets(reachable)
        present = {replica.own, *(peer.address for peer in reachable)}
        awaited: set[str] = set()
        if not last_set_of:
            awaited.update(self.configured)
        for term, members in last_set_of.values():
            # Skip a set if one of its members remembers a later set, which has all of this one's acknowledged records.
            # For example, a remembers {a, b, c} of term 5, and b was alone in term 6: nobody waits for c.
            if any(address in members and other.term > term for address, other in last_set_of.items()):
                continue
            awaited |= members

            # A member that has forgotten this set has a new or restored disk. It may have been in a later set with
            # anybody.
            for address in members & present:
                if address not in last_set_of or last_set_of[address].term < term:
                    awaited.update(self.configured)
        return awaited - {replica.own}

    def _last_sets(self, reachable: Sequence[Peer]) -> dict[str, _RememberedSet]:
        """Return the last in-sync set that this replica and each reachable peer remember, by their addresses."""
        replica = self.replica
        remembered_by: dict[str, _RememberedSet] = {}
        if replica.last:
            remembered_by[replica.own] = _RememberedSet(replica.last.term, _addresses(self._others_of_last_set()))
        for peer in reachable:
            if peer.state and peer.state.in_sync.members:
                in_sync = peer.state.in_sync
            elif peer.join:  # a replica that is in no set names its last one in its Join
                in_sync = peer.join.in_sync
            else:
                continue
            if in_sync.term:
                remembered_by[peer.address] = _RememberedSet(in_sync.term, _addresses(in_sync))
        return remembered_by

    # Registries

    def _ask_registries(self, message: RegistryRequest) -> None:
        """Send a request to the registries, unless one of its type (for Admit: for its joiner) is still unanswered."""
        if _request_key(message) in self._asked_s:
            return
        self._asked_s[_request_key(message)] = self.replica.now_s
        self.replica.effects.append(AskRegistries(message))

    def registry_answered(
        self, message: RegistryRequest, reply: Renewed | None, renewed_s: float, others: Sequence[Renewed]
    ) -> None:
        """Handle the answers to a request to the registries.

        Args:
            message: the request.
            reply: the answer of the deciding registry; None if no registry has answered.
            renewed_s: when the last renewal that a registry may have received was sent.
            others: the answers of the other registries.
        """
        replica = self.replica
        asked_s = self._asked_s.pop(_request_key(message), float("-inf"))

        # `renewed_s` must not be earlier than the start of our lease at any registry, because `_fence_alone` waits for
        # that lease to end. A registry that has answered a renewal may have received it just now.
        if isinstance(message, Renew) and reply:
            self.renewed_s = replica.now_s
        else:
            self.renewed_s = max(renewed_s, self.renewed_s)

        # After a failed commit, a listed replica sends an Admit for its own new incarnation. Complete that switch.
        if isinstance(message, Admit) and self._may_switch_incarnation(message.joiner, reply):
            replica.incarnation = message.joiner.incarnation
            self._records.begin_incarnation()
            if reply is None:  # No registry has answered, so as the sole member it makes the next set itself.
                term = replica.term + 1
                replica.adopting = InSyncSet(term, (Member(*message.joiner, since=term, listed=True),))

        if reply:
            for answer in (reply, *others):
                # The first registry that answers decides. Skip another one's answer if it would bring this replica back
                # after it has left. Otherwise two registries that disagree would each bring back one replica and fence
                # the other one, for ever.
                if answer is reply or replica.member() or not answer.in_sync.find(replica.identity):
                    self._apply_registry_answer(answer, asked_s)
            self._registry = reply
        if isinstance(message, Fence):
            self._fence_answered(message, reply)

    def _fence_answered(self, fence: Fence, reply: Renewed | None) -> None:
        """Handle the outcome of a Fence request. `reply` is None if no registry has answered."""
        replica = self.replica
        if replica.identity in fence.targets:  # it has asked for its own removal
            # Only a replica that is shutting down leaves here. One with a full disk stays if no registry answers,
            # because the others may be full too. The last replica stays for as long as the registry lists it.
            if replica.leaving and (reply is None or replica.own not in reply.live):
                self.leave("this node leaves")
        elif reply is None and replica.phase is not Phase.JOINING:  # `watch_members` may now fence without a registry.
            self._no_registry_answered = True

    def _may_switch_incarnation(self, new_identity: Identity, registry_reply: Renewed | None) -> bool:
        """Check whether this replica may take a new *incarnation*, the random id under which it numbers its records.

        If a registry has answered, its in-sync set must contain the new identity. If none has, this replica may decide
        alone only if it is the sole member, so that it can continue after its disk has recovered.
        """
        replica = self.replica
        if new_identity.address != replica.own or new_identity == replica.identity:
            return False
        if registry_reply:
            return registry_reply.in_sync.find(new_identity) is not None
        other_members = replica.members
        return bool(replica.member() and not other_members)

    def _apply_registry_answer(self, reply: Renewed, asked_s: float) -> None:
        """Act on a registry's answer: resume after a pause, adopt a newer in-sync set, or leave if no longer a member.

        A process that has stood still is *suspended*, because it may have been removed from the set meanwhile. Only the
        answer to a request that was sent after that can end the suspension, and `asked_s` is when this one was sent.
        """
        replica = self.replica
        replica.registry_s = replica.now_s
        self._no_registry_answered = False

        # A registry that has just started does not know the set yet, so its answer says nothing about this replica.
        if reply.standing is Standing.STARTING:
            return
        if asked_s >= replica.suspended_s:
            replica.suspended = False
        self.consider(reply.in_sync, None)  # None says that a registry has reported it, and not a peer.

        # `consider` ignores a set without members, which a registry reports once all of their leases have lapsed.
        if reply.standing is Standing.OUTSIDE and replica.member() and reply.in_sync.term >= replica.term:
            self.leave("this node was fenced", reply.in_sync.term)


def _missing_at(peers: Sequence[Peer]) -> frozenset[str]:
    """Return the replicas that any of these peers has reported as missing."""
    return frozenset(address for peer in peers if peer.state for address in peer.state.missing_nodes or ())


def _unmet_at(peers: Sequence[Peer]) -> frozenset[str]:
    """Return the replicas that any of these peers has reported as unmet."""
    return frozenset(address for peer in peers if peer.state for address in peer.state.unmet_nodes or ())


def _after_meeting(absences: Absences, peers: Sequence[Peer]) -> Absences:
    """Return the absences that remain when the records of some peers have arrived, which also ends any isolation."""
    missing, unmet = absences.missing, absences.unmet
    if first_met := [peer for peer in peers if peer.address in unmet]:
        # They have brought the older log, if there is one. From now on, this log lacks only what that one does.
        missing |= _missing_at(first_met)
        unmet = frozenset()
    return Absences(missing - {peer.address for peer in peers}, unmet)


def _addresses(in_sync: InSyncSet) -> set[str]:
    return {member.address for member in in_sync.members}


def _request_key(message: RegistryRequest) -> tuple[object, ...]:
    """Return the key under which a request to the registries is deduplicated while it is unanswered.

    The key is the request's type. For Admit it includes the joiner, so that one joiner does not hold up another.
    """
    return (Admit, message.joiner) if isinstance(message, Admit) else (type(message),)
