"""Tests of nodes.replication.core.idempotency_keys: an idempotency key has one message, however its appends meet."""

from dataclasses import replace

import pytest

from common.protocol.log_message import Message
from nodes.replication.core import idempotency_keys
from nodes.replication.core.effects import AppendOutcome, Commit, FindKeys, Forward
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import KEY_S
from tests.support.nodes.core_steps import (
    CLAIM,
    FIRST_MS,
    KEY,
    OTHER_KEY,
    batch,
    end_lookup,
    fence,
    fill_disk,
    key_of,
    sent_ids,
    sent_records,
    stored,
    submit,
)
from tests.support.nodes.driven_core import A, B, C, DrivenCore, id_of, set_of


def test_a_key_that_a_packed_batch_has_twice_gets_one_id():
    driven = DrivenCore.in_sync()
    submit(driven, batch(1, 2))
    end_lookup(driven)

    assert [id_of(1)] == sent_ids(driven)
    assert [(AppendOutcome.STORED, id_of(1), id_of(1))] == stored(driven)


def test_a_retry_after_a_failed_commit_is_stored_under_the_id_that_peers_may_have():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.disk_waits = True
    submit(driven, batch(7))
    end_lookup(driven)
    fill_disk(driven)
    driven.takes_incarnation(9, set_of(5, A, B, C))
    driven.clear_effects()
    submit(driven, batch(8))
    end_lookup(driven)

    assert [id_of(7)] == sent_ids(driven)


@pytest.mark.parametrize("is_packed", [False, True])
def test_peers_learn_when_a_key_arrived_and_in_which_term_it_was_decided(is_packed):
    """The key of an imported message counts from its arrival, and not from the time in its id."""
    driven = DrivenCore.in_sync(term=5)
    submit(driven, batch(1, is_packed=is_packed), arrived_ms=FIRST_MS + 60_000)
    end_lookup(driven)

    (record,) = sent_records(driven)
    assert KEY == record.key
    assert 5 == record.term
    assert FIRST_MS + 60_000 == record.arrived_ms


def test_a_key_lasts_for_a_day_which_a_retry_does_not_prolong():
    last_ms = FIRST_MS + 1_000 * KEY_S
    driven = DrivenCore.in_sync()
    for number, arrived_ms in ((2, last_ms), (3, last_ms + 1)):
        submit(driven, batch(number, is_packed=False), arrived_ms=arrived_ms)
        end_lookup(driven, {KEY: CLAIM})

    assert [(AppendOutcome.STORED, id_of(1)), (AppendOutcome.STORED, id_of(3))] == stored(driven)
    assert [last_ms + 1] == [record.arrived_ms for record in sent_records(driven)]


def test_a_conflict_in_a_batch_takes_no_sequence_number_from_the_other_messages():
    driven = DrivenCore.in_sync()
    submit(driven, [Message(id_of(2), "another text", key=KEY), Message(id_of(3), "text", key=OTHER_KEY)])
    end_lookup(driven, {KEY: CLAIM})

    assert [1] == [record.sequence for record in sent_records(driven)]
    assert [(AppendOutcome.STORED, id_of(1), id_of(3))] == stored(driven)
    assert [0] == driven.finished()[0].conflicts


def test_one_lookup_runs_at_a_time_and_the_messages_that_wait_for_the_next_are_limited(monkeypatch):
    monkeypatch.setattr(idempotency_keys, "WAITING_KEYS", 2)
    driven = DrivenCore.in_sync()
    for entries in (batch(1), batch(2, 3), batch(4)):
        submit(driven, entries)
    assert [AppendOutcome.REFUSED] == driven.outcomes()
    assert [FindKeys([KEY])] == driven.effects_of(FindKeys)

    end_lookup(driven)
    assert FindKeys([KEY, KEY]) == driven.effects_of(FindKeys)[-1]


def test_the_owner_that_a_sender_has_found_counts_only_among_the_same_replicas():
    driven = DrivenCore.in_sync()
    submit(driven, batch(1, key=key_of(C)), forwarded=True, owners=(A, B))

    assert [AppendOutcome.REFUSED] == driven.outcomes()


def test_a_waiting_append_is_forwarded_if_its_key_gets_another_owner():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B))
    submit(driven, batch(1, key=key_of(C)))
    driven.registry_renews(set_of(7, B, C))
    end_lookup(driven)

    assert [{C: [0]}] == [forward.places for forward in driven.effects_of(Forward)]
    assert {} == driven.core.replica.pending


def test_a_new_owner_first_gets_what_the_members_were_committing_when_the_set_changed():
    """Those records may have the key."""
    driven, newer = DrivenCore.in_sync(), set_of(6, B, C)
    driven.registry_renews(newer)
    driven.beats(C, newer, commits={A: 1})
    submit(driven, batch(1))
    assert [] == driven.effects_of(FindKeys)

    driven.replicates(C, term=6, origin=A, upto=1)
    assert [FindKeys([KEY])] == driven.effects_of(FindKeys)


def test_a_new_owner_first_commits_what_it_has_received_from_the_last_one():
    driven = DrivenCore.in_sync(settings=replace(DEFAULT, commit_records=1))
    driven.disk_waits = True
    for upto in (1, 2, 3):
        driven.replicates(A, term=5, origin=A, after=upto - 1, upto=upto)
    driven.registry_renews(set_of(6, B))
    for _ in range(2):
        driven.core.committed(driven.commits.pop(), driven.now_s)
        driven.run()
    submit(driven, batch(1))
    assert 6 == driven.core.in_sync.term
    assert [] == driven.effects_of(FindKeys)

    driven.flush()
    assert [FindKeys([KEY])] == driven.effects_of(FindKeys)


def test_no_key_is_decided_while_a_new_set_is_being_stored():
    driven = DrivenCore.in_sync()
    submit(driven, batch(1))
    driven.disk_waits = True
    driven.registry_renews(set_of(6, B))
    submit(driven, batch(2))
    end_lookup(driven)
    assert {} == driven.core.replica.pending

    driven.flush()
    end_lookup(driven)
    assert [AppendOutcome.STORED] * 2 == driven.outcomes()
    assert [id_of(1)] in [finish.stored_as for finish in driven.finished()], "the earlier append stays the first"


def test_a_lookup_that_ends_just_after_the_set_has_changed_is_repeated():
    driven = DrivenCore.in_sync()
    submit(driven, batch(1))
    driven.core.committed(Commit((), set_of(6, B)), driven.now_s)
    end_lookup(driven)

    assert 2 == len(driven.effects_of(FindKeys))
    assert [] == driven.finished()


@pytest.mark.parametrize("stop_writing", [fence, fill_disk])
def test_a_replica_that_may_no_longer_write_refuses_running_waiting_and_new_keyed_appends(stop_writing):
    driven = DrivenCore.in_sync()
    submit(driven, batch(1))
    submit(driven, batch(2))
    stop_writing(driven)
    submit(driven, batch(3))
    end_lookup(driven)

    assert [AppendOutcome.REFUSED] * 3 == driven.outcomes()
    assert {} == driven.core.replica.pending


def test_a_lookup_that_ends_just_after_the_replica_began_to_leave_stores_nothing():
    driven = DrivenCore.in_sync()
    submit(driven, batch(1))
    driven.core.leave(driven.now_s)
    end_lookup(driven)

    assert [AppendOutcome.REFUSED] == driven.outcomes()
