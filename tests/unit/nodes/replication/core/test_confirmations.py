"""What a replica may acknowledge, show and send while the in-sync set changes, and while disks and peers fail."""

import pytest

from common.protocol.log_message import Message
from common.protocol.replication import Fence, Heartbeat, Lineage, Record, Replicate, Replicated, Standing
from common.protocol.requests_and_replies import Code, Failure
from nodes.replication.core.effects import AnswerPeer, AppendOutcome, LoadRecords, Send, Settings
from nodes.replication.core.state import Phase
from nodes.replication.core.state_machine import DEFAULT
from nodes.replication.core.write_path import total_bytes
from nodes.storage.value_types import Opened, Range
from tests.support.nodes.core_steps import FULL, failed_commit
from tests.support.nodes.driven_core import INCARNATION, TOKEN, A, B, C, DrivenCore, id_of, identity, set_of, vector

BUSY = Failure(code=Code.OVERLOADED, reason="busy")


def sent_to(driven, peer, kind=Replicate):
    return [send for send in driven.effects_of(Send) if send.address == peer and isinstance(send.message, kind)]


def answer_last_records(driven, peer, reply):
    send = sent_to(driven, peer)[-1]
    driven.core.answered(peer, send.number, send.message, reply, driven.now_s)
    driven.run()


def confirmation(peer, upto, **changes):
    """A peer's confirmation of the records of B."""
    fields = {"node": peer, "incarnation": INCARNATION[peer], "term": 5, "origin": INCARNATION[B], "upto": upto}
    return Replicated(**fields | changes)


# Acknowledgements


def test_nothing_is_acknowledged_or_accepted_with_fewer_listed_replicas_than_min_in_sync():
    """A joiner does not count, although it confirms records."""
    driven = DrivenCore.in_sync(settings=Settings(min_in_sync=2))
    driven.registry_renews(set_of(6, B, C))
    driven.append()
    driven.registry_renews(set_of(7, B, joining=[C]))
    driven.confirms(C)
    driven.append()

    assert [AppendOutcome.UNKNOWN, AppendOutcome.REFUSED] == driven.outcomes()


def test_a_member_that_has_left_a_later_set_confirms_nothing():
    """That set may have neither of the two. The member cannot name it, but its answer has the higher term."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    driven.append()
    answer_last_records(driven, C, confirmation(C, 1, term=9))
    assert [] == driven.outcomes()

    driven.registry_renews(set_of(9, A))
    assert [AppendOutcome.UNKNOWN] == driven.outcomes()


def test_appends_that_have_ended_no_longer_count_against_the_limit_on_unconfirmed_bytes():
    driven = DrivenCore.in_sync(settings=Settings(pending_bytes=4))
    driven.append("four")
    assert "" == driven.core.why_not_writable()
    driven.confirms(A)
    driven.confirms(C)
    driven.append("four")
    assert 4 == driven.core.records.pending_bytes

    driven.beats(C, set_of(6, A, C))
    assert 0 == driven.core.records.pending_bytes


def test_limits_on_records_count_bytes_and_not_characters():
    assert 3 == total_bytes([Record(1, id_of(1), "€")])
    assert 11 == total_bytes([Record(1, id_of(1), "", fields='{"a":"€"}')])


def test_a_suspended_replica_neither_accepts_nor_acknowledges():
    """Others may have fenced it while it stood still."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.core.stood_still(DEFAULT.suspend_s, driven.now_s)
    driven.confirms(A)
    driven.confirms(C)
    driven.append()
    assert [AppendOutcome.REFUSED] == driven.outcomes()
    assert "" == driven.core.why_stuck(driven.now_s)

    driven.registry_renews(set_of(5, A, B, C))
    assert [AppendOutcome.REFUSED, AppendOutcome.STORED] == driven.outcomes()


@pytest.mark.parametrize("newer", [set_of(6, A, C), set_of(5, A, C), set_of(7, A, C, joining=[B])])
def test_a_replica_that_learns_of_its_fence_from_a_confirmation_does_not_know_the_outcome(newer):
    """Without a registry the other set may have the same term. The replica may also have been admitted again."""
    driven = DrivenCore.in_sync()
    driven.append()
    answer_last_records(driven, A, confirmation(A, 0, in_sync=newer))

    assert Phase.JOINING is driven.core.phase
    assert [AppendOutcome.UNKNOWN] == driven.outcomes()


def test_a_confirmation_of_another_process_at_the_address_of_a_member_does_not_count():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    answer_last_records(driven, A, confirmation(A, 1, incarnation=99))
    driven.after(0.01)

    assert [] == driven.finished()
    assert [(identity(A),)] == [asked.message.targets for asked in driven.asked_registries(Fence)]


def test_a_new_incarnation_acknowledges_and_sends_only_its_own_records():
    driven = DrivenCore.in_sync()
    driven.append("confirmed")
    driven.confirms(A)
    driven.confirms(C)
    driven.disk_waits = True
    driven.append("lost")
    driven.core.commit_failed(FULL, driven.now_s)
    driven.takes_incarnation(9, set_of(5, A, B, C))
    driven.clear_effects()
    driven.append("new")
    driven.confirms(A)
    driven.confirms(C)

    assert ["new"] == [record.msg for send in sent_to(driven, A) for record in send.message.records]
    assert [AppendOutcome.STORED] == driven.outcomes()


# Sending


def test_refused_records_are_sent_again_after_a_pause_and_a_member_that_then_takes_them_stays():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    answer_last_records(driven, A, BUSY)
    assert 1 == len(sent_to(driven, A))

    driven.pass_time(DEFAULT.retry_s + 0.01)
    assert [0, 0] == [send.message.after for send in sent_to(driven, A)]
    driven.confirms(A)
    driven.pass_time(DEFAULT.confirm_s)
    assert [] == driven.asked_registries(Fence)


def test_a_member_that_keeps_refusing_records_is_fenced_although_it_answers_heartbeats():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    for _ in range(2):
        answer_last_records(driven, A, BUSY)
        driven.pass_time(DEFAULT.retry_s + 0.01)

    assert [(identity(A),)] == [asked.message.targets for asked in driven.asked_registries(Fence)]


def test_a_member_whose_connection_returns_is_asked_for_its_state_before_it_gets_records():
    driven = DrivenCore.in_sync()
    driven.core.connection(A, driven.now_s, up=False)
    driven.append()
    driven.core.connection(A, driven.now_s, up=True)
    driven.run()

    assert [Heartbeat, Replicate] == [type(send.message) for send in sent_to(driven, A, object)]


def test_records_of_a_fenced_origin_are_passed_on_to_the_members_that_lack_them():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.registry_renews(set_of(6, B, C))
    driven.replicates(A, term=5, origin=A, upto=2)
    driven.flush()

    assert [LoadRecords(C, INCARNATION[A], 0, 2)] == driven.effects_of(LoadRecords)


def test_loaded_records_that_the_peer_has_meanwhile_are_not_sent():
    driven = DrivenCore.in_sync()
    driven.beats(C, driven.core.in_sync, has={A: 2})
    driven.core.loaded(C, Range(INCARNATION[A], 0, 1, (Record(1, id_of(1), "text"),)), driven.now_s)
    driven.run()

    assert [] == sent_to(driven, C)


@pytest.mark.parametrize("limit", [{"commit_records": 2}, {"commit_bytes": 2 * len("text 1 of a:1")}])
def test_the_records_of_peers_share_a_commit_only_within_its_limits(limit):
    driven = DrivenCore.in_sync(settings=Settings(**limit))
    driven.disk_waits = True
    for after in range(4):
        driven.replicates(A, term=5, origin=A, after=after, upto=after + 1)

    assert [2, 3] == [part.upto for part in driven.core.records.take_writes()]
    assert [4] == [part.upto for part in driven.core.records.take_writes()]


# Showing


def test_records_of_a_fenced_origin_are_shown_once_each_member_says_that_it_has_them():
    """The watermark of a replica that is not a member proves nothing."""
    driven, wanted = DrivenCore.in_sync(), {INCARNATION[A]: 1}
    driven.registry_renews(set_of(6, B, C))
    driven.replicates(A, term=0, origin=A, upto=1, watermark=1)
    driven.beats(A, set_of(5, A, B, C), watermark=1)
    assert not driven.core.may_show(wanted)
    assert driven.core.ask_whether_confirmed(wanted, driven.now_s)

    driven.beats(C, driven.core.in_sync, has={A: 1})
    assert driven.core.may_show(wanted)


def test_a_new_member_does_not_hide_what_was_confirmed_before_its_admission():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    driven.replicates(C, term=6, origin=C, upto=1)
    driven.beats(C, driven.core.in_sync, has={C: 1})
    driven.registry_renews(set_of(7, B, C, joining=[A]))

    assert driven.core.may_show({INCARNATION[C]: 1})


def test_a_replica_that_returns_shows_its_old_records_only_once_all_members_have_them():
    driven, wanted = DrivenCore(), {INCARNATION[A]: 1}
    driven.replicates(A, term=0, origin=A, upto=1)
    driven.registry_renews(set_of(5, B, C))
    assert not driven.core.may_show(wanted)

    driven.beats(C, driven.core.in_sync, has={A: 1})
    assert driven.core.may_show(wanted)


def test_a_fence_ends_the_wait_of_readers():
    driven = DrivenCore.in_sync()
    driven.append()
    assert not driven.core.may_show({INCARNATION[B]: 1})

    driven.beats(C, set_of(6, A, C))
    assert driven.core.may_show({INCARNATION[B]: 1})


def test_a_reply_names_no_record_that_is_not_on_the_disk():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.disk_waits = True
    driven.append()

    assert vector({B: 1}) == driven.core.replica.recent_of({INCARNATION[B]: 2})


# A full disk


def test_a_replica_with_a_full_disk_takes_no_records_and_asks_for_its_removal():
    driven = DrivenCore.in_sync()
    driven.core.commit_failed(FULL, driven.now_s)
    driven.run()

    assert [(identity(B),)] == [asked.message.targets for asked in driven.asked_registries(Fence)]
    assert Code.STARTING is driven.replicates(A, term=5, origin=A, upto=1).code
    assert not driven.core.replica.report().can_serve


def test_the_records_of_a_peer_whose_commit_failed_are_stored_when_they_come_again():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.replicates(A, term=5, origin=A, upto=1)
    driven.core.commit_failed(FULL, driven.now_s)
    driven.takes_incarnation(9, set_of(5, A, B, C))

    assert 1 == driven.replicates(A, term=6, origin=A, upto=1).upto


def test_a_replica_with_a_full_disk_does_not_blame_members_for_refusing_records():
    """Their disks may be full, too."""
    replica = failed_commit().core.replica
    replica.peer(A).failing[Replicate] = replica.now_s - 60

    assert "" == replica.why_suspect(replica.peer(A))


# Lineages


def test_a_lineage_is_stored_with_the_set_and_again_with_the_next_commit_if_that_failed():
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(4, A, B)))
    driven.disk_waits = True
    driven.registry_renews(set_of(5, B))
    (founding,) = driven.commits
    assert ((A, 4), (C, 4)) == founding.lineage.passed_over

    driven.core.lineage_not_stored()
    driven.flush()
    driven.disk_waits = True
    driven.append()
    assert [founding.lineage] == [commit.lineage for commit in driven.commits]


@pytest.mark.parametrize(("topic", "written_term"), [("", 5), ("_alerts", 4)])
def test_a_set_that_has_passed_over_others_counts_as_idle_until_a_client_writes(topic, written_term):
    """The registry learns of that write at the next tick, because it lets others replace an idle set."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(4, A, B)))
    for _ in range(2):
        driven.registry_renews(set_of(5, B))
    driven.core.append(TOKEN, [Message(id_of(1), "text", topic=topic)], driven.now_s)
    driven.run()
    driven.after(0.01)

    assert written_term == driven.asked_registries(object)[-1].message.lineage.written_term


def test_only_a_replica_that_was_listed_claims_the_term_of_its_last_set():
    driven = DrivenCore()
    driven.registry_renews(set_of(5, A, joining=[B]), standing=Standing.JOINING)

    assert Lineage(term=0, written_term=5) == driven.core.replica.lineage()


def test_a_replica_that_cannot_found_a_set_keeps_no_other_from_founding_one():
    driven = DrivenCore()
    driven.core.commit_failed(FULL, driven.now_s)

    assert driven.core.replica.renewal(driven.core.in_sync).lineage is None


def test_a_confirmation_acknowledges_only_the_appends_that_it_covers():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(A)
    driven.append()
    driven.confirms(C)

    assert [1] == [finish.upto for finish in driven.finished()]


def test_an_append_that_ends_without_an_acknowledgement_has_the_reason():
    fenced, too_few = DrivenCore.in_sync(), DrivenCore.in_sync(settings=Settings(min_in_sync=2))
    for driven, in_sync in ((fenced, set_of(6, A, C)), (too_few, set_of(6, B))):
        driven.append()
        driven.registry_renews(in_sync)

    assert "fenced" in fenced.finished()[0].reason
    assert "min_in_sync" in too_few.finished()[0].reason


def test_each_peer_that_waits_for_a_failed_commit_is_told_once_what_is_on_the_disk():
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=1)
    driven.disk_waits = True
    driven.replicates(A, term=5, origin=A, after=1, upto=2)
    for _ in range(2):
        driven.core.commit_failed("the disk is full", driven.now_s)
        driven.run()

    assert [1, 1] == [answer.message.upto for answer in driven.effects_of(AnswerPeer)]


def test_a_sender_gets_the_set_with_its_confirmation_only_if_it_has_an_older_one():
    driven = DrivenCore.in_sync()

    assert driven.replicates(A, term=5, origin=A, upto=1).in_sync is None
    assert driven.replicates(A, term=0, origin=A, upto=1).in_sync is None
    assert set_of(5, A, B, C) == driven.replicates(A, term=4, origin=A, upto=1).in_sync


def test_a_replica_outside_the_set_takes_records_of_any_term_and_fences_no_sender():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, A, C))
    reply = driven.replicates(A, term=5, origin=A, upto=2)

    assert 2 == reply.upto
    assert reply.in_sync is None


def test_a_late_watermark_hides_nothing_and_records_carry_the_watermark_of_their_sender():
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=3, watermark=2)
    driven.beats(A, driven.core.in_sync, watermark=1)

    assert driven.core.may_show({INCARNATION[A]: 2})
    assert not driven.core.may_show({INCARNATION[A]: 3})
