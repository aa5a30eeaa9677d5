"""After all nodes were down, a read names the nodes that may have acknowledged what it lacks, and no others."""

import pytest

from common.protocol.requests_and_replies import Page, Read
from tests.simulation.cluster import Node
from tests.support.simulation.stale_founders import ALL, FOUND_S, MISSED, A, B, C, serve_alone, started, write


def missing_at(simulation, address):
    page = simulation.reply_of(address, Read(after="", limit=1))
    assert isinstance(page, Page)
    return set(page.missing_nodes or ())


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


def test_a_log_is_complete_if_all_nodes_return():
    simulation = started()
    write(simulation, MISSED)
    serve_alone(simulation, *ALL)

    assert not any(missing_at(simulation, address) for address in ALL)
