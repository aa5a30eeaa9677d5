"""Tests of nodes.replication.core.write_path: what is stored, sent, confirmed and shown, and who decides about keys."""

import itertools

import pytest

from common.ids import time_ms
from common.protocol.log_message import Message
from common.protocol.replication import Heartbeat, Record, Replicate, Replicated
from nodes.replication.core.effects import AppendOutcome, FindKeys, Forward, LoadRecords, Send, Settings
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import Claim, Range, digest
from tests.support.nodes.core_steps import key_of, stored
from tests.support.nodes.driven_core import INCARNATION, A, B, C, DrivenCore, id_of, set_of
from tests.support.nodes.journals import packed_of


def test_a_record_is_acknowledged_when_the_disk_and_all_members_have_it():
    """Neither the own disk alone nor one of two other members is enough."""
    driven = DrivenCore.in_sync()
    driven.append()
    assert [] == driven.outcomes()
    driven.confirms(A)
    assert [] == driven.outcomes()
    driven.confirms(C)

    assert [AppendOutcome.STORED] == driven.outcomes()


def test_a_heartbeat_carries_the_watermark_only_when_appends_pause():
    """The next Replicate would carry it for free. Ticks stay frequent until it is sent."""
    driven = DrivenCore.in_sync()
    driven.after(0.0)
    driven.peers_answer()
    driven.append()
    driven.confirms(A)
    driven.confirms(C)
    driven.clear_effects()
    driven.after(DEFAULT.pause_s / 2)
    assert [] == driven.effects_of(Send)
    assert driven.core.busy

    driven.after(DEFAULT.pause_s)
    assert [(A, 1), (C, 1)] == [(send.address, send.message.watermark) for send in driven.effects_of(Send)]


def test_a_record_is_sent_while_it_is_being_committed():
    """The confirmations of the members count only once the own disk has the record, too."""
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.append()
    assert {A, C} == {send.address for send in driven.effects_of(Send) if isinstance(send.message, Replicate)}
    driven.confirms(A)
    driven.confirms(C)
    assert [] == driven.outcomes()
    driven.flush()

    assert [AppendOutcome.STORED] == driven.outcomes()


def test_records_in_another_set_of_the_same_term_are_refused():
    """Without a registry two sets may have one term; a sender outside the own set gets that set in return."""
    driven = DrivenCore.in_sync()
    own = set_of(6, B, C)
    driven.registry_renews(own)
    reply = driven.replicates(A, term=6, origin=A, upto=1)

    assert isinstance(reply, Replicated)
    assert 0 == reply.upto
    assert own == reply.in_sync


def test_records_after_a_gap_are_refused():
    """The answer has the sequence up to which records are there, and the sender continues from it."""
    driven = DrivenCore.in_sync()
    reply = driven.replicates(A, term=5, origin=A, after=3, upto=5)

    assert isinstance(reply, Replicated)
    assert 0 == reply.upto


def test_only_the_new_records_of_a_repeated_range_are_stored():
    """A sender repeats records after a lost connection, and the known ones are not stored again."""
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=2)
    driven.disk_waits = True
    driven.replicates(A, term=5, origin=A, upto=3)

    (commit,) = driven.commits
    assert [3] == [record.sequence for found in commit.ranges for record in found.records]


def test_a_record_is_shown_once_all_members_have_it():
    """That is known when its origin says so, or when all other members have reported that they have it."""
    driven = DrivenCore.in_sync()
    shown = {INCARNATION[A]: 1}
    driven.replicates(A, term=5, origin=A, upto=1)
    assert not driven.core.may_show(shown)
    driven.beats(A, set_of(5, A, B, C), watermark=1)
    assert driven.core.may_show(shown)

    driven.replicates(C, term=5, origin=C, upto=1)
    shown = {INCARNATION[C]: 1}
    assert not driven.core.may_show(shown)
    driven.beats(A, set_of(5, A, B, C), has={C: 1})
    driven.beats(C, set_of(5, A, B, C), has={C: 1})
    driven.run()
    assert driven.core.may_show(shown)


def test_a_member_whose_readers_wait_gets_a_confirmation_at_once():
    """Its heartbeat asks for the confirmation; other members get it with the next message to them."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.beats(A, set_of(5, A, B, C), commits={B: 1}, wants_watermark=True)
    driven.confirms(A)
    driven.confirms(C)
    assert [] == heartbeats(driven)
    driven.now_s += DEFAULT.watermark_s
    driven.run()

    assert [(A, 1)] == heartbeats(driven)
    assert driven.core.due_s() is None


def test_all_members_get_a_confirmation_at_the_next_tick():
    """The members may then show the record even if this replica dies."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(A)
    driven.confirms(C)
    driven.clear_effects()
    driven.after(0.05)
    driven.after(0.05)

    assert [(A, 1), (C, 1)] == heartbeats(driven)


def heartbeats(driven):
    """The receivers of the heartbeats so far, and the confirmed sequence in each."""
    sends = driven.effects_of(Send)
    return [(send.address, send.message.watermark) for send in sends if isinstance(send.message, Heartbeat)]


def test_the_origin_of_an_unconfirmed_record_is_asked_once_per_tick():
    """Several readers of one record wait for the same answer."""
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=1)
    driven.clear_effects()
    shown = {INCARNATION[A]: 1}
    assert driven.core.ask_whether_confirmed(shown, driven.now_s)
    assert not driven.core.ask_whether_confirmed(shown, driven.now_s)
    driven.run()
    sends = driven.effects_of(Send)
    asked = [(send.address, send.message.wants_watermark) for send in sends if isinstance(send.message, Heartbeat)]
    assert [(A, True)] == asked
    driven.after(0.05)

    assert driven.core.ask_whether_confirmed(shown, driven.now_s)


# Sending


def sent_to(driven, peer):
    """The sequence numbers of the records in each Replicate to a peer, since `clear_effects`."""
    return [
        [record.sequence for record in send.message.records]
        for send in driven.effects_of(Send)
        if send.address == peer and isinstance(send.message, Replicate)
    ]


def test_records_wait_for_room_in_the_window_and_then_go_together():
    """A slow peer gets fewer and larger Replicates, of at most `batch_records`, and no record twice."""
    driven = DrivenCore.in_sync(settings=Settings(max_in_flight=1, batch_records=2))
    for _ in range(4):
        driven.append()
    assert [[1]] == sent_to(driven, A)
    driven.confirms(A)
    assert [[1], [2, 3]] == sent_to(driven, A)
    driven.confirms(A)

    assert [[1], [2, 3], [4]] == sent_to(driven, A)
    assert [[1]] == sent_to(driven, C)


def test_a_text_that_is_longer_than_a_batch_is_sent_alone():
    """The bytes of a Replicate are limited, but it has at least one record, or a long text would stop replication."""
    driven = DrivenCore.in_sync(settings=Settings(max_in_flight=1, batch_bytes=10))
    for text in ("first", "x" * 50, "four", "five", "six"):
        driven.append(text)
    for _ in range(3):
        driven.confirms(A)

    assert [[1], [2], [3, 4], [5]] == sent_to(driven, A)


def test_unconfirmed_records_are_sent_again_after_a_lost_connection():
    """Nothing is sent while the peer is disconnected; then it gets what it had not confirmed."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(A)
    driven.append()
    driven.core.connection(A, driven.now_s, up=False)
    driven.clear_effects()
    driven.run()
    assert [] == sent_to(driven, A)
    driven.core.connection(A, driven.now_s, up=True)
    driven.run()

    assert [[2]] == sent_to(driven, A)


def joined_after_a_record():
    """B in a set with C, which both have a record of B; A asks B for records, and has none."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    driven.append()
    driven.confirms(C)
    driven.clear_effects()
    driven.joins(A)
    return driven


def test_records_that_all_members_have_are_read_from_the_journal():
    """They are not kept in memory; the peer is sent what was read, once."""
    driven = joined_after_a_record()
    assert [LoadRecords(A, INCARNATION[B], 0, 1)] == driven.effects_of(LoadRecords)
    assert [] == sent_to(driven, A)
    found = Range(INCARNATION[B], 0, 1, (Record(1, id_of(1), "text", None),))
    driven.core.loaded(A, found, driven.now_s)
    driven.run()
    driven.core.loaded(A, found, driven.now_s)
    driven.run()

    assert [[1]] == sent_to(driven, A)


def test_a_failed_read_is_repeated_after_a_pause():
    """The journal is not asked again before `retry_s`, since its disk may be the reason."""
    driven = joined_after_a_record()
    driven.core.loaded(A, None, driven.now_s)
    driven.clear_effects()
    driven.after(DEFAULT.retry_s / 2)
    assert [] == driven.effects_of(LoadRecords)
    driven.after(DEFAULT.retry_s / 2 + 0.01)

    assert [LoadRecords(A, INCARNATION[B], 0, 1)] == driven.effects_of(LoadRecords)


# Idempotency keys


def test_a_new_key_is_stored_if_the_journal_lacks_it():
    """The journal is searched first, and the append ends when all members have confirmed."""
    driven = DrivenCore.in_sync()
    key = key_of(B)
    driven.append_keyed(key, number=1)
    assert [FindKeys([key])] == driven.effects_of(FindKeys)
    driven.core.keys_found({}, driven.now_s)
    driven.run()

    assert [] == driven.finished()
    assert [(AppendOutcome.STORED, id_of(1))] == stored(driven)


def test_a_known_key_with_another_text_is_a_conflict():
    """A key that belongs to another text is a conflict, and nothing is stored."""
    driven = DrivenCore.in_sync()
    key = key_of(B)
    driven.append_keyed(key, text="text")
    driven.core.keys_found(
        {key: Claim(id_of(1), digest(Message("", "another text")), made_ms=time_ms(id_of(1)))}, driven.now_s
    )
    driven.run()

    assert [AppendOutcome.CONFLICT] == driven.outcomes()


def test_an_append_is_forwarded_to_the_replica_that_decides():
    """A replica forwards a key to the one that decides, and refuses a forwarded key that is not its own."""
    driven = DrivenCore.in_sync()
    key = key_of(C)
    driven.append_keyed(key)
    assert [{C: [0]}] == [forward.places for forward in driven.effects_of(Forward)]
    driven.append_keyed(key, forwarded=True)

    assert [AppendOutcome.REFUSED] == driven.outcomes()


def test_a_key_that_is_committed_during_a_lookup_keeps_its_id():
    """The lookup may have read the journal just before that commit."""
    driven, key = DrivenCore.in_sync(), key_of(B)
    driven.disk_waits = True
    driven.append_keyed(key, number=1)
    driven.append_keyed(key, number=2)
    driven.core.keys_found({}, driven.now_s)
    driven.run()
    driven.flush()
    driven.core.keys_found({}, driven.now_s)
    driven.run()

    assert [(AppendOutcome.STORED, id_of(1))] * 2 == stored(driven)


def test_a_key_whose_commit_failed_keeps_its_id():
    """The peers may have the record of a failed commit, so a retry under the next incarnation gets the same id."""
    driven = DrivenCore.in_sync()
    key = key_of(B)
    driven.disk_waits = True
    driven.append_keyed(key, number=1)
    driven.core.keys_found({}, driven.now_s)
    driven.run()
    driven.core.commit_failed("the disk is full", driven.now_s)
    driven.run()
    assert [AppendOutcome.UNKNOWN] == driven.outcomes()

    driven.clear_effects()
    driven.takes_incarnation(9, set_of(5, A, B, C))
    driven.append_keyed(key, number=2)
    driven.core.keys_found({}, driven.now_s)
    driven.run()

    assert [(AppendOutcome.STORED, id_of(1))] == stored(driven)


@pytest.mark.parametrize(("count", "characters", "most"), [(40, 65_536, 16), (2_200, 1, 1_000)])
def test_a_large_batch_is_committed_in_parts(count, characters, most):
    """No commit holds the disk for long: each has at most 1 MiB and 1,000 records."""
    records = DrivenCore.in_sync().core.records
    records.append(1, [Message(id_of(number), "x" * characters) for number in range(count)])
    commits = [sum(len(one.records) for one in ranges) for ranges in iter(records.take_writes, ())]

    assert count == sum(commits)
    assert most == max(commits)


def packed(first, count):
    """A packed batch with the ids of some numbers."""
    return packed_of([Message(id_of(number), "x") for number in range(first, first + count)])


def test_a_packed_batch_is_sent_and_committed_whole_and_in_its_place():
    """Single messages before and after it are not held back, and keep their numbers."""
    driven, batch = DrivenCore.in_sync(), packed(10, 1_500)
    driven.disk_waits = True
    for entries in ([Message(id_of(1), "a")], [Message(id_of(2), "b")], batch, [Message(id_of(3), "c")]):
        driven.core.append(1, entries, driven.now_s)
    driven.run()
    sent = [send.message for send in driven.effects_of(Send) if send.address == A and type(send.message) is Replicate]
    written = [*driven.commits[0].ranges, *itertools.chain(*iter(driven.core.records.take_writes, ()))]

    assert [(0, 2, None), (2, 1_502, batch), (1_502, 1_503, None)] == [(r.after, r.upto, r.packed) for r in sent]
    assert [request.all_records for request in sent] == [part.records for part in written]


def test_a_peer_that_has_a_part_of_a_packed_batch_gets_the_rest():
    """As an older one does, to which only the first part was sent."""
    driven = DrivenCore.in_sync()
    driven.core.append(1, packed(1, 1_500), driven.now_s)
    driven.run()
    (send,) = [send for send in driven.effects_of(Send) if send.address == A and type(send.message) is Replicate]
    driven.clear_effects()
    reply = Replicated(node=A, incarnation=INCARNATION[A], term=5, origin=INCARNATION[B], upto=1_000)
    driven.core.answered(A, send.number, send.message, reply, driven.now_s)
    driven.run()

    (rest,) = [send.message for send in driven.effects_of(Send) if type(send.message) is Replicate]
    assert [(n, id_of(n)) for n in range(1_001, 1_501)] == [record[:2] for record in rest.records]


def test_only_the_new_part_of_a_packed_batch_is_stored():
    """Its beginning has arrived from another replica's disk."""
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=2)
    driven.disk_waits = True
    sender = {"node": A, "incarnation": INCARNATION[A], "term": 5, "origin": INCARNATION[A], "watermark": 0}
    driven.core.request(9, Replicate(**sender, after=0, upto=3, records=(), packed=packed(1, 3)), driven.now_s)
    driven.run()

    assert (Range(INCARNATION[A], 2, 3, (Record(3, id_of(3), "x"),)),) == driven.commits[0].ranges


def test_an_append_is_refused_if_its_keys_cannot_be_looked_up():
    driven = DrivenCore.in_sync()
    driven.append_keyed(key_of(B))
    driven.core.keys_found({}, driven.now_s, failed="the disk cannot be read")
    driven.run()

    assert [AppendOutcome.REFUSED] == driven.outcomes()


def test_a_key_is_looked_up_again_in_a_new_set_once_its_members_have_reported():
    driven, newer = DrivenCore.in_sync(), set_of(6, B, C)
    driven.append_keyed(key_of(B))
    driven.registry_renews(newer)
    driven.clear_effects()
    driven.core.keys_found({}, driven.now_s)
    driven.run()
    assert [] == driven.effects_of(FindKeys), "C may have a record of this key that B lacks"

    driven.beats(C, newer)
    assert 1 == len(driven.effects_of(FindKeys))
    assert [] == driven.finished()


def test_a_replica_is_stuck_only_while_a_commit_takes_too_long():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.append()
    driven.confirms(A)
    driven.confirms(C)
    assert "" == driven.core.why_stuck(driven.now_s + DEFAULT.stuck_s / 2)
    assert "commit" in driven.core.why_stuck(driven.now_s + DEFAULT.stuck_s + 0.01)

    driven.flush()
    assert "" == driven.core.why_stuck(driven.now_s + DEFAULT.stuck_s + 0.01)
