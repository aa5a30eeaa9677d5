"""Tests of nodes.replication.core.state: version vectors, and what a replica knows about its peers."""

import pytest

from common.protocol.log_message import VectorEntry
from common.protocol.replication import Heartbeat, Join, Replicate
from nodes.replication.core.state import CALM_S, COMMITS, HOPS, Peer, Phase, Replica, merge, to_wire
from nodes.replication.core.state_machine import DEFAULT
from nodes.storage.value_types import Opened, covers
from tests.support.nodes.driven_core import INCARNATION, A, B, C, set_of, vector

DEAD = 9  # an incarnation whose process has ended
NOW_S = 100.0


def replica_with(peer):
    """Replica B in a set with A and C, and the peer at an address in the incarnation of the set."""
    replica = Replica(B, Opened(INCARNATION[B]), DEFAULT, NOW_S)
    replica.in_sync = set_of(5, A, B, C)
    found = replica.peer_of(peer, INCARNATION[peer])
    replica.members.append(found)
    return replica, found


@pytest.mark.parametrize(
    ("versions", "expected"), [({1: 2, 2: 1}, True), ({1: 3, 2: 1, 3: 1}, True), ({1: 2}, False), ({1: 1, 2: 9}, False)]
)
def test_a_vector_covers_another_if_no_entry_is_lower(versions, expected):
    """A missing entry counts as 0, and further origins do not matter."""
    assert expected == covers(versions, {1: 2, 2: 1, 4: 0})


def test_a_merge_only_raises_entries():
    """Reports may arrive in any order, and an older one takes nothing back."""
    versions = {1: 5, 2: 5}
    merge(versions, [(1, 4), (2, 6), (3, 1)])

    assert {1: 5, 2: 6, 3: 1} == versions


def test_a_message_may_carry_a_part_of_a_vector():
    """Only the chosen entries are sent, and an origin without an entry is left out."""
    assert (VectorEntry(1, 5), VectorEntry(2, 6)) == to_wire({1: 5, 2: 6})
    assert (VectorEntry(2, 6),) == to_wire({1: 5, 2: 6}, [2, 3])


def test_a_member_that_answers_in_time_is_no_suspect():
    """The oldest unanswered request counts, and `confirm_s` is the longest wait."""
    replica, peer = replica_with(A)
    assert not replica.why_suspect(peer)
    peer.unanswered = {1: NOW_S, 2: NOW_S + 1.0}
    replica.now_s = NOW_S + DEFAULT.confirm_s
    assert not replica.why_suspect(peer)
    replica.now_s += 0.01

    assert replica.why_suspect(peer)


def test_a_member_that_refuses_records_is_a_suspect():
    """Failed answers count from the first of them; a read-only peer still answers heartbeats."""
    replica, peer = replica_with(A)
    peer.failing[Replicate] = NOW_S - DEFAULT.confirm_s - 0.01

    assert replica.why_suspect(peer)


def test_another_process_at_an_address_starts_without_reports():
    """It may have lost its disk, so what the former process reported is void; the same process keeps its reports."""
    replica, peer = replica_with(A)
    peer.vector, peer.sent, peer.complete = {DEAD: 3}, {DEAD: 3}, True
    assert {DEAD: 3} == replica.peer_of(A, INCARNATION[A]).vector

    assert peer is replica.peer_of(A, 99)
    assert 99 == peer.incarnation
    assert {} == peer.vector
    assert {} == peer.sent
    assert peer.complete is False


def test_a_member_gets_only_the_old_records_from_its_peers():
    """Each live member sends its own records, so a peer needs help with the records of dead incarnations only."""
    replica, peer = replica_with(A)
    replica.vector = {INCARNATION[B]: 4, INCARNATION[C]: 5, DEAD: 3, 8: 2}
    peer.vector = {8: 2}
    replica.add_missing_origins(peer)

    assert {DEAD} == peer.origins


def join_of(address, *, wants_records=True):
    incarnation = INCARNATION[address]
    return Join(
        node=address, incarnation=incarnation, in_sync=set_of(0), vector=(), wants_records=wants_records, can_serve=True
    )


def test_a_slow_answer_raises_the_expected_time_at_once_and_is_forgotten_after_a_calm_minute():
    peer = Peer(A)
    peer.record_latency(0.8, 0.0)
    assert 0.8 == peer.last_s
    assert pytest.approx(0.1) == peer.usual_s
    assert pytest.approx(1.7) == peer.likely_s

    peer.record_latency(0.1, CALM_S / 2)
    assert pytest.approx(0.9) == peer.likely_s
    peer.record_latency(0.1, 2 * CALM_S)
    assert pytest.approx(0.1) == peer.likely_s


@pytest.mark.parametrize(
    ("usual_s", "commit_s", "late_s", "timeout_s"),
    [
        pytest.param(0, 0, 0, DEFAULT.confirm_s, id="quick"),
        pytest.param(0.4, 0, 0, 0.4, id="slow peer"),
        pytest.param(0, 0.2, 0, COMMITS * 0.2, id="slow disk"),
        pytest.param(9, 9, 0.1, DEFAULT.confirm_max_s + HOPS * 0.1, id="only a busy machine exceeds the limit"),
    ],
)
def test_a_member_gets_more_time_if_it_or_this_replica_has_been_slow(usual_s, commit_s, late_s, timeout_s):
    replica, peer = replica_with(A)
    peer.usual_s, replica.commits.recent_s, replica.late_s = usual_s, commit_s, late_s

    assert pytest.approx(timeout_s) == replica.answer_timeout_s(peer)


@pytest.mark.parametrize(
    ("usual_s", "commit_s", "late_s", "is_suspect"),
    [(0.5, 0, 0, False), (0.6, 0, 0, True), (0.6, 0.1, 0.1, False), (0.8, 0.1, 0.1, True)],
)
def test_a_member_that_is_always_slow_is_a_suspect_unless_this_replica_is_as_slow(
    usual_s, commit_s, late_s, is_suspect
):
    replica, peer = replica_with(A)
    peer.usual_s, replica.commits.recent_s, replica.late_s = usual_s, commit_s, late_s
    peer.confirmation_s = usual_s

    assert is_suspect == bool(replica.why_suspect(peer))


def test_a_member_whose_disk_has_recovered_is_no_suspect_although_its_average_is_still_slow():
    replica, peer = replica_with(A)
    peer.usual_s, peer.confirmation_s = 2.0, 0.01

    assert "" == replica.why_suspect(peer)


def test_a_new_kind_of_failure_does_not_excuse_an_old_one():
    replica, peer = replica_with(A)
    peer.failing[Heartbeat] = NOW_S
    assert not replica.why_suspect(peer)

    peer.failing[Replicate] = NOW_S - 1
    assert replica.why_suspect(peer)


def test_the_wait_for_an_answer_begins_with_the_last_answer_of_its_kind():
    peer = Peer(A)
    peer.stored_s, peer.heard_s = 12.0, 15.0
    assert 0 == peer.waited_s(20.0)
    peer.unanswered = {1: 10.0}
    assert 5 == peer.waited_s(20.0)

    peer.in_flight = {1: "records"}
    assert 8 == peer.waited_s(20.0)


def test_a_lost_connection_ends_all_that_was_in_flight_but_keeps_what_the_peer_has():
    peer = Peer(A)
    peer.unanswered, peer.in_flight, peer.sent, peer.vector = {1: NOW_S}, {1: "records"}, {DEAD: 3}, {DEAD: 2}
    peer.loading, peer.part = True, 7
    peer.lost()

    assert {} == peer.unanswered == peer.in_flight == peer.sent
    assert not peer.loading
    assert 0 == peer.part
    assert {DEAD: 2} == peer.vector


@pytest.mark.parametrize(
    ("name", "reported"),
    {
        **dict.fromkeys(["loading", "left", "has_vector"], True),
        **dict.fromkeys(["join", "state", "lineage"], "message"),
        **dict.fromkeys(["join_s", "state_s", "agreed_s"], NOW_S),
        **dict.fromkeys(["watermark_sent", "watermark_wanted", "part"], 3),
        "origins": {DEAD},
        "target": {DEAD: 3},
        "asked": {DEAD: 3},
    }.items(),
)
def test_a_restarted_peer_is_treated_like_an_unknown_one(name, reported):
    peer = Peer(A)
    setattr(peer, name, reported)
    peer.restarted(99)

    assert getattr(Peer(A), name) == getattr(peer, name)


@pytest.mark.parametrize(
    ("name", "value"),
    [("phase", Phase.JOINING), ("phase", Phase.LEAVING), ("suspended", True), ("read_only", "full"), ("watermark", 1)],
)
def test_a_replica_needs_frequent_ticks_only_while_something_is_outstanding(name, value):
    replica, _peer = replica_with(A)
    replica.phase = Phase.READY
    assert not replica.busy

    setattr(replica, name, value)
    assert replica.busy


def test_each_request_is_awaited_under_its_own_number_and_only_records_take_room_in_the_window():
    replica, peer = replica_with(A)
    replica.phase = Phase.READY
    replica.heartbeat(peer)
    replica.heartbeat(peer)

    assert 2 == len(peer.unanswered)
    assert {send.number: NOW_S for send in replica.effects} == peer.unanswered
    assert {} == peer.in_flight
    assert replica.busy


def test_any_message_shows_that_the_process_of_a_peer_has_not_ended():
    replica, peer = replica_with(A)
    peer.refused = True

    assert not replica.note_alive(join_of(A)).refused


@pytest.mark.parametrize(
    ("silent_s", "can_serve"), [(2 * DEFAULT.heartbeat_s, True), (2.1 * DEFAULT.heartbeat_s, False)]
)
def test_a_replica_can_serve_only_while_a_registry_answers(silent_s, can_serve):
    replica, _peer = replica_with(A)
    replica.registry_s = NOW_S - silent_s

    assert can_serve == replica.report().can_serve


@pytest.mark.parametrize(
    ("wants_records", "ago_s", "source", "origins"),
    [
        pytest.param(True, 1.9, "", {DEAD, INCARNATION[A]}, id="joiner"),
        pytest.param(True, 2.1, "", set(), id="silent joiner"),
        pytest.param(False, 0, "", set(), id="joiner with another source"),
        pytest.param(False, 0, C, {DEAD}, id="source"),
    ],
)
def test_outside_the_set_only_a_joiner_that_asks_and_the_own_source_get_records(wants_records, ago_s, source, origins):
    replica, _member = replica_with(A)
    replica.vector, replica.source = {DEAD: 3, INCARNATION[A]: 1}, source
    peer = replica.peer(C)
    peer.join, peer.join_s = join_of(C, wants_records=wants_records), NOW_S - ago_s
    replica.add_missing_origins(peer)

    assert origins == peer.origins


@pytest.mark.parametrize(("phase", "has_lineage"), [(Phase.JOINING, False), (Phase.LEAVING, True)])
def test_a_leaving_replica_reports_its_lineage_only_while_it_serves(phase, has_lineage):
    replica, _peer = replica_with(A)
    replica.phase = phase
    assert replica.renewal(replica.in_sync).lineage is not None
    replica.leaving = True

    assert has_lineage == (replica.renewal(replica.in_sync).lineage is not None)


def test_a_report_tells_stored_records_from_uncommitted_ones_and_only_a_joiner_gets_the_old_ones():
    replica, peer = replica_with(A)
    replica.vector = {DEAD: 1, INCARNATION[A]: 2, INCARNATION[B]: 3}
    replica.pending = replica.vector | {INCARNATION[B]: 4, INCARNATION[C]: 1}
    replica.changed, replica.watermark = set(INCARNATION.values()), 2
    report = replica.report()

    assert dict(vector({A: 2, B: 3})) == dict(report.vector)
    assert dict(vector({B: 4, C: 1})) == dict(report.pending)
    assert 2 == report.watermark
    assert report.lineage is None
    assert replica.vector == dict(replica.report(peer).vector)
    assert 6 == replica.report(peer).lineage.records
    assert dict(report.vector) == dict(replica.recent_of(replica.pending))


def test_the_slowest_member_decides_how_many_records_are_unconfirmed():
    replica, quick = replica_with(A)
    slow = replica.peer(C)
    replica.members.append(slow)
    replica.pending, quick.vector, slow.vector = (dict(vector({B: upto})) for upto in (9, 8, 5))

    assert 4 == replica.unconfirmed()
