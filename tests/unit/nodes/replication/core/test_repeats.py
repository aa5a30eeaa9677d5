"""A repeat writes nothing, and succeeds only when its first record is on the disk of every member."""

from dataclasses import replace

import pytest

from common.protocol.log_message import Message
from common.protocol.replication import Heartbeat
from nodes.replication.core import repeats, state
from nodes.replication.core.effects import AppendOutcome, Send
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import ClaimWithoutMessage, Opened
from tests.support.nodes.core_steps import (
    CLAIM,
    KEY,
    OTHER_KEY,
    batch,
    end_lookup,
    fence,
    fill_disk,
    sent_ids,
    stored,
    submit,
)
from tests.support.nodes.driven_core import INCARNATION, A, B, C, DrivenCore, id_of, set_of, vector

ALL = set_of(5, A, B, C)


def repeating_a_record_that_c_lacks(settings=DEFAULT):
    """B has the first record from A, and has just decided about a repeat."""
    driven = DrivenCore.in_sync(settings=settings)
    driven.replicates(A, term=5, origin=A, upto=1)
    driven.beats(A, ALL, has={A: 1})
    driven.now_s += DEFAULT.pause_s
    submit(driven, batch(2))
    end_lookup(driven, {KEY: CLAIM})
    return driven


def heartbeats_to(driven, peer):
    return [send for send in driven.effects_of(Send) if send.address == peer and isinstance(send.message, Heartbeat)]


@pytest.mark.parametrize("is_packed", [False, True])
def test_a_repeat_of_a_confirmed_record_is_answered_at_once_and_writes_nothing(is_packed):
    driven = DrivenCore.in_sync()
    submit(driven, batch(1))
    end_lookup(driven)
    stored(driven)
    driven.clear_effects()
    driven.disk_waits = True
    submit(driven, batch(2, is_packed=is_packed))
    end_lookup(driven, {KEY: CLAIM})

    (finish,) = driven.finished()
    assert AppendOutcome.STORED is finish.outcome
    assert [id_of(1)] == finish.stored_as
    assert vector({B: 1}) == finish.vector
    assert [] == driven.commits
    assert [] == driven.effects_of(Send)


def test_a_repeat_of_a_removed_message_is_stored_again_under_its_id_but_only_once():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    for number in (2, 3):
        submit(driven, batch(number))
        end_lookup(driven, {KEY: ClaimWithoutMessage(*CLAIM)})

    assert [id_of(1)] == sent_ids(driven)


def test_a_repeat_waits_for_the_commit_of_the_first_record_on_the_own_disk():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    for number in (1, 2):
        submit(driven, batch(number))
        end_lookup(driven)
    assert [id_of(1)] == sent_ids(driven)
    assert [] == stored(driven)

    driven.flush()
    assert [AppendOutcome.STORED] * 2 == driven.outcomes()


def test_a_repeat_of_another_origins_record_asks_the_member_that_may_lack_it_until_it_has_it():
    driven = repeating_a_record_that_c_lacks()
    assert [] == heartbeats_to(driven, A)

    driven.after(0.05)
    (question,) = heartbeats_to(driven, C)
    driven.answer(question)
    driven.after(0.05)
    assert [] == driven.finished()

    driven.answer(heartbeats_to(driven, C)[1], has={A: 1})
    driven.run()
    (finish,) = driven.finished()
    assert AppendOutcome.STORED is finish.outcome
    assert vector({A: 1}) == finish.vector


def test_the_watermark_of_an_origin_does_not_answer_a_repeat():
    """It may stem from a smaller set, of which this replica has not heard yet."""
    driven = repeating_a_record_that_c_lacks()
    driven.replicates(A, term=6, origin=A, after=1, upto=2, watermark=1)

    assert [] == driven.finished()


@pytest.mark.parametrize("stop_writing", [fence, fill_disk])
def test_a_fence_or_a_failed_commit_during_the_wait_is_no_success(stop_writing):
    driven = repeating_a_record_that_c_lacks()
    stop_writing(driven)

    assert [AppendOutcome.UNKNOWN] == driven.outcomes()
    assert 0 == driven.core.records.pending_bytes


@pytest.mark.parametrize(("min_in_sync", "outcome"), [(2, AppendOutcome.STORED), (3, AppendOutcome.UNKNOWN)])
def test_a_repeat_outlasts_the_fence_of_a_member_if_enough_remain(min_in_sync, outcome):
    driven = repeating_a_record_that_c_lacks(replace(DEFAULT, min_in_sync=min_in_sync))
    driven.registry_renews(set_of(6, A, B))

    assert [outcome] == driven.outcomes()


def test_a_suspended_replica_answers_no_repeat():
    driven = repeating_a_record_that_c_lacks()
    driven.core.stood_still(1.0, driven.now_s)
    driven.beats(C, ALL, has={A: 1})
    assert [] == driven.finished()

    driven.registry_renews(ALL)
    assert [AppendOutcome.STORED] == driven.outcomes()


def test_a_batch_with_a_new_key_and_a_repeat_waits_for_both_records():
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=1)
    submit(driven, [Message(id_of(2), "text", key=KEY), Message(id_of(3), "text", key=OTHER_KEY)])
    end_lookup(driven, {KEY: CLAIM})
    assert [id_of(3)] == sent_ids(driven)
    assert [] == stored(driven)

    for peer in (A, C):
        driven.beats(peer, ALL, has={A: 1})
    (finish,) = driven.finished()
    assert [id_of(1), id_of(3)] == finish.stored_as
    assert vector({B: 1, A: 1}) == finish.vector


def test_waiting_repeats_count_towards_the_limit_on_memory():
    driven = repeating_a_record_that_c_lacks(replace(DEFAULT, pending_bytes=repeats.ID_BYTES - 1))
    submit(driven, batch(3))

    assert [AppendOutcome.REFUSED] == driven.outcomes()


def test_the_reply_covers_the_youngest_origins_from_before_the_start_of_this_process(monkeypatch):
    monkeypatch.setattr(state, "REPLY_ORIGINS", 3)
    driven = DrivenCore(opened=Opened(INCARNATION[B], vector={10: 1, 30: 3, 20: 2, INCARNATION[B]: 4}))
    driven.registry_renews(set_of(5, B))
    submit(driven, batch(2))
    end_lookup(driven, {KEY: CLAIM})

    assert ((INCARNATION[B], 4), (30, 3), (20, 2)) == driven.finished()[0].vector
