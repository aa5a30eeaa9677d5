"""Which replicas serve when they cannot compare their journals: the registry ranks them by their lineages."""

import pytest

from common.protocol.replication import NO_SET, Bootstrap, InSyncSet, Lineage, Renew
from common.protocol.requests_and_replies import LEASE_S
from registry.in_sync_replicas import FIRST_RENEWALS_S
from tests.support.in_sync_sets import INCARNATIONS, A, B, C, World, identity, member, set_of

WITHOUT_B = Lineage(term=5, written_term=3, records=10, passed_over=((B, 3),))  # of A, which has been idle since
AHEAD = Lineage(term=4, written_term=4, records=10)


def renew(world, address, lineage, held=NO_SET):
    request = Renew(
        node=address,
        incarnation=INCARNATIONS[address],
        registry=world.registry.id,
        in_sync=held,
        ready=bool(held.members),
        lineage=lineage,
    )
    return world.registry.renew(request)


def serving(lineage=WITHOUT_B):
    """A registry that lists only A."""
    world = World()
    renew(world, A, lineage, set_of(5, A))
    return world


@pytest.mark.parametrize(
    ("of_member", "of_other", "is_contested"),
    [
        pytest.param(WITHOUT_B, AHEAD, True, id="it has written later, and the member was idle"),
        pytest.param(WITHOUT_B._replace(passed_over=()), AHEAD, False, id="it was not passed over"),
        pytest.param(WITHOUT_B, Lineage(4, 3, records=99), False, id="its further records are unacknowledged"),
        pytest.param(WITHOUT_B._replace(written_term=5), AHEAD, False, id="both have written as many"),
        pytest.param(WITHOUT_B._replace(written_term=5), AHEAD._replace(records=11), True, id="it has written more"),
        pytest.param(WITHOUT_B, AHEAD._replace(passed_over=((A, 2),)), False, id="it has missed writes"),
        pytest.param(WITHOUT_B, AHEAD._replace(passed_over=((A, 3),)), True, id="it has left an idle member behind"),
        pytest.param(WITHOUT_B, AHEAD._replace(passed_over=((C, 2),)), True, id="it has left another one behind"),
        pytest.param(WITHOUT_B, AHEAD._replace(term=0), False, id="it was not listed"),
    ],
)
def test_a_set_is_contested_by_a_replica_that_lacks_fewer_acknowledged_records(of_member, of_other, is_contested):
    assert is_contested == renew(serving(of_member), B, of_other).contested


def test_a_replica_contests_a_set_only_while_it_has_a_lease():
    world = serving()
    renew(world, B, AHEAD)
    for _ in range(4):
        world.wait(LEASE_S / 4 + 0.01)
        reply = renew(world, A, WITHOUT_B, set_of(5, A))

    assert not reply.contested


def test_the_outranking_replica_replaces_the_set_whose_members_then_cannot_bring_it_back():
    world = serving()
    renew(world, B, AHEAD)
    founded = world.found(B).in_sync
    assert [B] == [each.address for each in founded.members]

    assert founded == renew(world, A, WITHOUT_B, set_of(5, A)).in_sync


@pytest.mark.parametrize(("of_other", "is_founded"), [(AHEAD, False), (Lineage(3, 3), True)])
def test_no_set_is_founded_while_a_running_replica_outranks_its_founders(of_other, is_founded):
    world = World()
    world.wait(FIRST_RENEWALS_S + 0.1)
    renew(world, B, of_other)
    request = Bootstrap(node=A, incarnation=INCARNATIONS[A], term=5, members=(identity(A),), lineage=WITHOUT_B)

    assert is_founded == bool(world.registry.bootstrap(request).in_sync.members)


@pytest.mark.parametrize(("since", "listed"), [(6, B), (1, A)])
def test_a_registry_follows_a_takeover_that_another_has_allowed_but_not_an_old_set(since, listed):
    reply = renew(serving(), B, AHEAD, InSyncSet(6, (member(B, since=since),)))

    assert (listed,) == reply.live


def test_a_replaced_set_does_not_return_as_the_larger_side_of_a_split():
    world, replaced = World(), set_of(5, A, C)
    for address in (A, C):
        renew(world, address, WITHOUT_B, replaced)
    renew(world, B, AHEAD)
    founded = world.found(B).in_sync
    renew(world, B, AHEAD, founded)

    assert founded == renew(world, A, WITHOUT_B, replaced).in_sync


@pytest.mark.parametrize(
    ("of_second", "of_other", "is_contested"),
    [
        pytest.param(None, AHEAD, True, id="one reports no lineage"),
        pytest.param(WITHOUT_B._replace(passed_over=((B, 4),)), AHEAD, True, id="the earliest term without it counts"),
        pytest.param(WITHOUT_B._replace(written_term=5), AHEAD, False, id="the latest write counts"),
        pytest.param(Lineage(5, 5, records=20), AHEAD._replace(records=15), False, id="the most records count"),
    ],
)
def test_a_challenger_is_compared_with_all_members_together(of_second, of_other, is_contested):
    world = World()
    renew(world, A, WITHOUT_B, set_of(5, A, C))
    renew(world, C, of_second, set_of(5, A, C))

    assert is_contested == renew(world, B, of_other).contested


def test_only_a_replica_that_was_passed_over_and_reports_its_lineage_contests_a_set():
    assert not renew(serving(), C, AHEAD).contested
    assert not renew(serving(), B, None).contested


@pytest.mark.parametrize(("term", "next_term"), [(5, 6), (9, 9)])
def test_a_takeover_gets_a_term_above_the_replaced_set_which_does_not_return(term, next_term):
    world, replaced = World(), set_of(5, A, C)
    for address in (A, C):
        renew(world, address, WITHOUT_B, replaced)
    founders = (member(B, since=term),)

    assert InSyncSet(next_term, founders) == renew(world, B, AHEAD, InSyncSet(term, founders)).in_sync
    assert InSyncSet(next_term, founders) == renew(world, A, WITHOUT_B, replaced).in_sync


def test_a_set_is_no_takeover_unless_all_its_members_have_founded_it_and_the_sender_outranks():
    extended = InSyncSet(6, (member(B), member(C, since=6)))

    assert (A,) == renew(serving(), B, AHEAD, extended).live
    assert (A,) == renew(serving(), B, Lineage(3, 3), InSyncSet(6, (member(B, since=6),))).live
