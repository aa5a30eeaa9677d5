"""Tests of nodes.replication.core.state_machine: when appends are accepted, and what the runtime is asked to do."""

import pytest

from common.protocol.replication import Fence
from common.protocol.requests_and_replies import Code, failure
from nodes.replication.core.effects import AppendOutcome, NewIncarnation, Send, Settings
from nodes.replication.core.state import Phase
from nodes.replication.core.state_machine import DEFAULT
from tests.support.nodes.core_steps import FULL, failed_commit
from tests.support.nodes.driven_core import INCARNATION, TOKEN, A, B, C, DrivenCore, admitted, set_of

LATE_S = DEFAULT.confirm_s + 0.01


def test_a_replica_that_is_not_in_sync_refuses_appends_with_the_reason():
    """Nothing of a refused append is stored."""
    driven = DrivenCore()
    driven.append()

    assert [(AppendOutcome.REFUSED, "this node is joining")] == [
        (finish.outcome, finish.reason) for finish in driven.finished()
    ]
    assert {} == driven.core.replica.pending


def test_the_bytes_of_unconfirmed_records_are_limited():
    """Beyond `pending_bytes` appends are refused, and nothing of them is stored."""
    driven = DrivenCore.in_sync(settings=Settings(pending_bytes=10))
    driven.append("eleven byte")
    driven.append("one more")

    assert [AppendOutcome.REFUSED] == driven.outcomes()
    assert 1 == driven.core.replica.pending[INCARNATION[B]]


def test_one_commit_is_made_at_a_time():
    """Records that arrive during a commit wait for it, and then share the next one."""
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    for _ in range(3):
        driven.append()
    (first,) = driven.commits
    assert [1] == sequences(first)
    driven.commits.clear()
    driven.core.committed(first, driven.now_s)
    driven.run()

    assert [[2, 3]] == [sequences(commit) for commit in driven.commits]


def sequences(commit):
    """The sequence numbers of the records in a commit."""
    return [record.sequence for part in commit.ranges for record in part.records]


def test_appends_are_refused_after_a_failed_commit():
    """The reason names the fault, and the disk is tried again at each interval of heartbeats, not at each tick."""
    driven = failed_commit()
    driven.append()
    assert [f"nothing can be written: {FULL}"] == [finish.reason for finish in driven.finished()]
    driven.after(DEFAULT.heartbeat_s - 0.01)
    assert [] == driven.effects_of(NewIncarnation)
    for _ in range(3):
        driven.after(0.01)

    assert [NewIncarnation()] == driven.effects_of(NewIncarnation)


def test_a_new_incarnation_ends_the_refusal_of_appends():
    """Its records are numbered from 1 again: the numbers of the failed commit are not used a second time."""
    driven = failed_commit()
    driven.takes_incarnation(9, set_of(5, A, B, C))
    driven.append()

    assert "" == driven.core.why_not_writable()
    assert {9: 1} == driven.core.replica.pending


def test_a_new_incarnation_counts_only_when_no_set_has_the_old_one():
    """A listed replica waits for a registry to replace it; one that was fenced meanwhile may write as a joiner."""
    listed, fenced = failed_commit(), failed_commit()
    fenced.beats(C, set_of(6, A, C))
    for driven in (listed, fenced):
        driven.core.begin_incarnation(9, driven.now_s)

    assert [(INCARNATION[B], f"nothing can be written: {FULL}"), (9, "this node is joining")] == [
        (driven.core.replica.incarnation, driven.core.why_not_writable()) for driven in (listed, fenced)
    ]


def test_a_leaving_replica_finishes_its_appends_first():
    """It refuses new appends at once, and asks for its removal when the accepted ones are confirmed."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.core.leave(driven.now_s)
    driven.append()
    driven.after(0.01)
    assert [AppendOutcome.REFUSED] == driven.outcomes()
    assert [] == driven.asked_registries(Fence)
    driven.confirms(A)
    driven.confirms(C)
    driven.after(0.01)

    assert [AppendOutcome.REFUSED, AppendOutcome.STORED] == driven.outcomes()
    assert 1 == len(driven.asked_registries(Fence))


def test_a_process_that_stood_still_fences_nobody_for_its_own_pause():
    """Confirmations that lie in its sockets are received first, before a timeout of this process counts."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.now_s += LATE_S
    driven.core.stood_still(LATE_S, driven.now_s)
    driven.after(0.0)

    assert [] == driven.asked_registries(Fence)


def test_a_host_that_went_back_in_time_begins_a_new_incarnation():
    """A peer has records of this incarnation that it has not made: a snapshot of the host was restored, with memory."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.beats(C, driven.core.in_sync, has={B: 3})

    assert [AppendOutcome.UNKNOWN] == driven.outcomes()
    assert "earlier state" in driven.core.why_not_writable()
    driven.after(DEFAULT.heartbeat_s + 0.01)
    assert 1 == len(driven.effects_of(NewIncarnation))


def test_a_disk_that_fails_again_and_again_is_tried_less_often():
    """Each try leaves one more entry in every version vector."""
    driven = DrivenCore.in_sync()
    pauses_s = []
    for number in range(6):
        driven.core.commit_failed("no room", driven.now_s)
        began_s = driven.now_s
        driven.clear_effects()
        while not driven.effects_of(NewIncarnation):
            driven.after(0.05)
        pauses_s.append(round(driven.now_s - began_s))
        driven.takes_incarnation(100 + number, driven.core.in_sync)

    assert sorted(pauses_s) == pauses_s
    assert pauses_s[-1] > 8 * pauses_s[0]


def test_a_set_that_cannot_be_stored_is_tried_again_after_a_pause():
    """The disk has no room for anything, not even for the mark that the stored set is outdated."""
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.registry_renews(set_of(6, A, B))
    for _ in range(3):
        assert [set_of(6, A, B)] == [commit.in_sync for commit in driven.commits]
        driven.commits.clear()
        driven.core.commit_failed("no room", driven.now_s)
        driven.run()
        assert [] == driven.commits
        driven.after(DEFAULT.retry_s)


def test_any_number_of_failures_holds_a_replica_down_for_a_limited_time():
    """A disk may fail a thousand times within a minute."""
    driven = DrivenCore.in_sync()
    for _ in range(1_100):
        driven.core.membership.failed(A)

    assert driven.now_s + DEFAULT.hold_down_max_s == driven.core.membership.held_down_s(A)


def test_a_slow_commit_counts_at_once_and_is_forgotten_gradually():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.append()
    driven.now_s += 0.1
    driven.flush()
    assert pytest.approx(0.1) == driven.core.replica.commits.recent_s

    driven.append()
    assert 0.05 < driven.core.replica.commits.recent_s < 0.099


def test_a_late_tick_counts_at_once_and_is_forgotten_gradually():
    driven = DrivenCore.in_sync()
    driven.core.tick(driven.now_s, late_s=0.1)
    assert 0.1 == driven.core.replica.late_s

    driven.after(0.01)
    assert 0.05 < driven.core.replica.late_s < 0.1


def test_a_slow_disk_is_not_taken_for_a_stuck_one():
    driven = DrivenCore()
    driven.registry_renews(set_of(5, B))
    driven.disk_waits = True
    driven.append()
    driven.now_s += 1
    driven.flush()
    driven.disk_waits = True
    driven.append()

    assert not driven.core.why_stuck(driven.now_s + 2.9)
    assert "commit" in driven.core.why_stuck(driven.now_s + 3.1)


def test_a_replica_is_stuck_on_a_silent_member_even_before_the_next_tick():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)

    assert not driven.core.why_stuck(driven.now_s + 0.1)
    assert A in driven.core.why_stuck(driven.now_s + LATE_S)


def test_the_speed_of_a_member_is_that_of_its_confirmations_and_without_any_that_of_its_heartbeats():
    driven = DrivenCore.in_sync()
    peer = driven.core.replica.peer(A)
    driven.after(DEFAULT.heartbeat_s)
    driven.now_s += 0.03
    driven.peers_answer()
    assert pytest.approx(0.03) == peer.last_s

    for seconds in (0.1, 0.05):
        driven.append()
        driven.now_s += seconds
        driven.confirms(A)
        driven.confirms(C)
        assert pytest.approx(seconds) == peer.last_s

    driven.after(DEFAULT.retry_s + 0.01)
    driven.peers_answer()
    assert driven.now_s == peer.heard_s
    assert pytest.approx(0.05) == peer.last_s


@pytest.mark.parametrize("reply", [None, failure(Code.OVERLOADED, "busy")], ids=["silence", "refusal"])
def test_only_an_answer_shows_that_a_peer_lives_and_a_refusal_alone_means_no_other_version(reply):
    driven = DrivenCore()
    driven.core.connection(A, driven.now_s, up=False, refused=True)
    driven.after(0.01)
    (join,) = [send for send in driven.effects_of(Send) if send.address == A]
    driven.core.answered(A, join.number, join.message, reply, driven.now_s)

    assert (reply is not None) == driven.core.replica.peer(A).connected
    assert (reply is None) == driven.core.replica.peer(A).refused
    assert "version" not in driven.core.membership.why_joining()


def test_a_member_that_has_refused_one_heartbeat_stays_once_it_answers_the_next():
    driven = DrivenCore.in_sync()
    driven.after(DEFAULT.heartbeat_s)
    (beat,) = [send for send in driven.effects_of(Send) if send.address == A]
    driven.core.answered(A, beat.number, beat.message, failure(Code.OVERLOADED, "busy"), driven.now_s)
    driven.core.connection(A, driven.now_s, up=True)
    driven.run()
    driven.peers_answer()
    driven.after(LATE_S)

    assert [] == driven.asked_registries(Fence)


def test_a_new_connection_to_a_peer_outside_the_set_starts_no_heartbeat():
    driven = DrivenCore()
    driven.core.connection(A, driven.now_s, up=True)
    driven.run()

    assert [] == driven.effects


def test_a_node_outside_the_configuration_is_known_only_while_it_is_connected_and_has_spoken():
    driven = DrivenCore()
    driven.core.membership.configured = (B,)
    driven.core.connection(A, driven.now_s, up=True)
    assert [] == driven.core.known_peers()
    driven.joins(A)
    assert [A] == driven.core.known_peers()

    driven.core.connection(A, driven.now_s, up=False)
    assert [] == driven.core.known_peers()


def test_a_joiner_that_is_asked_to_leave_has_left_and_contacts_no_peer():
    driven = DrivenCore()
    assert not driven.core.left
    driven.core.leave(driven.now_s)
    driven.after(0.3)

    assert driven.core.left
    assert Phase.JOINING is driven.core.phase
    assert [] == driven.effects_of(Send)


def test_a_refused_keyed_append_has_the_reason():
    driven = DrivenCore()
    driven.append_keyed("key")
    (finish,) = driven.finished()

    assert TOKEN == finish.token
    assert "joining" in finish.reason


def test_a_standstill_does_not_count_as_the_silence_of_a_member():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    driven.now_s += 0.2
    driven.core.stood_still(0.2, driven.now_s)
    driven.after(0.1)

    assert [] == driven.asked_registries(Fence)


def test_a_joiner_is_not_suspended_by_a_standstill():
    driven = admitted()
    driven.core.stood_still(60, driven.now_s)

    assert not driven.core.replica.suspended


def test_a_sound_disk_gets_no_new_incarnation():
    driven = DrivenCore.in_sync()
    driven.after(DEFAULT.heartbeat_s)

    assert [] == driven.effects_of(NewIncarnation)


def test_a_full_disk_is_not_tried_while_a_set_is_being_stored():
    driven = failed_commit()
    driven.registry_renews(set_of(6, B, C))
    driven.after(DEFAULT.heartbeat_s + 0.01)
    assert [] == driven.effects_of(NewIncarnation)
    driven.commits = driven.commits[-1:]
    driven.flush()

    driven.after(0.01)
    assert [NewIncarnation()] == driven.effects_of(NewIncarnation)


def test_a_sole_member_with_a_full_disk_stays_to_serve_reads():
    driven = DrivenCore()
    driven.registry_renews(set_of(5, B))
    driven.core.commit_failed(FULL, driven.now_s)
    driven.after(0.01)

    assert [] == driven.asked_registries(Fence)


def test_a_member_with_a_full_disk_repeats_the_request_for_its_removal():
    driven = DrivenCore.in_sync()
    driven.core.commit_failed(FULL, driven.now_s)
    driven.run()
    driven.no_registry(driven.asked_registries(Fence)[0])
    driven.after(0.01)

    first, second = driven.asked_registries(Fence)
    assert first == second


def test_a_lineage_that_was_not_stored_is_repeated_only_once():
    driven = DrivenCore.in_sync()
    driven.core.lineage_not_stored()
    for has_lineage in (True, False):
        driven.disk_waits = True
        driven.append()
        assert [has_lineage] == [commit.lineage is not None for commit in driven.commits]
        driven.flush()
