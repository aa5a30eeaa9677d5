"""Tests of in_sync_membership: which in-sync set is adopted, and which members are fenced when."""

import pytest
from msgspec.structs import replace

from common.protocol.log_message import VectorEntry
from common.protocol.replication import Admit, Fence, Heartbeat, InSyncSet, Member, Renew, Replicate, Standing
from nodes.replication.core.effects import AppendOutcome, LoadRecords, Send
from nodes.replication.core.state import Phase
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import Opened
from tests.support.nodes.driven_core import INCARNATION, A, B, C, DrivenCore, identity, set_of

LATE_S = DEFAULT.confirm_s + 0.01
DEAD = 9  # an incarnation whose process has ended
NEW = 22  # one that replaces that of B


def test_a_set_of_a_higher_term_is_stored_before_it_is_used():
    """Until the disk has the new set, the old one is in effect, and nothing is acknowledged by the new one."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    driven.disk_waits = True
    driven.registry_renews(set_of(6, B, C))
    assert 5 == driven.core.in_sync.term
    assert [] == driven.finished()
    driven.flush()

    assert 6 == driven.core.in_sync.term
    assert [AppendOutcome.STORED] == driven.outcomes()


def test_only_the_deciding_registry_brings_back_a_replica_that_has_left():
    """If two registries each list one replica, both replicas would otherwise return and fence each other for ever."""
    driven = DrivenCore.in_sync()
    for _ in range(2):
        driven.registry_renews(set_of(6, A), standing=Standing.OUTSIDE, others=[set_of(7, B)])
        assert Phase.JOINING is driven.core.phase
    driven.registry_renews(set_of(8, A, B))

    assert Phase.READY is driven.core.phase


def test_any_registry_tells_a_replica_that_it_was_fenced():
    """A newer set without this replica counts, whichever registry has it."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(5, A, B, C), others=[set_of(6, A, C)])

    assert Phase.JOINING is driven.core.phase


def test_another_process_at_the_address_of_a_member_fences_nobody():
    """A newer set counts only from a member, and another incarnation at its address is not that member."""
    driven = DrivenCore.in_sync()
    stranger = InSyncSet(6, (Member(C, 99, 6, listed=True),))
    driven.beats(C, stranger, incarnation=99)

    assert Phase.READY is driven.core.phase


def test_a_member_that_does_not_confirm_in_time_is_fenced():
    """A member is not fenced before `confirm_s`, and then by one request to the registries at a time."""
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    driven.after(DEFAULT.confirm_s - 0.01)
    driven.peers_answer(C)
    assert [] == driven.asked_registries(Fence)
    driven.after(0.02)
    driven.after(0.02)
    asked = driven.asked_registries(Fence)

    assert [Fence(node=B, incarnation=INCARNATION[B], targets=(identity(A),))] == [one.message for one in asked]


def break_connection(driven):
    """Lose the connection to A."""
    driven.core.connection(A, driven.now_s, up=False)


def refuse_connection(driven):
    """Lose the connection to A, whose host refuses a new one."""
    driven.core.connection(A, driven.now_s, up=False, refused=True)


def restart(driven):
    """Get a heartbeat of another process at the address of A, which may have lost its disk."""
    driven.beats(A, InSyncSet(0, ()), incarnation=99)


@pytest.mark.parametrize("lose", [break_connection, refuse_connection, restart])
def test_a_member_that_is_lost_is_fenced_at_once(lose):
    """The registries are asked at the next tick; without them, a process that has certainly ended is not waited for."""
    driven = DrivenCore.in_sync()
    lose(driven)
    driven.after(0.01)
    (asked,) = driven.asked_registries(Fence)
    assert (identity(A),) == asked.message.targets
    driven.no_registry(asked)
    driven.after(0.05)

    left = {A, B, C} if lose is break_connection else {B, C}
    assert left == {one.address for one in driven.core.in_sync.members}


def test_without_a_registry_a_member_is_waited_for_as_long_as_it_may_be_listed():
    """The set shrinks one lease after the last renewal that may have arrived, and none is sent in the meantime."""
    driven = DrivenCore.in_sync()
    driven.core.connection(A, driven.now_s, up=False)
    driven.after(0.01)
    driven.no_registry(driven.asked_registries(Fence)[-1])
    driven.clear_effects()
    for _ in range(5):
        driven.pass_time(0.5, C)
        driven.no_registry(driven.asked_registries(Fence)[-1])
    assert 5 == driven.core.in_sync.term
    assert [] == driven.asked_registries(Renew)
    driven.pass_time(0.6, C)
    driven.no_registry(driven.asked_registries(Fence)[-1])

    assert {B, C} == {one.address for one in driven.core.in_sync.members}
    assert 6 == driven.core.in_sync.term


def test_the_wait_for_a_lease_begins_when_the_last_renewal_was_sent():
    """The time until the renewal was given up counts, and the wait ends at a tick even if a request is open."""
    driven = DrivenCore.in_sync()
    driven.core.connection(A, driven.now_s, up=False)
    driven.after(0.01)
    sent_s = driven.now_s
    driven.now_s += DEFAULT.registry_s
    driven.no_registry(driven.asked_registries(Fence)[-1], renewed_s=sent_s)
    while driven.now_s - sent_s < DEFAULT.lease_s - 0.1:
        driven.after(0.1)
        driven.peers_answer(C)
    assert 5 == driven.core.in_sync.term
    driven.after(0.11)

    assert {B, C} == {one.address for one in driven.core.in_sync.members}


def test_no_renewal_is_sent_while_a_fence_is_unanswered():
    """A renewal that arrives would prolong the wait for the lease; after `registry_s` renewals are sent again."""
    driven = DrivenCore.in_sync()
    driven.after(DEFAULT.heartbeat_s - 0.05)
    driven.peers_answer()
    driven.core.connection(A, driven.now_s, up=False)
    driven.clear_effects()
    driven.run()
    driven.pass_time(0.2, C)
    assert [] == driven.asked_registries(Renew)
    driven.pass_time(DEFAULT.registry_s, C)

    assert 1 == len(driven.asked_registries(Renew))


def test_a_fenced_replica_does_not_shrink_the_set_without_a_registry():
    """A Fence that is unanswered when the replica itself is fenced founds no set, and the replica renews."""
    driven = DrivenCore.in_sync()
    driven.core.connection(A, driven.now_s, up=False)
    driven.after(0.01)
    driven.beats(C, set_of(6, A, C))
    driven.registry_renews(set_of(7, A, C, joining=[B]), standing=Standing.JOINING)
    driven.registry_renews(set_of(7, A, C, joining=[B]), standing=Standing.JOINING)
    driven.now_s += DEFAULT.lease_s
    driven.no_registry(driven.asked_registries(Fence)[-1])
    assert 7 == driven.core.in_sync.term
    driven.clear_effects()
    driven.after(0.01)

    assert 1 == len(driven.asked_registries(Renew))


def test_idle_members_exchange_a_heartbeat_each_second():
    """Each other member gets exactly one heartbeat per interval."""
    driven = DrivenCore.in_sync()
    driven.after(DEFAULT.heartbeat_s + 0.01)
    beats = [send.address for send in driven.effects_of(Send) if isinstance(send.message, Heartbeat)]

    assert [A, C] == sorted(beats)


def test_without_a_registry_a_short_interruption_does_not_shrink_the_set():
    """A suspect has a whole lease to return, however long no registry has answered."""
    driven = DrivenCore.in_sync()
    driven.now_s += 60.0
    driven.core.stood_still(0.0, driven.now_s)
    driven.pass_time(0.1, C)
    driven.core.connection(A, driven.now_s, up=False)
    driven.after(0.01)
    driven.no_registry(driven.asked_registries(Fence)[-1])
    driven.pass_time(DEFAULT.lease_s - 0.2, C)
    driven.core.connection(A, driven.now_s, up=True)
    driven.run()
    driven.peers_answer(A)
    driven.after(0.3)

    assert 5 == driven.core.in_sync.term


def test_what_a_joiner_reported_does_not_count_once_it_is_a_member():
    """Its report that it was outside the last set is void once it is admitted."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    driven.joins(A, term=6)
    driven.registry_renews(set_of(7, B, C, joining=[A]))
    driven.after(0.01)

    assert [] == driven.asked_registries(Fence)


def test_a_fenced_member_gets_the_set_without_it():
    """A fenced member that cannot reach a registry serves until a heartbeat brings the newer set."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    beats = [send.message for send in driven.effects_of(Send) if send.address == A]

    assert [set_of(6, B, C)] == [beat.in_sync for beat in beats if isinstance(beat, Heartbeat)]


def test_a_set_that_became_outdated_during_its_commit_is_not_used():
    """A newer set without this replica arrives while the older one is being committed."""
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.registry_renews(set_of(6, A, B))
    driven.beats(A, set_of(7, A))
    driven.flush()

    assert (7, ()) == driven.core.in_sync
    assert Phase.JOINING is driven.core.phase


def standing_still(seconds=LATE_S):
    """A core in sync whose process stood still for some seconds."""
    driven = DrivenCore.in_sync()
    driven.now_s += seconds
    driven.core.stood_still(seconds, driven.now_s)
    driven.run()
    return driven


@pytest.mark.parametrize(("configured", "is_serving"), [((B,), True), ((A, B), False)])
def test_only_a_node_that_another_could_replace_is_suspended(configured, is_serving):
    driven = DrivenCore()
    driven.core.membership.configured = configured
    driven.registry_renews(set_of(5, B))
    driven.now_s += 60.0
    driven.core.stood_still(60.0, driven.now_s)

    assert is_serving == (not driven.core.why_not_writable())


def test_a_starting_registry_does_not_end_a_suspension():
    """It does not know yet which members others have fenced."""
    driven = standing_still()
    driven.registry_renews(set_of(5, A, B, C), standing=Standing.STARTING)

    assert not driven.core.may_show({})


def test_an_answer_to_a_request_before_the_pause_does_not_end_a_suspension():
    """The registry may have given it before this replica was fenced, so only the next answer counts."""
    driven = DrivenCore.in_sync()
    driven.after(DEFAULT.heartbeat_s + 0.01)
    driven.peers_answer(A, C)
    driven.now_s += LATE_S
    driven.core.stood_still(LATE_S, driven.now_s)
    driven.registry_renews(set_of(5, A, B, C))
    assert not driven.core.may_show({})
    driven.after(0.05)
    driven.registry_renews(set_of(5, A, B, C))

    assert driven.core.may_show({})


def test_without_a_registry_all_members_together_end_a_suspension():
    """If each member has answered since and still counts this replica in, nothing was acknowledged without it."""
    driven = standing_still()
    driven.peers_answer(A)
    assert not driven.core.may_show({})
    driven.peers_answer(C)

    assert driven.core.may_show({})


def test_a_late_heartbeat_with_an_older_set_does_not_undo_a_newer_set():
    """The heartbeat with the fence arrives while the set that admits the replica again is being stored."""
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.registry_renews(set_of(7, A, C, joining=[B]), standing=Standing.JOINING)
    driven.beats(C, set_of(6, A, C))
    driven.flush()

    assert 7 == driven.core.in_sync.term
    assert driven.core.replica.member()


def test_the_last_replica_has_left_once_the_registry_no_longer_lists_it():
    """The set stays as it is for the next replica that starts, and the node stops without waiting for anybody."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B))
    driven.core.leave(driven.now_s)
    driven.after(0.05)
    (asked,) = driven.asked_registries(Fence)
    driven.registry_answers(asked, set_of(6, B), live=())

    assert driven.core.left


def test_members_send_each_other_their_whole_vector_once():
    """Two joiners send Join to the listed replica only, so heartbeats carry the old records that each has."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], vector={DEAD: 3}))
    driven.registry_renews(set_of(5, A, joining=[B, C]))
    beats = [send.message for send in driven.effects_of(Send) if send.address == C]
    assert [VectorEntry(DEAD, 3)] == [
        one for message in beats if isinstance(message, Heartbeat) for one in message.vector
    ]

    driven.peers_answer(C)
    driven.clear_effects()
    driven.after(DEFAULT.heartbeat_s + 0.01)
    beats = [send.message for send in driven.effects_of(Send) if send.address == C]
    assert [()] == [message.vector for message in beats if isinstance(message, Heartbeat)]


def test_an_answer_to_the_former_incarnation_does_not_count_for_the_new_one():
    """A receiver takes a new incarnation for another replica, so it must get the whole vector again."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], vector={DEAD: 3}))
    driven.registry_renews(set_of(5, A, joining=[B, C]))
    before = [send for send in driven.effects_of(Send) if send.address == C]
    driven.core.begin_incarnation(NEW, driven.now_s)
    for send in before:
        driven.answer(send)
    driven.clear_effects()
    driven.core.replica.heartbeat(driven.core.replica.peer(C))
    driven.run()

    (message,) = [send.message for send in driven.effects_of(Send) if send.address == C]
    assert isinstance(message, Heartbeat)
    assert NEW == message.incarnation
    assert message.whole is True


def test_the_newest_of_two_sets_that_arrive_during_one_commit_is_adopted():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.registry_renews(set_of(6, B, C))
    driven.registry_renews(set_of(7, B))
    driven.flush()

    assert set_of(7, B) == driven.core.in_sync


def test_a_set_is_not_used_if_another_of_its_term_has_fenced_this_replica_during_its_commit():
    driven = DrivenCore.in_sync()
    driven.disk_waits = True
    driven.registry_renews(set_of(6, A, B))
    driven.beats(C, set_of(6, C))
    driven.flush()

    assert Phase.JOINING is driven.core.phase


@pytest.mark.parametrize(("term", "phase"), [(4, Phase.READY), (5, Phase.JOINING)])
def test_a_replica_leaves_a_set_that_a_registry_has_given_up_unless_that_registry_is_behind(term, phase):
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(term), standing=Standing.OUTSIDE)

    assert phase is driven.core.phase


@pytest.mark.parametrize(("term", "is_fenced"), [(4, False), (5, True)])
def test_a_member_that_asks_to_join_has_left_unless_its_request_is_old(term, is_fenced):
    driven = DrivenCore.in_sync()
    driven.joins(A, term=term)
    driven.after(0.01)

    assert is_fenced == bool(driven.asked_registries(Fence))


def test_a_replica_that_hears_nobody_lets_the_larger_side_fence_first():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.after(LATE_S)
    assert [] == driven.asked_registries(Fence)

    driven.after(2 * DEFAULT.retry_s + LATE_S)
    assert 1 == len(driven.asked_registries(Fence))


def test_one_of_two_replicas_fences_the_other_without_a_further_wait():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    driven.after(LATE_S)

    assert 1 == len(driven.asked_registries(Fence))


def test_without_a_registry_only_a_member_that_may_still_run_is_waited_for_and_passed_over():
    driven = DrivenCore.in_sync()
    refuse_connection(driven)
    driven.core.connection(C, driven.now_s, up=False)
    driven.after(0.01)
    driven.no_registry(driven.asked_registries(Fence)[-1])
    driven.after(0.01)
    assert 5 == driven.core.in_sync.term

    driven.after(DEFAULT.lease_s)
    assert set_of(6, B) == driven.core.in_sync
    assert ((C, 5),) == driven.core.replica.lineage().passed_over


def test_a_member_whose_process_has_ended_may_return_at_once():
    driven = DrivenCore.in_sync()
    refuse_connection(driven)
    driven.registry_renews(set_of(6, B, C))

    assert driven.core.membership.held_down_s(A) < driven.now_s


def test_failures_of_over_a_minute_ago_do_not_lengthen_the_hold_down():
    driven = DrivenCore()
    driven.core.membership.failed(A)
    driven.after(61)
    driven.core.membership.failed(A)

    assert driven.now_s + DEFAULT.hold_down_s == driven.core.membership.held_down_s(A)


def test_a_member_that_answers_with_another_set_does_not_end_a_suspension():
    driven = standing_still()
    driven.peers_answer(A)
    send = next(send for send in driven.effects_of(Send) if send.address == C)
    driven.answer(replace(send, message=replace(send.message, in_sync=set_of(4, B, C))))

    assert not driven.core.may_show({})


def test_a_sole_member_is_suspended_only_if_its_lease_may_have_lapsed_and_until_a_registry_answers():
    driven = DrivenCore()
    driven.after(0.01)
    joins = driven.effects_of(Send)
    driven.registry_renews(set_of(5, B))
    driven.core.stood_still(LATE_S, driven.now_s)
    assert driven.core.may_show({})

    driven.core.stood_still(DEFAULT.lease_s / 2, driven.now_s)
    driven.answer(joins[0])
    assert not driven.core.may_show({})
    assert "stood still" in driven.core.why_stuck(driven.now_s + 2 * DEFAULT.stuck_s)


@pytest.mark.parametrize(("live", "has_left"), [(None, True), ((A, B, C), False)], ids=["no registry", "listed"])
def test_a_leaving_replica_stays_only_while_a_registry_lists_it(live, has_left):
    driven = DrivenCore.in_sync()
    driven.core.leave(driven.now_s)
    driven.after(0.01)
    (asked,) = driven.asked_registries(Fence)
    if live:
        driven.registry_answers(asked, driven.core.in_sync, live=live)
    else:
        driven.no_registry(asked)

    assert has_left == driven.core.left


@pytest.mark.parametrize(("members", "incarnation"), [((B,), NEW), ((B, C), INCARNATION[B])])
def test_without_a_registry_only_a_sole_member_resumes_writing_after_a_full_disk(members, incarnation):
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, *members))
    driven.core.commit_failed("the disk is full", driven.now_s)
    driven.core.begin_incarnation(NEW, driven.now_s)
    driven.run()
    driven.no_registry(driven.asked_registries(Admit)[-1])

    assert incarnation == driven.core.replica.member().incarnation
    assert (incarnation == NEW) == (not driven.core.why_not_writable())


def test_the_node_of_a_removed_host_is_no_known_peer():
    """Its address may belong to another cluster by now."""
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    driven.core.membership.configured = (B,)
    assert [C, A] == driven.core.known_peers()

    driven.core.membership.retired = {A}
    assert [C] == driven.core.known_peers()


def heartbeats_to(driven):
    return sorted(send.address for send in driven.effects_of(Send) if isinstance(send.message, Heartbeat))


def test_a_new_set_goes_to_the_registries_and_once_to_each_old_and_new_member():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))

    assert [A, C] == heartbeats_to(driven)
    assert [set_of(6, B, C)] == [ask.message.in_sync for ask in driven.asked_registries(Renew)]
    assert {} == driven.core.replica.peer(A).unanswered, "the answer of a fenced member is not awaited"


def test_a_replica_in_no_set_renews_with_its_last_one_once_for_each_interval():
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(7, A, B)))
    for _ in range(3):
        driven.after(0.01)
        driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
    (asked,) = driven.asked_registries(Renew)

    assert set_of(7, A, B) == asked.message.in_sync
    assert not asked.message.ready


def test_a_set_without_any_passed_over_replica_is_not_renewed_early_for_its_first_write():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.after(0.01)

    assert [] == driven.asked_registries(Renew)


def test_heartbeats_are_frequent_while_any_member_confirms_records():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.confirms(C)
    driven.after(DEFAULT.retry_s + 0.01)

    assert [A, C] == heartbeats_to(driven)


def test_a_suspended_replica_asks_its_members_again_soon():
    driven = standing_still()
    driven.peers_answer(A)
    driven.clear_effects()
    driven.after(DEFAULT.retry_s + 0.01)

    assert [A, C] == heartbeats_to(driven)


def test_an_idle_member_is_asked_for_a_sign_of_life_before_a_silent_one_is_fenced():
    driven = DrivenCore.in_sync()
    driven.core.connection(A, driven.now_s, up=True)
    driven.run()
    driven.clear_effects()
    driven.after(0.4 * DEFAULT.confirm_s)
    assert [] == heartbeats_to(driven)

    driven.after(0.2 * DEFAULT.confirm_s)
    assert [C] == heartbeats_to(driven)


def test_a_member_with_an_older_set_gets_the_current_one_at_the_next_tick():
    driven = DrivenCore.in_sync()
    driven.beats(A, set_of(4, A, B, C))
    driven.beats(C, set_of(5, A, B, C))
    driven.after(0.01)

    assert [A] == heartbeats_to(driven)


def test_the_watermark_in_a_heartbeat_lets_the_records_of_its_sender_be_shown():
    driven = DrivenCore.in_sync()
    driven.replicates(A, term=5, origin=A, upto=2)
    driven.beats(A, driven.core.in_sync, watermark=1)

    assert driven.core.may_show({INCARNATION[A]: 1})
    assert not driven.core.may_show({INCARNATION[A]: 2})


def test_a_member_that_answers_from_outside_any_set_is_fenced():
    driven = DrivenCore.in_sync()
    driven.after(DEFAULT.heartbeat_s)
    (beat,) = [send for send in driven.effects_of(Send) if send.address == A]
    driven.answer(replace(beat, message=replace(beat.message, in_sync=set_of(5))))
    driven.peers_answer(C)
    driven.after(0.01)

    assert Phase.READY is driven.core.phase
    assert [(identity(A),)] == [ask.message.targets for ask in driven.asked_registries(Fence)]


def test_only_a_member_that_is_removed_while_it_runs_is_held_down():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, B, C))
    assert driven.now_s < driven.core.membership.held_down_s(A)
    assert driven.now_s > driven.core.membership.held_down_s(C)

    driven.beats(C, set_of(0), incarnation=99)
    driven.registry_renews(set_of(7, B))
    assert driven.now_s > driven.core.membership.held_down_s(C)


def test_a_new_set_forgives_no_failure_of_a_member_that_stays():
    driven = DrivenCore.in_sync()
    driven.core.replica.peer(C).failing[Replicate] = driven.now_s
    driven.registry_renews(set_of(6, B, C))
    driven.peers_answer()
    driven.after(LATE_S)

    assert [(identity(C),)] == [ask.message.targets for ask in driven.asked_registries(Fence)]


def test_a_replica_that_was_fenced_and_admitted_again_unnoticed_is_a_joiner():
    driven = DrivenCore.in_sync()
    driven.append()
    driven.registry_renews(set_of(7, A, C, joining=[B]), standing=Standing.JOINING)

    assert Phase.JOINING is driven.core.phase
    assert [AppendOutcome.UNKNOWN] == driven.outcomes()


def test_a_new_set_does_not_make_a_leaving_replica_serve_again():
    driven = DrivenCore.in_sync()
    driven.core.leave(driven.now_s)
    driven.registry_renews(set_of(6, B, C))

    assert Phase.LEAVING is driven.core.phase


def test_a_fenced_replica_sends_no_more_heartbeats():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(6, A, C), standing=Standing.OUTSIDE)
    driven.after(DEFAULT.heartbeat_s + 0.01)

    assert [] == heartbeats_to(driven)


def test_a_new_member_gets_the_old_records_without_asking():
    driven = DrivenCore(opened=Opened(INCARNATION[B], vector={DEAD: 3, DEAD + 1: 1}))
    driven.registry_renews(set_of(5, B, joining=[A]))

    assert [LoadRecords(A, DEAD, 0, 3)] == driven.effects_of(LoadRecords)


def test_a_joiner_gets_the_records_after_those_that_it_has():
    driven = DrivenCore(opened=Opened(INCARNATION[B], vector={INCARNATION[C]: 3}))
    driven.joins(A, has={C: 1})

    assert [LoadRecords(A, INCARNATION[C], 1, 3)] == driven.effects_of(LoadRecords)


@pytest.mark.parametrize("recovery", ["member", "registry"])
def test_renewals_resume_when_the_suspect_or_a_registry_is_back(recovery):
    driven = DrivenCore.in_sync()
    break_connection(driven)
    driven.run()
    driven.no_registry(driven.asked_registries(Fence)[-1])
    if recovery == "member":
        driven.core.connection(A, driven.now_s, up=True)
    else:
        driven.registry_renews(set_of(5, A, B, C))
    driven.pass_time(DEFAULT.heartbeat_s + 0.1, C, *[A] * (recovery == "member"))

    assert 1 == len(driven.asked_registries(Renew))


def test_a_lease_counts_from_the_latest_renewal_that_a_registry_may_have_received():
    driven = DrivenCore()
    driven.after(1)
    (asked,) = driven.asked_registries(Renew)
    driven.no_registry(asked, renewed_s=driven.now_s - 0.5)
    assert driven.now_s - 0.5 == driven.core.membership.renewed_s
    driven.no_registry(asked)
    assert driven.now_s - 0.5 == driven.core.membership.renewed_s

    driven.registry_answers(asked, set_of(4, A), live=(A,))
    assert driven.now_s == driven.core.membership.renewed_s


def test_a_member_adopts_a_newer_set_from_any_registry():
    driven = DrivenCore.in_sync()
    driven.registry_renews(set_of(5, A, B, C), others=[set_of(6, B, C)])

    assert set_of(6, B, C) == driven.core.in_sync
