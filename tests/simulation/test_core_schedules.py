"""Schedules of one replication core, or of one registry: short orders of events that break a weaker protocol."""

import itertools

import msgspec

from common.protocol.replication import Renew, Replicated, Standing
from nodes.replication.core.effects import AppendOutcome, FindKeys
from nodes.replication.core.state import Phase
from nodes.replication.core.state_machine import DEFAULT
from registry.in_sync_replicas import InSyncDirectory
from tests.simulation import mutants
from tests.support.nodes.driven_core import (
    INCARNATION,
    A,
    B,
    C,
    DrivenCore,
    admitted,
    asks_to_be_listed,
    owner_of,
    set_of,
)

LATE_S = DEFAULT.confirm_s + 0.01


def inherited_key():
    """A key that A owns in the set of all three, and B owns when A is fenced."""
    for number in range(100):
        driven, key = DrivenCore.in_sync(), f"key-{number}"
        first = owner_of(driven, key)
        driven.registry_renews(set_of(6, B, C))
        if (A, B) == (first, owner_of(driven, key)):
            return key
    raise AssertionError("none of 100 keys passes from A to B")


def test_a_set_of_a_lower_term_is_not_believed():
    """A registry that does not have the newest set does not bring back an old one."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(4, A, B))

    assert 5 == driven.core.in_sync.term


def test_a_member_tells_this_replica_that_it_was_fenced():
    """No registry is needed for that: waiting appends end as unknown, and clients are refused."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.beats(C, set_of(6, A, C))

    assert Phase.JOINING is driven.core.phase
    assert [AppendOutcome.UNKNOWN] == driven.outcomes()


def test_a_process_that_stood_still_serves_nothing_before_a_registry_has_answered():
    """Others may have fenced it, and acknowledged records that it lacks."""
    driven = DrivenCore.in_sync()
    assert driven.core.may_show({})
    driven.now_s += LATE_S
    driven.core.stood_still(LATE_S, driven.now_s)
    driven.append()
    assert not driven.core.may_show({})
    assert [AppendOutcome.REFUSED] == driven.outcomes()
    driven.registry_renews(set_of(5, A, B, C))

    assert driven.core.may_show({})


def test_a_joiner_serves_nothing_when_it_is_admitted():
    """It is a member, but lacks the earlier records."""
    driven = admitted()
    driven.append()

    assert Phase.JOINING is driven.core.phase
    assert [AppendOutcome.REFUSED] == driven.outcomes()


def test_a_joiner_is_listed_when_it_has_what_each_listed_replica_had():
    """Records that a replica which is not its source had, or was about to commit, count as well."""
    driven = admitted()
    in_sync = driven.core.in_sync
    assert not asks_to_be_listed(driven)
    driven.beats(A, in_sync, has={A: 1})
    driven.beats(C, in_sync, has={A: 1}, commits={C: 2})
    assert not asks_to_be_listed(driven)
    driven.replicates(A, term=5, origin=A, upto=1)
    driven.replicates(C, term=5, origin=C, upto=1)
    assert not asks_to_be_listed(driven)
    driven.replicates(C, term=5, origin=C, after=1, upto=2)

    assert asks_to_be_listed(driven)


def test_a_new_owner_waits_for_what_the_last_one_sent_to_another_member():
    """A decided about the key, reached only C, and died: B must not decide before it has what C has."""
    driven = DrivenCore.in_sync()
    survivors = set_of(6, B, C)
    driven.registry_renews(survivors)
    key = inherited_key()
    driven.append_keyed(key, number=2)
    assert [] == driven.effects_of(FindKeys)
    driven.beats(C, survivors, has={A: 1})
    assert [] == driven.effects_of(FindKeys)
    driven.replicates(C, term=6, origin=A, upto=1)

    assert [FindKeys([key])] == driven.effects_of(FindKeys)


def test_a_new_owner_waits_for_what_another_member_was_about_to_commit():
    """C received the record of A before it learned that A was fenced, and did not have it on its disk yet."""
    driven = DrivenCore.in_sync()
    survivors = set_of(6, B, C)
    driven.registry_renews(survivors)
    key = inherited_key()
    driven.append_keyed(key, number=2)
    driven.beats(C, survivors, commits={A: 1})
    assert [] == driven.effects_of(FindKeys)
    driven.replicates(C, term=6, origin=A, upto=1)

    assert [FindKeys([key])] == driven.effects_of(FindKeys)


def test_records_of_a_fenced_sender_are_not_taken():
    """The answer carries the newer set, from which the sender learns that it is fenced."""
    driven = DrivenCore.in_sync()
    newer = set_of(6, B, C)
    driven.registry_renews(newer)
    reply = driven.replicates(A, term=5, origin=A, upto=1)

    assert isinstance(reply, Replicated)
    assert 0 == reply.upto
    assert newer == reply.in_sync
    assert INCARNATION[A] not in driven.core.replica.pending


def test_a_renewal_for_another_start_of_the_registry_does_not_count():
    """It may have waited in a queue. The answer names the current start, and the sender renews again."""
    registry = InSyncDirectory(lambda: 0.0, itertools.count(1).__next__)
    renewal = Renew(node=A, incarnation=INCARNATION[A], registry=0, in_sync=set_of(5, A), ready=True)
    reply = registry.renew(renewal)
    assert registry.id == reply.registry
    assert Standing.STARTING == reply.standing
    assert {} == registry.leases
    assert Standing.LISTED is registry.renew(msgspec.structs.replace(renewal, registry=reply.registry)).standing


@mutants.shown_by(
    {
        "a process that stood still goes on as if it had not": (
            test_a_process_that_stood_still_serves_nothing_before_a_registry_has_answered
        ),
        "records of a fenced sender are taken": test_records_of_a_fenced_sender_are_not_taken,
        "a set of a lower term is believed": test_a_set_of_a_lower_term_is_not_believed,
        "a member's word about the set does not count": test_a_member_tells_this_replica_that_it_was_fenced,
        "a joiner serves before it has everything": test_a_joiner_serves_nothing_when_it_is_admitted,
        "a joiner need not have what each listed replica had": (
            test_a_joiner_is_listed_when_it_has_what_each_listed_replica_had
        ),
        "a renewal for an earlier start of a registry counts": (
            test_a_renewal_for_another_start_of_the_registry_does_not_count
        ),
        "a new owner of a key does not wait for what the others have": (
            test_a_new_owner_waits_for_what_the_last_one_sent_to_another_member
        ),
        "nobody tells what it is about to commit": test_a_new_owner_waits_for_what_another_member_was_about_to_commit,
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
