"""After all nodes were down, a read names the nodes that may have acknowledged what it lacks, and no others."""

import pytest

from common.protocol.requests_and_replies import Page, Read
from tests.simulation.cluster import RARE_RETENTION_S, Disk, Node, Simulation
from tests.support.simulation.stale_founders import ALL, FOUND_S, MISSED, A, B, C, serve_alone, started, write


def missing_at(simulation, address):
    page = simulation.reply_of(address, Read(after="", limit=1))
    assert isinstance(page, Page)
    return set(page.missing_nodes or ())


def is_isolated(simulation, address):
    return bool(simulation.reply_of(address, Read(after="", limit=1)).is_isolated)


def start(simulation, address):
    simulation.nodes[address].start()
    assert simulation.until(lambda: address in simulation.listed(), FOUND_S)
    simulation.pass_time(1.0)


def test_the_missing_nodes_outlast_a_restart_and_pass_to_a_joiner():
    simulation = started()
    simulation.each(Node.kill, A, B)
    write(simulation, MISSED)
    serve_alone(simulation, A)
    assert {B, C} == missing_at(simulation, A)

    serve_alone(simulation, A)
    assert {B, C} == missing_at(simulation, A)

    start(simulation, B)
    assert {C} == missing_at(simulation, A) == missing_at(simulation, B)

    serve_alone(simulation, B)
    assert {A, C} == missing_at(simulation, B)

    start(simulation, C)
    start(simulation, A)
    assert MISSED == simulation.read()
    assert not any(missing_at(simulation, address) for address in ALL)


def test_two_founders_both_name_the_third():
    simulation = started()
    serve_alone(simulation, A, B)

    assert {C} == missing_at(simulation, A) == missing_at(simulation, B)
    assert not is_isolated(simulation, A)
    assert not is_isolated(simulation, B)


def test_a_node_that_was_in_a_later_set_leaves_that_sets_members_missing():
    """A last knew only B. But B was then in sync with C, which has outlived it."""
    simulation = started()
    simulation.nodes[C].kill()
    write(simulation, ["with A and B"])
    simulation.nodes[A].kill()
    start(simulation, C)
    simulation.nodes[B].kill()
    write(simulation, MISSED)
    serve_alone(simulation, A)
    assert {B} == missing_at(simulation, A)

    start(simulation, B)
    assert {C} == missing_at(simulation, A) == missing_at(simulation, B)


@pytest.mark.parametrize("restarts", [False, True])
def test_the_survivor_of_two_kills_is_complete(restarts):
    simulation = started()
    simulation.each(Node.kill, A, B)
    write(simulation, MISSED)
    if restarts:
        serve_alone(simulation, C)

    assert not missing_at(simulation, C)
    assert not is_isolated(simulation, C)


def test_a_log_is_complete_if_all_nodes_return():
    simulation = started()
    write(simulation, MISSED)
    serve_alone(simulation, *ALL)

    assert not any(missing_at(simulation, address) for address in ALL)


def test_a_node_is_isolated_from_its_restart_alone_until_it_meets_another():
    simulation = started()
    for _restart in range(2):  # The second time, it was the last one in sync, but only with itself.
        serve_alone(simulation, A)
        assert is_isolated(simulation, A)

    start(simulation, B)
    assert not is_isolated(simulation, A)
    assert not is_isolated(simulation, B)

    simulation.nodes[B].kill()
    write(simulation, MISSED)
    serve_alone(simulation, A)
    assert {C} == missing_at(simulation, A)
    assert not is_isolated(simulation, A)


def test_the_first_node_of_a_new_cluster_may_be_incomplete_until_any_peer_has_joined():
    simulation = Simulation(1, retention_s=RARE_RETENTION_S)
    simulation.registries[0].start()
    for _restart in range(2):
        serve_alone(simulation, A)
        assert {B, C} == missing_at(simulation, A)
        assert not is_isolated(simulation, A)

    start(simulation, B)
    assert set() == missing_at(simulation, A) == missing_at(simulation, B)

    simulation.nodes[B].kill()
    write(simulation, MISSED)
    serve_alone(simulation, A)
    assert not missing_at(simulation, A)


def test_two_nodes_that_begin_together_are_complete():
    simulation = Simulation(1, retention_s=RARE_RETENTION_S)
    simulation.registries[0].start()
    serve_alone(simulation, A, B)

    assert set() == missing_at(simulation, A) == missing_at(simulation, B)


@pytest.mark.parametrize("history", ["last in sync", "stale", "has served while stale"])
def test_a_node_on_an_empty_disk_lacks_in_the_end_what_its_first_peer_lacks(history):
    simulation = started()
    survivor = B if history == "last in sync" else C
    simulation.each(Node.kill, *(address for address in ALL if address != survivor))
    write(simulation, MISSED)
    if history == "has served while stale":
        serve_alone(simulation, B)
    simulation.each(Node.kill, *ALL)
    simulation.nodes[A].disk = Disk()
    serve_alone(simulation, A)
    assert {B, C} == missing_at(simulation, A)
    assert not is_isolated(simulation, A)

    start(simulation, B)
    assert {survivor} - {B} == missing_at(simulation, A) == missing_at(simulation, B)
