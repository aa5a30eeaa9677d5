"""Tests of registry.in_sync_replicas, with a clock that the tests move."""

import pytest

from common.protocol.replication import (
    NO_SET,
    Admit,
    Bootstrap,
    Identity,
    InSyncSet,
    Member,
    Standing,
)
from common.protocol.requests_and_replies import LEASE_S
from registry import in_sync_replicas
from registry.in_sync_replicas import FIRST_RENEWALS_S, LEAD_RECORDS, STANDSTILL_S, STARTING_S
from tests.support.in_sync_sets import INCARNATIONS, STEP_S, A, B, C, D, World, identity, member, set_of


@pytest.fixture
def world():
    """A registry that has just started."""
    return World()


@pytest.fixture
def three(world):
    """A registry that lists A, B and C, in term 5."""
    for address in (A, B, C):
        world.renew(address, set_of(5, A, B, C))
    assert (A, B, C) == world.registry.listed()
    return world


# The start


def test_a_starting_registry_waits_for_all_members_of_the_set(world):
    """Until then it answers `starting`, since one replica may hold a set that the others have replaced."""
    held = set_of(5, A, B, C)
    for address in (A, B):
        assert Standing.STARTING is world.renew(address, held).standing
        assert world.registry.listed() is None
    renewed = world.renew(C, held)
    assert Standing.LISTED == renewed.standing
    assert held == renewed.in_sync
    assert (A, B, C) == renewed.live
    assert (A, B, C) == world.registry.listed()


def test_a_starting_registry_waits_for_a_missing_member_for_one_lease(world):
    """A member that has not renewed by then is not listed."""
    held = set_of(5, A, B, C)
    world.wait(STARTING_S - STEP_S, A, B, held=held)
    assert world.registry.listed() is None
    world.wait(2 * STEP_S, A, B, held=held)
    assert (A, B) == world.registry.listed()


def test_a_starting_registry_takes_the_newest_set(world):
    """A replica that holds an older set gets the newest one in reply."""
    world.renew(A, set_of(6, A, B))
    world.renew(C, set_of(5, A, B, C))
    world.renew(B, set_of(6, A, B))
    assert (A, B) == world.registry.listed()
    renewed = world.renew(C, set_of(5, A, B, C))
    assert Standing.OUTSIDE == renewed.standing
    assert set_of(6, A, B) == renewed.in_sync


def test_a_start_without_any_set_takes_one_heartbeat(world):
    """Afterwards replicas may found the first set."""
    world.renew(A, ready=False)
    world.wait(FIRST_RENEWALS_S - 0.1)
    assert Standing.STARTING is world.renew(A, ready=False).standing
    world.wait(0.2)
    assert Standing.OUTSIDE is world.renew(A, ready=False).standing
    assert () == world.registry.listed()


def test_a_starting_registry_changes_nothing(world):
    """It neither fences, nor admits, nor lets a set be founded."""
    world.renew(A, set_of(5, A, B))
    for reply in (world.fence(A, B), world.admit(A, D), world.found(A)):
        assert Standing.STARTING == reply.standing
        assert NO_SET == reply.in_sync
        assert () == reply.live


def test_a_registry_that_stood_still_starts_again(three):
    """What it knew may be outdated, and renewals that waited in the meantime are for the former start."""
    before = three.registry.id
    three.now_s += STANDSTILL_S + 0.1
    assert three.registry.listed() is None
    assert before != three.registry.id
    assert Standing.STARTING is three.renew(A, set_of(5, A, B, C), start=before).standing
    for address in (A, B, C):
        three.renew(address, set_of(5, A, B, C))
    assert (A, B, C) == three.registry.listed()


# Leases


def test_a_member_whose_lease_lapsed_is_not_listed(three):
    """The set itself stays the same until a member has the missing one fenced."""
    held = set_of(5, A, B, C)
    three.wait(LEASE_S + STEP_S, A, B, held=held)
    assert (A, B) == three.registry.listed()
    assert held == three.registry.in_sync
    three.renew(C, held)
    assert (A, B, C) == three.registry.listed()


def test_a_member_that_is_not_ready_is_not_listed(three):
    """A member that is leaving, or not ready yet, still belongs to the set."""
    three.renew(B, set_of(5, A, B, C), ready=False)
    assert (A, C) == three.registry.listed()


def test_another_process_at_the_same_address_is_another_replica(three):
    """Another incarnation is outside the set, since it may have lost its disk."""
    renewed = three.renew(C, set_of(5, A, B, C), incarnation=33)
    assert Standing.OUTSIDE is renewed.standing
    assert (A, B) == three.registry.listed()


def test_only_known_nodes_are_remembered_and_their_number_is_limited(world, monkeypatch):
    """With keys an address without one is unknown, and the leases take a limited amount of memory."""
    monkeypatch.setattr(in_sync_replicas, "REPLICAS", 3)
    world.renew("stranger:1", ready=False)
    assert {} == world.registry.leases
    for number in range(4):
        world.renew(f"h:{number}", ready=False)
    assert 3 == len(world.registry.leases)
    world.wait(2 * LEASE_S + STEP_S)
    world.renew("h:new", ready=False)  # lapsed leases make room
    assert ["h:new"] == list(world.registry.leases)


def test_the_term_is_kept_when_all_leases_have_lapsed(three):
    """No replica is listed, and a later set must have a higher term."""
    three.wait(2 * LEASE_S + STARTING_S)
    assert () == three.registry.listed()
    assert 5 <= three.registry.in_sync.term


# Fences


def test_a_member_can_fence_others(three):
    """The set without them has the next term, and their next renewals say that they are outside."""
    renewed = three.fence(A, B, C)
    assert Standing.LISTED == renewed.standing
    assert set_of(6, A) == renewed.in_sync
    assert (A,) == renewed.live
    assert (A,) == three.registry.listed()
    late = three.renew(B, set_of(5, A, B, C))
    assert Standing.OUTSIDE == late.standing
    assert set_of(6, A) == late.in_sync
    assert (A,) == three.registry.listed()


def test_a_replica_outside_the_set_fences_nobody(three):
    """Neither a stranger nor a replica that was fenced itself can fence a member."""
    three.renew(D)
    assert Standing.OUTSIDE == three.fence(D, A).standing
    assert 5 == three.registry.in_sync.term
    three.fence(A, B)
    assert Standing.OUTSIDE is three.fence(B, A).standing
    assert (A, C) == three.registry.listed()


def test_fencing_a_replica_twice_changes_nothing(three):
    """Several members may ask for the same fence at once, and the term rises once."""
    for asking in (A, B, A):
        assert set_of(6, A, B) == three.fence(asking, C).in_sync


def test_the_set_outlives_its_last_member(three):
    """No replica is listed, and the first one that returns finds the term of the set."""
    three.fence(A, B, C)
    three.fence(A, A)
    assert three.registry.listed() is None
    three.wait(FIRST_RENEWALS_S + STEP_S)
    assert () == three.registry.listed()
    assert 6 == three.registry.in_sync.term


# Joining


def test_a_member_admits_a_joiner_which_then_has_itself_listed(three):
    """Between the two steps the joiner confirms records, and clients are not sent to it."""
    three.fence(A, C)
    three.renew(C, set_of(5, A, B, C), ready=False)
    joining = InSyncSet(7, (member(A), member(B), member(C, since=7, listed=False)))
    assert joining == three.admit(B, C).in_sync
    renewed = three.renew(C, joining, ready=False)
    assert Standing.JOINING == renewed.standing
    assert (A, B) == renewed.live

    listed = InSyncSet(8, (member(A), member(B), member(C, since=7)))
    admitted = three.admit(C, C)
    assert Standing.LISTED == admitted.standing
    assert listed == admitted.in_sync
    three.renew(C, listed)
    assert (A, B, C) == three.registry.listed()


def test_only_a_listed_member_admits_a_joiner(three):
    """A replica outside the set cannot admit itself, and a joiner admits nobody else."""
    three.renew(D)
    assert Standing.OUTSIDE is three.admit(D, D).standing
    three.fence(A, C)
    three.admit(A, C)
    before = three.registry.in_sync
    assert before == three.admit(C, D).in_sync
    assert before == three.admit(A, C).in_sync  # C is joining already


def test_a_member_replaces_its_own_incarnation(three):
    """The only replica that is left stays listed when it begins a new incarnation after a full disk."""
    three.fence(A, B, C)
    renewed = three.registry.admit(Admit(node=A, incarnation=INCARNATIONS[A], joiner=Identity(A, 11)))
    assert InSyncSet(7, (Member(A, 11, 7, True),)) == renewed.in_sync


# Founding


def test_a_set_is_founded_only_if_no_member_has_a_lease(three):
    """Otherwise its founders would lack what the listed replicas acknowledge afterwards."""
    assert set_of(5, A, B, C) == three.found(D).in_sync
    three.wait(2 * LEASE_S + STARTING_S)
    for address in (C, D):
        three.renew(address, set_of(5, A, B, C), ready=False)
    founded = three.found(C, D, term=7).in_sync
    assert InSyncSet(8, (member(C, since=8), member(D, since=8))) == founded
    for address in (C, D):
        three.renew(address, founded)
    assert (C, D) == three.registry.listed()


def test_a_set_is_not_founded_twice(world):
    """Of two replicas that both want to found a set, the second one gets the first set and joins it."""
    world.wait(FIRST_RENEWALS_S + STEP_S)
    founded = world.found(A, B).in_sync
    assert founded == world.found(C).in_sync
    world.renew(A, founded)
    world.wait(FIRST_RENEWALS_S + STEP_S, A, held=founded)
    assert founded == world.found(C).in_sync


# Several registries, and splits


def test_a_registry_adopts_a_newer_set_of_a_member(three):
    """Another registry has decided about it, and an older set that another member still holds changes nothing."""
    newer = set_of(6, A, B)
    assert newer == three.renew(A, newer).in_sync
    assert newer == three.renew(B, set_of(5, A, B, C)).in_sync
    assert (A, B) == three.registry.listed()


def test_the_larger_side_of_a_split_stays(three):
    """The single replica on the other side gets a higher term than its own, and leaves."""
    alone, both = set_of(6, A), set_of(6, B, C)
    three.renew(A, alone)
    assert (A,) == three.registry.listed()
    three.renew(B, both)
    won = three.renew(C, both)
    assert Standing.LISTED == won.standing
    assert set_of(7, B, C) == won.in_sync
    lost = three.renew(A, alone)
    assert Standing.OUTSIDE == lost.standing
    assert 7 == lost.in_sync.term
    three.renew(B, set_of(7, B, C))
    assert (B, C) == three.registry.listed()


def test_the_smaller_side_of_a_split_leaves_whatever_its_term(three):
    """If it has fenced more often, the term of the larger side is raised above its term."""
    both = set_of(6, B, C)
    for address in (B, C):
        three.renew(address, both)
    lost = three.renew(A, set_of(9, A))
    assert Standing.OUTSIDE == lost.standing
    assert set_of(10, B, C) == lost.in_sync
    assert (B, C) == three.registry.listed()


def test_of_two_equal_sides_of_a_split_the_first_stays(world):
    """Both have what was acknowledged before the split, and the second one joins again."""
    for address in (A, B):
        world.renew(address, set_of(5, A, B))
    world.renew(A, set_of(6, A))
    lost = world.renew(B, set_of(6, B))
    assert Standing.OUTSIDE == lost.standing
    assert set_of(7, A) == lost.in_sync


@pytest.mark.parametrize("order", [(A, B, C), (B, C, A)])
@pytest.mark.parametrize(
    ("lead", "min_in_sync", "winners"), [(LEAD_RECORDS, 1, (A,)), (LEAD_RECORDS - 1, 1, (B, C)), (10**6, 2, (B, C))]
)
def test_the_smaller_side_of_a_split_stays_if_it_has_acknowledged_far_more(order, lead, min_in_sync, winners):
    world = World(min_in_sync=min_in_sync)
    for address in order * 2:
        if address == A:
            world.renew(A, set_of(6, A), records=50 + lead)
        else:
            world.renew(address, set_of(6, B, C), records=50)

    assert winners == world.registry.listed()


def test_the_unacknowledged_records_of_a_fenced_replica_win_nothing(world):
    world.renew(C, set_of(9, C), records=50)
    world.renew(A, set_of(6, A, B), records=10**6)

    assert (C,) == world.registry.listed()


def test_a_larger_side_has_one_heartbeat_to_renew(three):
    """The first of its replicas is not sent away while the others may be about to renew."""
    three.renew(A, set_of(6, A))
    both = set_of(6, B, C)
    waiting = three.renew(B, both)
    assert Standing.OUTSIDE == waiting.standing
    assert set_of(6, A) == waiting.in_sync
    three.wait(FIRST_RENEWALS_S + STEP_S, A, held=set_of(6, A))
    assert set_of(7, A) == three.renew(B, both).in_sync


def test_a_joiner_fences_nobody(three):
    three.fence(A, C)
    before = three.admit(A, C).in_sync

    assert before == three.fence(C, A).in_sync


def test_a_joiner_is_not_listed_by_a_request_from_before_its_last_admission(three):
    """It lacks what was acknowledged while it was fenced."""
    for _ in range(2):
        three.fence(A, C)
        three.admit(A, C)
    late = Admit(node=C, incarnation=INCARNATIONS[C], joiner=identity(C), since=7)

    assert Standing.JOINING is three.registry.admit(late).standing


def test_a_joiner_is_admitted_in_a_term_above_its_own(three):
    """Otherwise it would not adopt the set."""
    three.renew(D, set_of(20, D), ready=False)

    assert 21 == three.admit(A, D).in_sync.term


def test_a_new_set_is_not_replaced_before_its_founders_could_renew(three):
    three.wait(2 * LEASE_S + STARTING_S)
    three.renew(A, ready=False)
    founded = three.found(A).in_sync

    assert founded == three.found(D).in_sync


def test_a_renewal_for_an_earlier_start_of_the_registry_gives_no_lease(world):
    world.renew(A, set_of(5, A), start=world.registry.id + 1)

    assert {} == world.registry.leases


@pytest.mark.parametrize(("term", "listed"), [(4, ()), (5, (A,))])
def test_after_all_leases_have_lapsed_only_a_member_of_the_last_set_brings_it_back(three, term, listed):
    """A replica with a lower term was fenced, and lacks acknowledged records."""
    three.wait(2 * LEASE_S + STARTING_S)
    three.renew(A, set_of(term, A, B, C))

    assert listed == three.registry.listed()


def test_of_two_sets_of_one_term_a_registry_keeps_its_own_while_a_ready_replica_holds_it(three):
    other = set_of(5, A, B)
    assert set_of(5, A, B, C) == three.renew(A, other).in_sync

    three.renew(C, set_of(5, A, B, C), ready=False)
    assert other == three.renew(B, other).in_sync


def test_the_larger_side_of_a_split_keeps_a_higher_term(three):
    three.renew(A, set_of(6, A))
    three.renew(B, set_of(9, B, C))

    assert set_of(9, B, C) == three.renew(C, set_of(9, B, C)).in_sync


def test_a_replica_whose_lease_has_lapsed_does_not_count_for_its_side_of_a_split(three):
    alone, both = set_of(6, A), set_of(6, B, C)
    three.renew(A, alone)
    three.renew(B, both)
    three.wait(LEASE_S + STEP_S, A, held=alone)

    assert (A,) == three.renew(C, both).live


def test_a_registry_that_stood_still_changes_nothing_for_the_members_of_its_old_set(three):
    three.now_s += STANDSTILL_S + 0.1

    assert set_of(5, A, B, C) == three.fence(A, B).in_sync
    assert set_of(5, A, B, C) == three.admit(A, D).in_sync


def test_a_repeated_request_to_be_listed_changes_nothing(three):
    assert set_of(5, A, B, C) == three.admit(A, A).in_sync


def test_no_set_is_founded_without_members(world):
    world.wait(FIRST_RENEWALS_S + STEP_S)

    assert NO_SET == world.registry.bootstrap(Bootstrap(node=A, incarnation=1, term=3, members=())).in_sync


def test_a_full_registry_still_renews_the_leases_that_it_has(three, monkeypatch):
    monkeypatch.setattr(in_sync_replicas, "REPLICAS", 3)
    three.wait(LEASE_S + STEP_S, A, B, C, held=set_of(5, A, B, C))

    assert (A, B, C) == three.registry.listed()


def test_a_set_counts_only_from_one_of_its_members(three):
    assert set_of(5, A, B, C) == three.renew(D, set_of(9, A, B)).in_sync


def test_a_newer_set_that_only_adds_a_replica_is_no_split(three):
    larger = set_of(6, A, B, C, D)

    assert larger == three.renew(D, larger).in_sync


def test_a_member_of_both_sets_shows_that_the_newer_one_is_no_split(three):
    newer = set_of(6, A, D)

    assert newer == three.renew(A, newer).in_sync


def test_an_older_side_of_a_split_does_not_change_the_term(three):
    for address in (B, C):
        three.renew(address, set_of(8, B, C))

    assert set_of(8, B, C) == three.renew(A, set_of(6, A)).in_sync


def test_each_larger_side_gets_its_own_time_to_renew(three):
    three.renew(A, set_of(6, A))
    three.renew(B, set_of(6, B, C))
    three.wait(FIRST_RENEWALS_S + STEP_S, A, held=set_of(6, A))

    assert set_of(6, A) == three.renew(B, set_of(7, B, D)).in_sync
