"""Mutants break one rule of replication at a time, and a schedule must show each of them.

A mutant is a wrong method of the core, of the registry or of the simulated disk. The file of a schedule lists the
mutants that it shows, with `shown_by`. That schedule forces the order of events in which the rule matters, so that no
mutant needs a lucky seed. One searches random seeds instead.
"""

from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
import pytest

from common.cluster.host_roster import Roster
from common.protocol.packed_batch import Packed
from common.protocol.replication import InSyncSet
from nodes.query import live_feed
from nodes.replication.core.commit_times import CommitTimes
from nodes.replication.core.effects import AppendOutcome, FinishAppend
from nodes.replication.core.idempotency_keys import Claims
from nodes.replication.core.in_sync_membership import Membership
from nodes.replication.core.state import Phase, Replica
from nodes.replication.core.state_machine import Core
from nodes.replication.core.write_path import Records
from nodes.replication.io_runtime import Replicator
from nodes.storage.archive import adopting_archived_segments
from nodes.storage.archive.uploader import Uploader
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.pending_removals import PendingRemovals
from nodes.storage.read import new_records_in_order as record_reads
from nodes.storage.value_types import ABOVE_ALL, ClaimWithoutMessage, Range
from nodes.storage.write import duplicate_screening, erasures, idempotency_keys, retention
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.retention import RetentionJob
from registry import in_sync_replicas as registry_sets
from registry.in_sync_replicas import InSyncDirectory
from tests.simulation.cluster import SimulatedJournal, Simulation

LONG_AGO_S = float("-inf")
MUTANTS = {}  # by the rule that each breaks


def shown_by(schedules):
    """Parametrize a test with each `rule` and `schedule` of a dict. The cases are slow, even among quick tests."""
    cases = [pytest.param(rule, schedule, id=rule, marks=pytest.mark.slow) for rule, schedule in schedules.items()]
    return pytest.mark.parametrize(("rule", "schedule"), cases)


def assert_shown(rule, schedule):
    """With the mutant an assertion of the schedule fails, although the cluster starts and no process crashes."""
    with broken(rule), pytest.raises(AssertionError) as failure:
        schedule()
    assert "the first in-sync set did not form" not in str(failure.value)
    assert [] == [defect for simulation in Simulation.running for defect in simulation.world.defects]


@contextmanager
def broken(rule):
    """Replace the right method with the mutant of a rule."""
    owner, method, wrong = MUTANTS[rule]
    right = vars(owner)[method]
    with patch.object(owner, method, lambda *arguments, **named: wrong(right, *arguments, **named)):
        yield


def mutant(rule, owner, method):
    """Register a wrong method of a class or a module, which gets the right one and its arguments."""

    def register(wrong):
        assert rule not in MUTANTS
        MUTANTS[rule] = owner, method, wrong
        return wrong

    return register


# What an acknowledgement means


@mutant("a member need not confirm", Records, "advance")
def _without_a_peer(advance, records):
    members, records.replica.members = records.replica.members, records.replica.members[1:]
    advance(records)
    records.replica.members = members


@mutant("the own disk need not confirm", Records, "advance")
def _before_the_disk(advance, records):
    replica, own = records.replica, records.replica.incarnation
    have = replica.vector.get(own, 0)
    replica.vector[own] = replica.pending.get(own, 0)
    advance(records)
    replica.vector[own] = have


@mutant("records and vector are not one transaction", SimulatedJournal, "_store")
def _records_after_the_vector(store, journal, connection, ranges, *rest):
    kept = [Range(one.origin, one.after, one.upto, () if one.upto % 17 == 0 else one.records) for one in ranges]
    store(journal, connection, kept, *rest)


@mutant("reads show what is not confirmed", Records, "is_stable")
def _always_stable(*_arguments):
    return True


@mutant("an incarnation is used again", SimulatedJournal, "new_incarnation")
async def _one_incarnation(new_incarnation, journal):
    await new_incarnation(journal)
    return journal.opened.incarnation


@mutant("after a failed commit the numbers are used again", Core, "commit_failed")
def _keep_the_incarnation(_commit_failed, core, reason, now_s):
    core.replica.now_s = now_s
    core._committing = None
    core.records.discard()
    core.records.fail_appends(AppendOutcome.UNKNOWN, reason)


@mutant("survivors do not exchange what a dead peer sent", Replica, "add_missing_origins")
@mutant("a process that stood still goes on as if it had not", Core, "stood_still")
def _do_nothing(*_arguments):
    pass


@mutant("records of a fenced sender are taken", Records, "receive")
def _take_from_the_fenced(receive, records, token, request):
    receive(records, token, msgspec.structs.replace(request, term=0))


# Who is in sync


@mutant("members are dropped without a registry", Membership, "watch_members")
def _fence_without_asking(_watch_members, membership):
    replica = membership.replica
    gone = {peer.address for peer in replica.members if replica.why_suspect(peer)}
    if gone and not replica.adopting:
        rest = tuple(one for one in replica.in_sync.members if one.address not in gone)
        replica.adopting = InSyncSet(replica.in_sync.term + 1, rest)


@mutant("without a registry nobody waits for the lease", Membership, "_fence_alone")
def _no_wait_for_the_lease(fence_alone, membership, suspects):
    membership.renewed_s = LONG_AGO_S
    membership._suspected_s = dict.fromkeys(membership._suspected_s, LONG_AGO_S)
    fence_alone(membership, suspects)


@mutant("a set of a lower term is believed", Membership, "consider")
def _believe_any_term(consider, membership, in_sync, teller):
    replica = membership.replica
    if in_sync.find(replica.identity) and in_sync.term < replica.in_sync.term and not replica.adopting:
        replica.in_sync = replica.in_sync._replace(term=in_sync.term - 1)  # or `adopted` would refuse it, too
        replica.adopting = in_sync
    else:
        consider(membership, in_sync, teller)


@mutant("a member's word about the set does not count", Membership, "consider")
def _registries_alone(consider, membership, in_sync, teller):
    if teller is None:
        consider(membership, in_sync, teller)


@mutant("a joiner serves before it has everything", Membership, "adopted")
def _serve_when_admitted(adopted, membership, in_sync):
    adopted(membership, in_sync)
    replica = membership.replica
    if replica.member() and replica.phase is Phase.JOINING:
        replica.phase = Phase.READY


@mutant("a joiner need not have what each listed replica had", Membership, "_has_caught_up")
def _listed_at_once(_has_caught_up, membership):
    return membership.replica.can_serve and bool(membership.replica.in_sync.listed)


@mutant("a joiner is listed when it is admitted", InSyncDirectory, "admit")
def _list_when_admitted(admit, registry, request):
    reply = admit(registry, request)
    members = tuple(one._replace(listed=True) for one in registry.in_sync.members)
    registry.in_sync = InSyncSet(registry.in_sync.term, members)
    return reply


@mutant("who starts first does not wait for the others", Membership, "_try_founding")
def _found_alone(found, membership, live):
    membership._none_listed_s = LONG_AGO_S
    for peer in membership.replica.peers.values():
        peer.state = None
    found(membership, live)


@mutant("a registry answers before it knows who is in sync", InSyncDirectory, "_end_start")
def _no_start(_end_start, registry, _now_s):
    registry.starting = False


@mutant("a registry takes whatever set it is told", InSyncDirectory, "_adopt_if_newer")
def _take_any_set(_adopt_if_newer, registry, request):
    registry.in_sync = request.in_sync


@mutant("a renewal for an earlier start of a registry counts", InSyncDirectory, "renew")
def _any_start(renew, registry, request):
    return renew(registry, msgspec.structs.replace(request, registry=registry.id))


@mutant("a stale founder keeps out complete replicas", registry_sets, "_outranks")
def _no_rank(*_arguments):
    return False


@mutant("a restart forgets who was passed over", SqliteJournal, "store_lineage")
async def _in_memory_only(*_arguments):
    pass


@mutant("more records alone give a rank", registry_sets, "_outranks")
def _by_records(_outranks, renewal, members):
    return bool(members) and all(renewal.lineage.records > lineage.records for lineage in members.values())


# Idempotency keys


@mutant("a known key is answered at once", Claims, "_decide")
def _known_key_at_once(decide, claims, append, known):
    if claim := known.get(append.entries[0].key):
        claims.replica.effects.append(FinishAppend(append.token, AppendOutcome.STORED, stored_as=[claim.message_id]))
    else:
        decide(claims, append, known)


@mutant("a repeat gets a record of its own", SimulatedJournal, "find_keys")
async def _all_messages_are_gone(find_keys, journal, keys):
    return {key: ClaimWithoutMessage(*claim) for key, claim in (await find_keys(journal, keys)).items()}


@mutant("slow commits do not lengthen the wait for peers", CommitTimes, "patience_s")
def _no_patience(*_arguments):
    return 0.0


@mutant("two messages with one key both stay", idempotency_keys, "uses")
def _never_merge(*_arguments):
    return []


@mutant("a new owner of a key does not wait for what the others have", Claims, "may_decide")
def _decide_at_once(*_arguments):
    return True


@mutant("nobody tells what it is about to commit", Membership, "_apply_peer_report")
def _without_pending(learn, membership, peer, said):
    learn(membership, peer, msgspec.structs.replace(said, pending=()))


# Reads, retention and erasures


@mutant("a read by position does not wait for confirmations", Replicator, "wait_until_stable")
async def _show_at_once(*_arguments):
    pass


@mutant("a cut-off also removes later records", retention, "record_of")
def _permanent_floor(record_of, sequence, origin, _upto, *extent):
    return record_of(sequence, origin, 10**9, *extent)


@mutant("an overtaken reader is not told", live_feed, "read")
def _never_truncated(read, *arguments, **options):
    return read(*arguments, **options)._replace(truncated=False)


@mutant("an erasure knows only one id", erasures.Trace, "matches")
def _no_twins(*_arguments):
    return False


# History


@mutant("a commit does not look for sealed copies", duplicate_screening, "screen")
def _no_suspects(*_arguments):
    return duplicate_screening.NO_SUSPECTS


@mutant("reads do not apply pending erasures", PendingRemovals, "unresolved_between")
def _nothing_unresolved(*_arguments, **_named):
    return []


@mutant("an object is adopted without the join", adopting_archived_segments, "_match")
def _no_match(*_arguments):
    return None


@mutant("orphans are swept without a manifest in between", Uploader, "_commit")
async def _no_fence(commit, uploader, changed, **options):
    return not changed or await commit(uploader, changed, **options)


@mutant("unsealed messages count as they are stored", SimulatedJournal, "find_excess")
def _as_stored(find_excess, journal, *arguments, **_options):
    journal.maintenance.sealing = False
    return find_excess(journal, *arguments, seals=False)


@mutant("one node's measure decides", RetentionJob, "_excess_at")
async def _consents(*_arguments):
    return ABOVE_ALL


@mutant("one host's limit applies", Agreement, "of_topic")
def _own_limit(_of_topic, agreement, topic):
    return agreement.topics[topic]


# Topics


@mutant("a packed batch loses its topic", Replicator, "append")
def _without_the_topic(append, replicator, entries):
    return append(replicator, entries.in_topic("") if type(entries) is Packed and not entries.keys else entries)


@mutant("a cut-off hits another topic", retention, "record_of")
def _in_the_default(record_of, *arguments):
    return record_of(*arguments)._replace(topic="")


@mutant("a reader is told about other topics", record_reads, "gaps_ahead")
def _in_all_topics(gaps, log, *arguments):
    return gaps(SimpleNamespace(sql=log.sql, shows=lambda _topic: True), *arguments)


# Changing the hosts


@mutant("a node keeps its first registries", Replicator, "use_roster")
def _deaf(*_arguments):
    pass


@mutant("a newcomer serves alone", Membership, "_knows_any_set")
def _knows_a_set(*_arguments):
    return True


@mutant("a merge ignores removals", Roster, "merged")
def _without_removals(merged, roster, entries):
    return merged(roster, [entry._replace(removed=False) for entry in entries])
