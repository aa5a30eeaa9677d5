"""Tests of in_sync_membership: when a joiner is admitted and listed, and when a set is founded."""

import dataclasses

import pytest
from msgspec.structs import replace

from common.protocol.log_message import VECTOR_ENTRIES, VectorEntry
from common.protocol.replication import (
    Admit,
    Bootstrap,
    Fence,
    InSyncSet,
    Join,
    Lineage,
    Renew,
    Renewed,
    ReplicaState,
    Replicate,
    Standing,
)
from common.protocol.requests_and_replies import Code, Failure
from nodes.replication.core.effects import Send
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import Opened
from tests.support.nodes.driven_core import (
    INCARNATION,
    NEVER_S,
    A,
    B,
    C,
    DrivenCore,
    admitted,
    asks_to_be_listed,
    set_of,
    vector,
)


def test_a_joiner_asks_one_replica_for_records_and_all_for_their_state():
    """A joiner sends Join with its vector to all listed replicas, and asks one of them for records."""
    driven = DrivenCore()
    driven.registry_renews(set_of(4, A, C), standing=Standing.OUTSIDE)
    driven.after(0.3)
    requests = [send for send in driven.effects_of(Send) if isinstance(send.message, Join)]

    assert [A, C] == sorted(send.address for send in requests)
    assert 1 == sum(send.message.wants_records for send in requests if isinstance(send.message, Join))


def test_a_joiner_waits_until_each_listed_replica_counts_it_in():
    """A listed replica that has not stored the new set yet acknowledges records without the joiner."""
    driven = admitted()
    driven.beats(A, driven.core.in_sync)
    driven.beats(C, set_of(4, A, C))
    assert not asks_to_be_listed(driven)
    driven.beats(C, driven.core.in_sync)

    assert asks_to_be_listed(driven)


def test_a_joiner_is_admitted_when_it_has_nearly_everything():
    """A joiner is admitted once it lacks at most `join_lag` records."""
    driven = DrivenCore.in_sync()
    driven.core.connection(A, driven.now_s, up=False)  # A joiner that was too slow must first confirm records.
    driven.registry_renews(set_of(6, B, C))
    driven.core.connection(A, driven.now_s, up=True)
    for _ in range(DEFAULT.join_lag // 1_000 + 1):
        driven.replicates(C, term=6, origin=C, after=driven.core.replica.vector.get(3, 0), upto=_next(driven))
    driven.after(DEFAULT.hold_down_s + 0.01)
    driven.peers_answer()
    driven.joins(A)
    driven.after(0.01)
    assert [] == driven.asked_registries(Admit)
    driven.joins(A, has={C: 1_500})
    driven.after(0.01)

    assert 1 == len(driven.asked_registries(Admit))


def _next(driven):
    return driven.core.replica.vector.get(INCARNATION[C], 0) + 1_000


def test_a_replica_that_is_fenced_repeatedly_is_admitted_later_each_time():
    """The wait doubles, so that a replica with a slow disk does not slow the others for long."""
    driven = DrivenCore.in_sync()
    waits_s = []
    for term in (6, 8, 10):
        driven.registry_renews(set_of(term, B, C))
        waits_s.append(_admitted_after_s(driven))
        driven.registry_renews(set_of(term + 1, A, B, C))

    assert waits_s == sorted(waits_s)
    assert waits_s[2] > 3 * waits_s[0] > 0


def _admitted_after_s(driven):
    """Seconds for which A has to ask until B asks the registry to admit it."""
    driven.peers_answer()
    driven.clear_effects()
    began_s = driven.now_s
    while not driven.asked_registries(Admit):
        assert driven.now_s - began_s < DEFAULT.hold_down_max_s
        driven.joins(A)
        driven.beats(C, driven.core.in_sync)
        driven.peers_answer()
        driven.after(0.05)
    asked = driven.asked_registries(Admit)[-1]
    reply = Renewed(registry=1, standing=Standing.LISTED, in_sync=driven.core.in_sync, live=(B, C))
    driven.core.registry_answered(asked.message, reply, driven.now_s, renewed_s=NEVER_S)
    return driven.now_s - began_s


def test_the_only_member_of_the_last_set_founds_a_set_at_once():
    """Nothing was acknowledged without a replica whose last stored set had no other member."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(7, B)))
    driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
    driven.after(0.3)

    assert 1 == len(driven.asked_registries(Bootstrap))


def test_a_replica_waits_for_the_other_members_of_its_last_set():
    """It waits for `assemble_s` before it founds a set, since they may have acknowledged what it lacks."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(7, A, B)))
    for _ in range(int(DEFAULT.assemble_s) - 1):
        driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
        driven.after(1.0)
    assert [] == driven.asked_registries(Bootstrap)
    driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
    driven.after(1.1)

    assert 1 == len(driven.asked_registries(Bootstrap))


def test_a_replica_that_cannot_send_is_waited_for_like_a_dead_one():
    """A answers, but opens no connections, as behind a firewall: nobody gets the record that only it has."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(7, A, B)))
    state = {"node": A, "incarnation": INCARNATION[A], "in_sync": set_of(7, A, B), "can_serve": False}
    waited_s = 0.0
    while not driven.asked_registries(Bootstrap):
        driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
        driven.after(0.1)
        waited_s += 0.1
        assert waited_s < DEFAULT.assemble_s + 1.0
        for send in driven.effects_of(Send):
            if send.address == A:
                reply = ReplicaState(**state, ready=False, vector=vector({A: 5}), pending=(), watermark=0)
                driven.core.answered(A, send.number, send.message, reply, driven.now_s)

    assert waited_s > DEFAULT.assemble_s - 0.2


def test_time_without_a_registry_does_not_count_as_waiting_for_the_last_set():
    """Without a registry nobody can found a set, and the other members may still be acknowledging."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(7, A, B)))
    for _ in range(2 * int(DEFAULT.assemble_s)):
        driven.after(1.0)
    driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
    driven.after(0.05)
    driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
    driven.after(0.05)

    assert [] == driven.asked_registries(Bootstrap)


def test_a_joiner_renews_and_fences_nobody():
    """A joiner does not judge members, even if a connection to one of them breaks."""
    driven = admitted()
    driven.registry_renews(driven.core.in_sync, standing=Standing.JOINING)
    driven.clear_effects()
    driven.core.connection(A, driven.now_s, up=False)
    driven.after(DEFAULT.heartbeat_s + 0.01)

    assert [] == driven.asked_registries(Fence)
    assert 1 == len(driven.asked_registries(Renew))


@pytest.mark.slow
def test_a_vector_of_any_length_reaches_a_peer_in_parts():
    """A message carries 10,000 entries, and ten thousand restarts are no dead end."""
    versions = {1_000 + number: 1 for number in range(VECTOR_ENTRIES + 5)}
    driven = DrivenCore(opened=Opened(INCARNATION[B], versions))
    driven.pass_time(0.3)
    driven.peers_answer(C)  # from then on it is known which process gets the parts
    parts = []
    for _ in range(2):
        driven.clear_effects()
        driven.pass_time(0.3, C)
        parts.append(next(send.message.vector for send in driven.effects_of(Send) if send.address == C))

    assert [VECTOR_ENTRIES, 5] == [len(part) for part in parts]
    assert versions == dict([*parts[0], *parts[1]])


def test_nobody_founds_a_set_before_a_peer_has_reported_its_whole_vector():
    """What is missing of it may be records that only the peer has."""
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, set_of(7, A, B)))
    part = tuple(VectorEntry(1_000 + number, 0) for number in range(VECTOR_ENTRIES))
    state = {"node": A, "incarnation": INCARNATION[A], "in_sync": InSyncSet(7, ()), "can_serve": False}
    for _ in range(30):
        driven.registry_renews(set_of(7), standing=Standing.OUTSIDE)
        driven.after(0.1)
        for send in driven.effects_of(Send):
            reply = ReplicaState(**state, ready=False, vector=part, pending=(), watermark=0)
            driven.core.answered(send.address, send.number, send.message, reply, driven.now_s)
    assert [] == driven.asked_registries(Bootstrap)


OTHER_VERSION = Failure(code=Code.INVALID, reason="unknown message")


def founding_request(seconds, *, last=None, has=(), peers=(), settings=DEFAULT, **of_registry):
    """The request with which B asks to found a set within some time; None if it does not ask.

    `peers` has, by address, what each reachable replica says beyond that it can serve and is in no set, or its Failure.
    `of_registry` is what the registry says beyond that it lists nobody.
    """
    driven = DrivenCore(opened=Opened(INCARNATION[B], dict(vector(dict(has))), last), settings=settings)
    of_registry = {"standing": Standing.OUTSIDE, "live": (), **of_registry}
    reply = Renewed(registry=1, in_sync=set_of(7, *of_registry["live"]), **of_registry)
    renewal = driven.core.replica.renewal(driven.core.in_sync)
    for _ in range(round(seconds / 0.1)):
        driven.core.registry_answered(renewal, reply, driven.now_s, renewed_s=driven.now_s)
        driven.after(0.1)
        for ask in driven.asked_registries(Bootstrap):
            return ask.message
        sends = [send for send in driven.effects_of(Send) if send.address in peers]
        driven.clear_effects()
        for send in sends:
            answer = peers[send.address]
            if not isinstance(answer, Failure):
                state = {"ready": False, "can_serve": True, "in_sync": InSyncSet(0, ()), "vector": (), "pending": ()}
                state |= answer
                answer = ReplicaState(node=send.address, incarnation=INCARNATION[send.address], watermark=0, **state)
            driven.core.answered(send.address, send.number, send.message, answer, driven.now_s)
    return None


def founders_after(seconds, **situation):
    """The addresses in `founding_request`; None if B does not ask."""
    request = founding_request(seconds, **situation)
    return request and [founder.address for founder in request.members]


def test_the_founder_with_the_lowest_address_asks_for_all_that_can_serve():
    assert [B, C] == founders_after(1, last=set_of(7, B, C), peers={C: {"in_sync": set_of(7, B, C)}})
    assert founders_after(1, last=set_of(7, A, B), peers={A: {"in_sync": set_of(7, A, B)}}) is None


def test_a_replica_that_lacks_records_of_a_reachable_one_founds_no_set():
    ahead = {"in_sync": set_of(7, B, C), "vector": vector({C: 1})}

    assert founders_after(1, last=set_of(7, B, C), peers={C: ahead}) is None


def test_a_member_that_has_forgotten_the_last_set_makes_founders_wait_for_every_node():
    """C has a new disk. With its old one it may have been in a later set with A."""
    assert founders_after(1, last=set_of(7, B, C), peers={C: {}}) is None


def test_a_newcomer_never_founds_an_empty_log_in_place_of_the_one_that_it_came_to_copy():
    settings = dataclasses.replace(DEFAULT, assemble_s=0.5)

    assert [B] == founders_after(1, settings=settings)
    assert founders_after(1, settings=dataclasses.replace(settings, newcomer=True)) is None


def test_only_a_contested_set_that_cannot_be_reached_is_replaced_and_only_by_one_that_can_write():
    settings = dataclasses.replace(DEFAULT, contest_s=0.5)
    contest = {"last": set_of(6, B), "live": (A, C), "contested": True, "settings": settings}

    assert [B] == founders_after(1, **contest)
    assert founders_after(0.3, **contest) is None
    assert founders_after(1, **contest | {"contested": False}) is None
    assert founders_after(1, **contest, peers={A: {"ready": True}}) is None
    assert founders_after(1, **contest | {"settings": dataclasses.replace(settings, min_in_sync=2)}) is None


def test_a_joiner_changes_its_source_if_that_sends_nothing():
    driven = DrivenCore(settings=dataclasses.replace(DEFAULT, source_s=1.0))
    sources = []
    for _ in range(25):
        driven.registry_renews(set_of(4, A, C), standing=Standing.OUTSIDE)
        driven.after(0.1)
        joins = driven.effects_of(Send)
        driven.clear_effects()
        for send in joins:
            driven.answer(send, has={A: 5})
        sources += [send.address for send in joins if send.message.wants_records]

    assert {A, C} == set(sources)


def test_a_joiner_is_not_listed_before_it_has_what_the_members_had_at_its_admission():
    driven = admitted()
    driven.beats(A, driven.core.in_sync, has={A: 2})
    driven.beats(C, driven.core.in_sync)
    assert not asks_to_be_listed(driven)

    driven.replicates(A, term=5, origin=A, upto=2)
    assert driven.asked_registries(Admit) or asks_to_be_listed(driven)


IMPATIENT = dataclasses.replace(DEFAULT, assemble_s=0.5, gather_s=0.5)
WITH_C = set_of(7, B, C)


@pytest.mark.parametrize(
    "situation",
    [
        pytest.param({"standing": Standing.STARTING}, id="the registry is starting"),
        pytest.param({"peers": {C: {"ready": True}}}, id="a peer serves"),
        pytest.param({"peers": {C: OTHER_VERSION}}, id="a peer has another version"),
    ],
)
def test_no_set_is_founded_while_another_may_be_serving(situation):
    assert founders_after(1.5, last=WITH_C, settings=IMPATIENT, **situation) is None


@pytest.mark.parametrize("of_peer", [{"can_serve": False, "vector": vector({B: 1})}, {}], ids=["unable", "behind"])
def test_a_peer_that_cannot_serve_or_lacks_records_gets_a_moment_and_is_then_no_founder(of_peer):
    settings = dataclasses.replace(DEFAULT, gather_s=0.5)
    situation = {"last": WITH_C, "has": {B: 1}, "peers": {C: {"in_sync": WITH_C, **of_peer}}, "settings": settings}

    assert founders_after(0.4, **situation) is None
    assert [B] == founders_after(1, **situation)


def test_founders_do_not_wait_for_a_replica_that_a_later_set_has_fenced_and_name_the_highest_term():
    request = founding_request(1, last=set_of(6, A, B, C), peers={C: {"in_sync": set_of(8, C)}})

    assert 8 == request.term


@pytest.mark.parametrize(
    "situation",
    [
        pytest.param({"last": InSyncSet(7, ())}, id="its disk had no room for the last set"),
        pytest.param({"last": WITH_C, "peers": {C: {"in_sync": set_of(6, C)}}}, id="a member has a restored disk"),
        pytest.param({"last": set_of(7, A, B, C), "peers": {C: {"in_sync": set_of(7, A, B, C)}}}, id="one is absent"),
    ],
)
def test_founders_wait_while_an_absent_replica_may_have_been_in_the_last_set(situation):
    assert founders_after(1, **situation) is None


def test_a_newcomer_that_has_been_in_a_set_founds_one_like_any_replica():
    assert [B] == founders_after(1, last=WITH_C, settings=dataclasses.replace(IMPATIENT, newcomer=True))


def test_founders_tell_the_registry_whose_records_they_may_lack():
    request = founding_request(1, last=WITH_C, peers={C: {"in_sync": WITH_C}})

    assert Lineage(term=7, written_term=7, passed_over=((A, 7),)) == request.lineage


def test_a_joiner_is_not_listed_before_the_members_have_the_records_that_it_brought_along():
    driven, in_sync = DrivenCore(opened=Opened(INCARNATION[B], {INCARNATION[B]: 1})), set_of(5, A, joining=[B])
    driven.registry_renews(set_of(4, A), standing=Standing.OUTSIDE)
    driven.after(0.3)
    driven.peers_answer()
    driven.registry_renews(in_sync, standing=Standing.JOINING)
    driven.beats(A, in_sync)
    assert not asks_to_be_listed(driven)

    driven.beats(A, in_sync, has={B: 1})
    assert asks_to_be_listed(driven)


def test_a_joiner_is_not_listed_before_a_member_has_reported_its_whole_vector():
    driven, in_sync = DrivenCore(), set_of(5, A, joining=[B])
    driven.registry_renews(in_sync, standing=Standing.JOINING)
    driven.beats(A, in_sync)

    assert not asks_to_be_listed(driven)


def test_a_joiner_with_a_full_disk_asks_neither_for_records_nor_to_be_listed():
    driven = admitted()
    for peer in (A, C):
        driven.beats(peer, driven.core.in_sync)
    driven.core.commit_failed("the disk is full", driven.now_s)
    assert not asks_to_be_listed(driven)

    driven = DrivenCore()
    driven.core.commit_failed("the disk is full", driven.now_s)
    driven.after(0.01)
    assert {False} == {send.message.wants_records for send in driven.effects_of(Send)}


@pytest.mark.parametrize(("answering", "can_serve"), [((A,), False), ((A, C), True)])
def test_a_joiner_offers_to_serve_only_if_it_reaches_every_listed_replica(answering, can_serve):
    driven = DrivenCore()
    driven.registry_renews(set_of(4, A, C), standing=Standing.OUTSIDE)
    driven.pass_time(0.5, *answering)

    assert can_serve == [send.message.can_serve for send in driven.effects_of(Send) if send.address == A][-1]


def source_of_joiner():
    """B in a set with C, with one record that A lacks; A may be admitted if it lacks no more."""
    driven = DrivenCore(settings=dataclasses.replace(DEFAULT, join_lag=1))
    driven.registry_renews(set_of(5, B, C))
    driven.append()
    driven.peers_answer()
    driven.confirms(C)
    driven.clear_effects()
    return driven


@pytest.mark.parametrize(
    ("answer_s", "answer", "is_admitted"),
    [
        pytest.param(0.01, None, True, id="quick"),
        pytest.param(0.2, None, False, id="slow"),
        pytest.param(0.01, OTHER_VERSION, False, id="another version"),
    ],
)
def test_a_joiner_is_admitted_only_if_it_would_not_hold_up_appends(answer_s, answer, is_admitted):
    driven = source_of_joiner()
    driven.joins(A, has={B: 1})
    driven.append()
    driven.confirms(C)
    (send,) = [send for send in driven.effects_of(Send) if send.address == A and type(send.message) is Replicate]
    driven.now_s += answer_s
    if answer:
        driven.core.answered(A, send.number, send.message, answer, driven.now_s)
    else:
        driven.confirms(A)
    driven.after(0.01)

    assert is_admitted == bool(driven.asked_registries(Admit))


@pytest.mark.parametrize("can_serve", [True, False])
def test_a_joiner_that_lacks_just_join_lag_records_is_admitted_if_it_can_serve(can_serve):
    driven = source_of_joiner()
    join = Join(
        node=A, incarnation=INCARNATION[A], in_sync=set_of(0), vector=(), wants_records=True, can_serve=can_serve
    )
    driven.core.request("join", join, driven.now_s)
    driven.after(0.01)

    assert can_serve == bool(driven.asked_registries(Admit))


def test_a_joiner_that_speaks_another_version_is_not_admitted_even_if_it_lacks_nothing():
    driven = source_of_joiner()
    driven.joins(A, has={B: 1})
    driven.core.replica.peer(A).other_version_s = driven.now_s
    driven.after(0.01)

    assert [] == driven.asked_registries(Admit)


def test_a_join_with_a_full_part_of_a_vector_is_not_taken_for_the_whole_vector():
    driven = DrivenCore()
    part = tuple(VectorEntry(1_000 + number, 0) for number in range(VECTOR_ENTRIES))
    join = Join(node=A, incarnation=INCARNATION[A], in_sync=set_of(0), vector=part, wants_records=True, can_serve=True)
    driven.core.request("join", join, driven.now_s)
    assert not driven.core.replica.peer(A).complete

    driven.joins(A)
    assert driven.core.replica.peer(A).complete


def test_a_joiner_tells_operators_what_it_is_waiting_for():
    driven = DrivenCore()
    why = driven.core.membership.why_joining
    driven.registry_renews(set_of(4), standing=Standing.OUTSIDE)
    assert "no node is listed" in why()
    driven.registry_renews(set_of(4, A), standing=Standing.OUTSIDE)
    assert "catching up" not in why()
    driven.after(0.01)
    assert f"catching up from {A}" in why()
    driven.core.connection(A, driven.now_s, up=False)
    assert f"{A}, cannot be reached" in why()

    contested = Renewed(registry=1, standing=Standing.OUTSIDE, in_sync=set_of(4, A), live=(A,), contested=True)
    renewal = driven.asked_registries(Renew)[-1].message
    driven.core.registry_answered(renewal, contested, driven.now_s, renewed_s=NEVER_S)
    assert f"may lack records: {A}" in why()
    driven.core.registry_answered(renewal, replace(contested, live=()), driven.now_s, renewed_s=NEVER_S)
    assert "no node is listed" in why()
    driven.after(2 * DEFAULT.heartbeat_s + 0.01)
    assert "any more" in why()

    join = driven.effects_of(Send)[-1]
    driven.core.answered(join.address, join.number, join.message, OTHER_VERSION, driven.now_s)
    assert f"another version of the protocol runs at {join.address}" in why()


def test_a_joiner_asks_a_peer_again_only_after_its_answer_and_a_pause():
    driven = DrivenCore()
    driven.after(0.01)
    driven.peers_answer(A)
    driven.clear_effects()
    driven.after(DEFAULT.retry_s - 0.01)
    assert [] == driven.effects_of(Send)

    driven.after(0.02)
    assert [A] == [send.address for send in driven.effects_of(Send)]


@pytest.mark.parametrize(("broken", "source"), [((), A), ((A,), C), ((A, C), A)])
def test_a_joiner_prefers_a_connected_source_and_never_takes_its_own_address(broken, source):
    driven = DrivenCore()
    earlier = InSyncSet(4, tuple(member._replace(incarnation=9) for member in set_of(4, A, B, C).members))
    driven.registry_renews(earlier, standing=Standing.OUTSIDE)
    for address in broken:
        driven.core.connection(address, driven.now_s, up=False)
    driven.after(0.01)

    assert [A, C] == [send.address for send in driven.effects_of(Send)]
    assert [source] == [send.address for send in driven.effects_of(Send) if send.message.wants_records]


def test_a_joiner_keeps_a_slow_source_until_it_has_sent_nothing_for_a_while():
    driven = DrivenCore(settings=dataclasses.replace(DEFAULT, source_s=1.0))
    driven.beats(A, set_of(4, A, C), has={A: 9})

    def source_after(seconds):
        driven.registry_renews(set_of(4, A, C), standing=Standing.OUTSIDE)
        driven.after(seconds)
        return driven.core.replica.source

    for number in range(5):
        driven.replicates(A, term=0, origin=A, after=number, upto=number + 1)
        assert A == source_after(1.1)
    assert A == source_after(0.9)
    assert C == source_after(0.2)
    for _ in range(3):
        assert C == source_after(1.1), "what only the former source has is not awaited from this one"


@pytest.mark.parametrize(
    ("in_sync", "standing"), [(set_of(6, A, B, C), Standing.LISTED), (set_of(6, A, C), Standing.OUTSIDE)]
)
def test_a_joiner_drops_its_source_when_it_is_listed_or_fenced(in_sync, standing):
    driven = admitted()
    assert A == driven.core.replica.source
    driven.registry_renews(in_sync, standing=standing)

    assert "" == driven.core.replica.source


def test_a_join_from_outside_names_the_other_members_of_the_last_set():
    driven = DrivenCore(opened=Opened(INCARNATION[B], {}, WITH_C))
    driven.after(0.01)

    assert {set_of(7, C)} == {send.message.in_sync for send in driven.effects_of(Send)}
    assert not any(send.message.can_serve for send in driven.effects_of(Send)), "no registry has answered"


def test_a_joiner_asks_every_node_for_records_once_the_answer_of_the_registry_is_old():
    driven = DrivenCore()
    driven.registry_renews(set_of(4, A), standing=Standing.OUTSIDE)
    driven.after(2 * DEFAULT.heartbeat_s + 0.01)

    assert [A, C] == [send.address for send in driven.effects_of(Send) if send.message.wants_records]


def test_a_fenced_replica_waits_for_the_others_from_its_fence_on():
    driven = DrivenCore.in_sync()
    driven.now_s += 2 * DEFAULT.assemble_s
    driven.registry_renews(set_of(6), standing=Standing.OUTSIDE)
    driven.after(0.01)

    assert [] == driven.asked_registries(Bootstrap)


def test_the_time_in_which_a_set_was_listed_does_not_count_as_waiting_for_its_members():
    driven = DrivenCore()
    driven.now_s += 2 * DEFAULT.assemble_s
    for in_sync in (set_of(4, A), set_of(4)):
        driven.registry_renews(in_sync, standing=Standing.OUTSIDE)
        driven.after(0.01)

    assert [] == driven.asked_registries(Bootstrap)


def test_a_contested_set_stays_while_one_of_its_members_can_be_reached():
    settings = dataclasses.replace(IMPATIENT, contest_s=0.3)
    contest = {"last": set_of(6, B), "live": (A, C), "contested": True, "settings": settings}

    assert founders_after(1.5, **contest, peers={C: {}}) is None


@pytest.mark.parametrize(("term", "founders"), [(0, None), (3, [B])])
def test_a_newcomer_founds_a_set_only_if_a_reachable_replica_has_been_in_one(term, founders):
    settings = dataclasses.replace(IMPATIENT, newcomer=True, gather_s=0)
    peer = {"in_sync": set_of(term), "ready": True, "can_serve": False}

    assert founders == founders_after(1, settings=settings, peers={C: peer})


def test_a_joiner_that_leaves_records_unanswered_is_not_admitted():
    driven = source_of_joiner()
    driven.joins(A, has={B: 1})
    driven.append()
    driven.confirms(C)
    driven.after(2 * DEFAULT.join_confirm_s)

    assert [] == driven.asked_registries(Admit)


def test_a_joiner_that_was_slow_once_is_admitted_after_an_idle_second():
    driven = source_of_joiner()
    driven.joins(A, has={B: 1})
    driven.append()
    driven.confirms(C)
    driven.now_s += 2 * DEFAULT.join_confirm_s
    driven.confirms(A)
    driven.after(DEFAULT.heartbeat_s + 0.01)

    assert 1 == len(driven.asked_registries(Admit))


@pytest.mark.parametrize("change", ["admitted", "disconnected", "silent"])
def test_nobody_asks_to_admit_a_joiner_that_is_a_member_or_gone(change):
    driven = source_of_joiner()
    driven.joins(A, has={B: 1})
    if change == "admitted":
        driven.registry_renews(set_of(6, B, C, joining=[A]))
    elif change == "disconnected":
        driven.core.connection(A, driven.now_s, up=False)
    else:
        driven.now_s += 10 * DEFAULT.retry_s
    driven.after(0.01)

    assert [] == driven.asked_registries(Admit)


def test_a_joiner_is_listed_even_if_a_member_cannot_store_the_records_that_it_brought_along():
    driven, in_sync = DrivenCore(opened=Opened(INCARNATION[B], {INCARNATION[B]: 1})), set_of(5, A, joining=[B])
    driven.registry_renews(set_of(4, A), standing=Standing.OUTSIDE)
    driven.after(0.3)
    driven.peers_answer()
    driven.registry_renews(in_sync, standing=Standing.JOINING)
    driven.beats(A, in_sync)
    driven.core.replica.peer(A).failing[Replicate] = driven.now_s

    assert asks_to_be_listed(driven)
