"""Breaks one rule of replication at a time: a scripted schedule must show each of them.

A mutant is a wrong method of the core, of the registry or of the simulated disk. Each names a schedule that forces
the order of events in which the rule matters, so that no mutant needs a lucky seed. One searches random seeds instead.
"""

from functools import partial
from types import SimpleNamespace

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
from tests.simulation import test_archive_schedules as archive_schedules
from tests.simulation import test_core_schedules as core_schedules
from tests.simulation import test_hosts as hosts
from tests.simulation import test_limits as limit_tests
from tests.simulation import test_overload as overload_tests
from tests.simulation import test_schedules as schedules
from tests.simulation import test_stale_founders as stale_founders
from tests.simulation import test_storage_schedules as storage_schedules
from tests.simulation.cluster import SimulatedJournal, Simulation
from tests.simulation.run import run_seed
from tests.support.simulation.judged_schedules import flood, late_arrivals, problems_of, slow_member

LONG_AGO_S = float("-inf")
FIRST_LASTING_SEED = 59
MUTANTS = []


def mutant(rule, kind, method, shown_by):
    """Register a wrong method of a class, which gets the right one and its arguments.

    `shown_by` is a test that fails with it, or a judged schedule and the problem that its verdict must name.
    """

    def register(wrong):
        MUTANTS.append(pytest.param(kind, method, wrong, shown_by, id=rule))
        return wrong

    return register


# What an acknowledgement means


@mutant("a member need not confirm", Records, "advance", (slow_member, "stale"))
def _without_a_peer(advance, records):
    members, records.replica.members = records.replica.members, records.replica.members[1:]
    advance(records)
    records.replica.members = members


@mutant(
    "the own disk need not confirm", Records, "advance", schedules.test_the_last_one_writes_again_when_its_disk_has_room
)
def _before_the_disk(advance, records):
    replica, own = records.replica, records.replica.incarnation
    have = replica.vector.get(own, 0)
    replica.vector[own] = replica.pending.get(own, 0)
    advance(records)
    replica.vector[own] = have


@mutant("records and vector are not one transaction", SimulatedJournal, "_store", (slow_member, "lost"))
def _records_after_the_vector(store, journal, connection, ranges, *rest):
    kept = [Range(one.origin, one.after, one.upto, () if one.upto % 17 == 0 else one.records) for one in ranges]
    store(journal, connection, kept, *rest)


@mutant("reads show what is not confirmed", Records, "is_stable", (slow_member, "missing at another"))
def _always_stable(*_arguments):
    return True


@mutant(
    "an incarnation is used again",
    SimulatedJournal,
    "new_incarnation",
    schedules.test_the_last_one_writes_again_when_its_disk_has_room,
)
async def _one_incarnation(new_incarnation, journal):
    await new_incarnation(journal)
    return journal.opened.incarnation


@mutant(
    "after a failed commit the numbers are used again",
    Core,
    "commit_failed",
    schedules.test_a_full_disk_leaves_the_in_sync_set_and_comes_back,
)
def _keep_the_incarnation(_commit_failed, core, reason, now_s):
    core.replica.now_s = now_s
    core._committing = None
    core.records.discard()
    core.records.fail_appends(AppendOutcome.UNKNOWN, reason)


@mutant(
    "survivors do not exchange what a dead peer sent",
    Replica,
    "add_missing_origins",
    schedules.test_the_first_to_die_does_not_serve_without_later_acknowledged_records,
)
@mutant(
    "a process that stood still goes on as if it had not",
    Core,
    "stood_still",
    core_schedules.test_a_process_that_stood_still_serves_nothing_before_a_registry_has_answered,
)
def _do_nothing(*_arguments):
    pass


@mutant(
    "records of a fenced sender are taken",
    Records,
    "receive",
    core_schedules.test_records_of_a_fenced_sender_are_not_taken,
)
def _take_from_the_fenced(receive, records, token, request):
    receive(records, token, msgspec.structs.replace(request, term=0))


# Who is in sync


@mutant(
    "members are dropped without a registry",
    Membership,
    "watch_members",
    schedules.test_without_a_registry_a_hung_peer_is_waited_for_as_long_as_it_may_be_listed,
)
def _fence_without_asking(_watch_members, membership):
    replica = membership.replica
    gone = {peer.address for peer in replica.members if replica.why_suspect(peer)}
    if gone and not replica.adopting:
        rest = tuple(one for one in replica.in_sync.members if one.address not in gone)
        replica.adopting = InSyncSet(replica.in_sync.term + 1, rest)


@mutant(
    "without a registry nobody waits for the lease",
    Membership,
    "_fence_alone",
    schedules.test_without_a_registry_a_hung_peer_is_waited_for_as_long_as_it_may_be_listed,
)
def _no_wait_for_the_lease(fence_alone, membership, suspects):
    membership.renewed_s = LONG_AGO_S
    membership._suspected_s = dict.fromkeys(membership._suspected_s, LONG_AGO_S)
    fence_alone(membership, suspects)


@mutant(
    "a set of a lower term is believed",
    Membership,
    "consider",
    core_schedules.test_a_set_of_a_lower_term_is_not_believed,
)
def _believe_any_term(consider, membership, in_sync, teller):
    replica = membership.replica
    if in_sync.find(replica.identity) and in_sync.term < replica.in_sync.term and not replica.adopting:
        replica.in_sync = replica.in_sync._replace(term=in_sync.term - 1)  # or `adopted` would refuse it, too
        replica.adopting = in_sync
    else:
        consider(membership, in_sync, teller)


@mutant(
    "a member's word about the set does not count",
    Membership,
    "consider",
    core_schedules.test_a_member_tells_this_replica_that_it_was_fenced,
)
def _registries_alone(consider, membership, in_sync, teller):
    if teller is None:
        consider(membership, in_sync, teller)


@mutant(
    "a joiner serves before it has everything",
    Membership,
    "adopted",
    core_schedules.test_a_joiner_serves_nothing_when_it_is_admitted,
)
def _serve_when_admitted(adopted, membership, in_sync):
    adopted(membership, in_sync)
    replica = membership.replica
    if replica.member() and replica.phase is Phase.JOINING:
        replica.phase = Phase.READY


@mutant(
    "a joiner need not have what each listed replica had",
    Membership,
    "_has_caught_up",
    core_schedules.test_a_joiner_is_listed_when_it_has_what_each_listed_replica_had,
)
def _listed_at_once(_has_caught_up, membership):
    return membership.replica.can_serve and bool(membership.replica.in_sync.listed)


@mutant(
    "a joiner is listed when it is admitted",
    InSyncDirectory,
    "admit",
    schedules.test_a_founder_waits_for_a_replica_that_was_joining,
)
def _list_when_admitted(admit, registry, request):
    reply = admit(registry, request)
    members = tuple(one._replace(listed=True) for one in registry.in_sync.members)
    registry.in_sync = InSyncSet(registry.in_sync.term, members)
    return reply


@mutant(
    "who starts first does not wait for the others",
    Membership,
    "_try_founding",
    schedules.test_one_of_three_with_an_empty_disk_waits_for_the_others,
)
def _found_alone(found, membership, live):
    membership._none_listed_s = LONG_AGO_S
    for peer in membership.replica.peers.values():
        peer.state = None
    found(membership, live)


@mutant(
    "a registry answers before it knows who is in sync",
    InSyncDirectory,
    "_end_start",
    schedules.test_a_starting_registry_lists_nobody_before_all_replicas_have_renewed,
)
def _no_start(_end_start, registry, _now_s):
    registry.starting = False


@mutant(
    "a registry takes whatever set it is told",
    InSyncDirectory,
    "_adopt_if_newer",
    schedules.test_both_sides_of_a_split_are_united,
)
def _take_any_set(_adopt_if_newer, registry, request):
    registry.in_sync = request.in_sync


@mutant(
    "a renewal for an earlier start of a registry counts",
    InSyncDirectory,
    "renew",
    core_schedules.test_a_renewal_for_another_start_of_the_registry_does_not_count,
)
def _any_start(renew, registry, request):
    return renew(registry, msgspec.structs.replace(request, registry=registry.id))


def _random_restarts_during_lasting_cuts():
    """Stops at the first seed that fails. About one in seven does, so the test outlives changes of the schedules."""
    for seed in range(FIRST_LASTING_SEED, FIRST_LASTING_SEED + 3 * 80, 3):  # those without segments are the cheapest
        problems = run_seed(seed, light=True, lasting=True).problems
        assert not any("a read lacks acknowledged messages" in problem for problem in problems)


@mutant("a stale founder keeps out complete replicas", registry_sets, "_outranks", _random_restarts_during_lasting_cuts)
def _no_rank(*_arguments):
    return False


@mutant(
    "a restart forgets who was passed over",
    SqliteJournal,
    "store_lineage",
    partial(
        stale_founders.test_complete_nodes_take_over_from_a_stale_founder, "it restarts", stale_founders.ALL[1:], 1
    ),
)
async def _in_memory_only(*_arguments):
    pass


@mutant(
    "more records alone give a rank",
    registry_sets,
    "_outranks",
    stale_founders.test_unacknowledged_records_give_no_right_to_take_over,
)
def _by_records(_outranks, renewal, members):
    return bool(members) and all(renewal.lineage.records > lineage.records for lineage in members.values())


# Idempotency keys


@mutant(
    "a known key is answered at once",
    Claims,
    "_decide",
    schedules.test_a_repeated_message_is_acknowledged_when_it_is_on_every_disk,
)
def _known_key_at_once(decide, claims, append, known):
    if claim := known.get(append.entries[0].key):
        claims.replica.effects.append(FinishAppend(append.token, AppendOutcome.STORED, stored_as=[claim.message_id]))
    else:
        decide(claims, append, known)


@mutant(
    "a repeat gets a record of its own",
    SimulatedJournal,
    "find_keys",
    overload_tests.test_repeated_batches_write_nothing_and_get_nobody_fenced,
)
async def _all_messages_are_gone(find_keys, journal, keys):
    return {key: ClaimWithoutMessage(*claim) for key, claim in (await find_keys(journal, keys)).items()}


@mutant(
    "slow commits do not lengthen the wait for peers",
    CommitTimes,
    "patience_s",
    partial(overload_tests.test_equally_slow_disks_stay_in_sync_and_refuse_no_post, 1),
)
def _no_patience(*_arguments):
    return 0.0


@mutant(
    "two messages with one key both stay",
    idempotency_keys,
    "uses",
    schedules.test_one_key_on_both_sides_of_a_split_is_one_message,
)
def _never_merge(*_arguments):
    return []


@mutant(
    "a new owner of a key does not wait for what the others have",
    Claims,
    "may_decide",
    core_schedules.test_a_new_owner_waits_for_what_the_last_one_sent_to_another_member,
)
def _decide_at_once(*_arguments):
    return True


@mutant(
    "nobody tells what it is about to commit",
    Membership,
    "_apply_peer_report",
    core_schedules.test_a_new_owner_waits_for_what_another_member_was_about_to_commit,
)
def _without_pending(learn, membership, peer, said):
    learn(membership, peer, msgspec.structs.replace(said, pending=()))


# Reads, retention and erasures


@mutant(
    "a read by position does not wait for confirmations",
    Replicator,
    "wait_until_stable",
    partial(storage_schedules.test_every_kind_of_read_waits_until_records_are_confirmed, "position"),
)
async def _show_at_once(*_arguments):
    pass


@mutant("a cut-off also removes later records", retention, "record_of", (late_arrivals, "is lost"))
def _permanent_floor(record_of, sequence, origin, _upto, *extent):
    return record_of(sequence, origin, 10**9, *extent)


@mutant("an overtaken reader is not told", live_feed, "read", (late_arrivals, "was not told"))
def _never_truncated(read, *arguments, **options):
    return read(*arguments, **options)._replace(truncated=False)


@mutant(
    "an erasure knows only one id",
    erasures.Trace,
    "matches",
    partial(storage_schedules.test_an_erased_text_does_not_return_through_a_second_id, 1, merged=False),
)
def _no_twins(*_arguments):
    return False


# History


@mutant(
    "a commit does not look for sealed copies",
    duplicate_screening,
    "screen",
    archive_schedules.test_a_retry_that_meets_its_archived_copy_is_one_message,
)
def _no_suspects(*_arguments):
    return duplicate_screening.NO_SUSPECTS


@mutant(
    "reads do not apply pending erasures",
    PendingRemovals,
    "unresolved_between",
    archive_schedules.test_an_erasure_holds_at_a_node_that_cannot_reach_the_bucket,
)
def _nothing_unresolved(*_arguments, **_named):
    return []


@mutant(
    "an object is adopted without the join",
    adopting_archived_segments,
    "_match",
    archive_schedules.test_a_retry_that_meets_its_archived_copy_is_one_message,
)
def _no_match(*_arguments):
    return None


@mutant(
    "orphans are swept without a manifest in between",
    Uploader,
    "_commit",
    archive_schedules.test_a_paused_uploader_cannot_list_an_object_that_was_swept,
)
async def _no_fence(commit, uploader, changed, **options):
    return not changed or await commit(uploader, changed, **options)


def _after(step):
    return partial(limit_tests.test_no_more_is_removed_than_the_limit_requires, step)


@mutant("unsealed messages count as they are stored", SimulatedJournal, "find_excess", _after("burst"))
def _as_stored(find_excess, journal, *arguments, **_options):
    journal.maintenance.sealing = False
    return find_excess(journal, *arguments, seals=False)


@mutant("one node's measure decides", RetentionJob, "_excess_at", _after("rejoin_without_sealing"))
async def _consents(*_arguments):
    return ABOVE_ALL


@mutant("one host's limit applies", Agreement, "of_topic", _after("restart_with_typo"))
def _own_limit(_of_topic, agreement, topic):
    return agreement.topics[topic]


# Topics


@mutant("a packed batch loses its topic", Replicator, "append", (flood, "in another topic"))
def _without_the_topic(append, replicator, entries):
    return append(replicator, entries.in_topic("") if type(entries) is Packed and not entries.keys else entries)


@mutant("a cut-off hits another topic", retention, "record_of", (flood, "lost"))
def _in_the_default(record_of, *arguments):
    return record_of(*arguments)._replace(topic="")


@mutant("a reader is told about other topics", record_reads, "gaps_ahead", (flood, "but had none"))
def _in_all_topics(gaps, log, *arguments):
    return gaps(SimpleNamespace(sql=log.sql, shows=lambda _topic: True), *arguments)


# Changing the hosts


@mutant(
    "a node keeps its first registries",
    Replicator,
    "use_roster",
    hosts.test_hosts_that_join_on_both_sides_of_a_split_end_in_one_order,
)
def _deaf(*_arguments):
    pass


@mutant(
    "a newcomer serves alone",
    Membership,
    "_knows_any_set",
    hosts.test_a_new_host_that_loses_its_peers_does_not_serve_an_empty_log,
)
def _knows_a_set(*_arguments):
    return True


@mutant(
    "a merge ignores removals",
    Roster,
    "merged",
    hosts.test_a_host_that_is_removed_while_it_is_cut_off_hands_over_its_messages,
)
def _without_removals(merged, roster, entries):
    return merged(roster, [entry._replace(removed=False) for entry in entries])


@pytest.mark.parametrize(("kind", "method", "wrong", "shown_by"), MUTANTS)
def test_a_broken_rule_is_found(monkeypatch, kind, method, wrong, shown_by):
    """With the mutant a promise is broken, although the cluster starts and no process raises an exception."""
    right = kind.__dict__[method]
    monkeypatch.setattr(kind, method, lambda *arguments, **named: wrong(right, *arguments, **named))
    if callable(shown_by):
        with pytest.raises(AssertionError) as failure:
            shown_by()
        assert "the first in-sync set did not form" not in str(failure.value)
        assert [] == [defect for simulation in Simulation.running for defect in simulation.world.defects]
    else:
        schedule, problem = shown_by
        assert problem in "; ".join(problems_of(schedule))
