"""A node with old data founds a set while the others are down. They return, and reach the registry but not it."""

from functools import partial

import pytest

from common.alerts import rules as alert_rules
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended
from nodes.replication.core.state_machine import DEFAULT
from tests.simulation import mutants
from tests.simulation.cluster import Disk, Node
from tests.simulation.run import run_seed
from tests.simulation.world import both_ways
from tests.support.simulation.stale_founders import ALL, FOUND_S, MISSED, A, B, C, serve_alone, started, write

TAKE_OVER_S = DEFAULT.contest_s + 3.0
FIRST_LASTING_SEED = 59


def isolate(simulation, address):
    """Cut a node off from its peers for good, and wait until they go on without it."""
    others = {*ALL} - {address}
    simulation.network.cut(both_ways(address, *sorted(others)))
    assert simulation.until(lambda: others == simulation.listed(), 5.0)


def leave_unacknowledged(simulation, address, count):
    """Cut a node off from its peers just as it accepts some messages, and kill it before it has acknowledged them."""
    node = simulation.nodes[address]
    simulation.network.cut(both_ways(address, *sorted({*ALL} - {address})))
    entries = tuple(Message(simulation.new_id(), f"unacknowledged {number}") for number in range(count))
    node.process.run(node.process.create_task, node.service.handle(Append(entries=entries, fresh=True)))
    assert simulation.until(lambda: count == len(node.disk.tables.texts), 0.2, 0.01)
    node.kill()


def stays_listed(simulation, addresses):
    """True if the registry lists these nodes, and only them, for longer than any takeover needs."""
    return not simulation.until(lambda: addresses != simulation.listed(), 2 * TAKE_OVER_S)


def restart(simulation, host):
    host.kill()
    host.start()
    simulation.pass_time(5.0)


def evaluate_alerts(simulation):
    """Store more records about alerts than the founder lacks messages."""
    entries = tuple(Message(simulation.new_id(), "state", topic=alert_rules.TOPIC) for _ in range(2 * len(MISSED)))
    simulation.ask(Append(entries=entries, fresh=True), Appended)


MEANWHILE = {
    "it evaluates alerts": evaluate_alerts,
    "nothing": lambda _simulation: None,
    "it acknowledges less than it lacks": lambda simulation: write(simulation, ["on one disk"]),
    "it restarts": lambda simulation: restart(simulation, simulation.nodes[A]),
    "the registry restarts": lambda simulation: restart(simulation, simulation.registries[0]),
}


@pytest.mark.parametrize("meanwhile", MEANWHILE)
@pytest.mark.parametrize(("returning", "registries"), [((B, C), 1), ((C,), 2)])
def test_complete_nodes_take_over_from_a_stale_founder(meanwhile, returning, registries):
    """Reads have what was acknowledged without it. When the cut ends, nothing of either side is lost."""
    simulation = started(registries)
    isolate(simulation, A)
    write(simulation, MISSED)
    serve_alone(simulation, A)
    MEANWHILE[meanwhile](simulation)
    simulation.each(Node.start, *returning)
    simulation.pass_time(TAKE_OVER_S)

    assert MISSED == simulation.read(facade=1)
    assert stays_listed(simulation, {*returning})
    simulation.network.heal()
    simulation.each(Node.start, *({B, C} - {*returning}))
    assert simulation.becomes_safe(30.0)
    assert {write.text for write in simulation.history.writes} == simulation.read()


@pytest.mark.parametrize("registries", [1, 2])
def test_one_complete_node_takes_over_from_two_stale_ones(registries):
    """They do not return as the larger side of a split."""
    simulation = started(registries)
    simulation.each(Node.kill, A, B)
    write(simulation, MISSED)
    simulation.network.cut(both_ways(C, A, B))
    serve_alone(simulation, A, B)
    simulation.nodes[C].start()
    simulation.pass_time(TAKE_OVER_S)

    assert stays_listed(simulation, {C})
    assert MISSED == simulation.read(facade=1)


def test_complete_nodes_take_over_from_a_founder_with_an_empty_disk():
    """It has drawn another cluster id, so the registry drops it, and the others wait for it as for a dead one."""
    simulation = started()
    write(simulation, MISSED)
    simulation.nodes[A].kill()
    simulation.nodes[A].disk = Disk()
    simulation.network.cut(both_ways(A, B, C))
    serve_alone(simulation, A)
    simulation.each(Node.start, B, C)
    simulation.pass_time(TAKE_OVER_S + FOUND_S)

    assert MISSED == simulation.read(facade=1, within_s=5.0)


def test_unacknowledged_records_do_not_protect_a_stale_founder():
    """It has more records than the complete nodes, but has acknowledged none of them."""
    simulation = started()
    leave_unacknowledged(simulation, A, 20)
    write(simulation, MISSED)
    serve_alone(simulation, A)
    simulation.each(Node.start, B, C)
    simulation.pass_time(TAKE_OVER_S)

    assert stays_listed(simulation, {B, C})
    assert MISSED == simulation.read(facade=1)


def test_a_stale_node_does_not_found_a_set_while_a_complete_one_runs():
    """A and B start, and both wait for C in vain. A gives up first, and is never listed."""
    simulation = started()
    isolate(simulation, A)
    write(simulation, MISSED)
    simulation.each(Node.kill, *ALL)
    simulation.nodes[A].start()
    simulation.pass_time(DEFAULT.assemble_s / 2)
    simulation.nodes[B].start()

    assert simulation.until(simulation.listed, FOUND_S)
    assert {B} == simulation.listed()


def test_a_complete_node_that_never_founds_a_set_is_not_waited_for_for_ever():
    """B restarts again and again before its own wait for C is over."""
    simulation = started()
    isolate(simulation, A)
    write(simulation, MISSED)
    simulation.each(Node.kill, *ALL)
    simulation.nodes[A].start()
    for _ in range(6):
        restart(simulation, simulation.nodes[B])

    assert {A} == simulation.listed()


def test_a_founder_that_has_acknowledged_more_than_it_lacks_stays():
    """Neither side is complete, and a takeover would hide more than it brings back."""
    simulation = started()
    isolate(simulation, A)
    write(simulation, MISSED)
    serve_alone(simulation, A)
    write(simulation, [f"alone {number}" for number in range(2 * len(MISSED))])
    simulation.each(Node.start, B, C)

    assert stays_listed(simulation, {A})


def test_unacknowledged_records_give_no_right_to_take_over():
    """A has more records than B, which founds a set without it and has all that were acknowledged."""
    simulation = started()
    leave_unacknowledged(simulation, A, 20)
    write(simulation, MISSED)
    serve_alone(simulation, B)
    simulation.nodes[A].start()

    assert stays_listed(simulation, {B})


def test_nodes_with_a_higher_term_join_a_stale_founder_at_once():
    """There is no cut. The registry has forgotten their many sets, so the founder's term is far below theirs."""
    simulation = started()
    simulation.nodes[A].kill()
    for _ in range(4):
        restart(simulation, simulation.nodes[C])
    write(simulation, MISSED)
    simulation.each(Node.kill, B, C)
    restart(simulation, simulation.registries[0])
    serve_alone(simulation, A)
    simulation.each(Node.start, B, C)

    assert simulation.becomes_safe(3.0)
    assert MISSED == simulation.read()


def random_restarts_during_lasting_cuts():
    """Stops at the first seed that fails. About one in seven does, so the test outlives changes of the schedules."""
    for seed in range(FIRST_LASTING_SEED, FIRST_LASTING_SEED + 3 * 80, 3):  # those without segments are the cheapest
        problems = run_seed(seed, light=True, lasting=True).problems
        assert not any("a read lacks acknowledged messages" in problem for problem in problems)


@mutants.shown_by(
    {
        "a stale founder keeps out complete replicas": random_restarts_during_lasting_cuts,
        "a restart forgets who was passed over": partial(
            test_complete_nodes_take_over_from_a_stale_founder, "it restarts", (B, C), 1
        ),
        "more records alone give a rank": test_unacknowledged_records_give_no_right_to_take_over,
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
