"""Each fault that lasts, with each event beside it: the service must come back.

Two healthy replicas are left, or one complete one, and the fault never ends. Writes and reads work again within
`assemble_s` after the event, and nothing that was acknowledged is lost.
"""

import pytest

from nodes.replication.core.state_machine import DEFAULT
from tests.simulation.cluster import NODES, RARE_RETENTION_S, RETENTION_S
from tests.simulation.world import both_ways
from tests.support.simulation.steps import started

A, B, C = NODES[:3]
MARGIN_S = 6.0  # for a registry that starts, and for a client whose first attempts fail


def _full(simulation):
    simulation.nodes[A].disk.room = 0


def _slow(seconds):
    return lambda simulation: setattr(simulation.nodes[A].disk, "slow_s", seconds)


def _clock(seconds):
    return lambda simulation: setattr(simulation.nodes[A], "ahead_ms", 1_000 * seconds)


def _apart(one, *others):
    """No message passes between one host and others; a registry is named by its number."""

    def cut(simulation):
        hosts = [simulation.registries[other].address if isinstance(other, int) else other for other in others]
        simulation.network.cut(both_ways(one, *hosts))

    return cut


def _one_way(one, other):
    return lambda simulation: simulation.network.cut([(one, other)])


NO_REGISTRY = "no registry runs"
CLOCK_AHEAD = "the clock of A is 8 days ahead"  # By that clock, all messages have expired.
FAULTS = {
    "the disk of A is full": _full,
    "a flush of A takes 0.12 s": _slow(0.12),
    "a flush of A takes 0.3 s": _slow(0.3),
    "a flush of A takes 2 s": _slow(2.0),
    "A reaches no registry": _apart(A, 0),
    "C reaches no registry": _apart(C, 0),
    "A and B do not reach each other": _apart(A, B),
    "B and C do not reach each other": _apart(B, C),
    "A reaches no peer": _apart(A, B, C),
    "what A sends does not reach B": _one_way(A, B),
    "what B sends does not reach A": _one_way(B, A),
    "A hangs": lambda simulation: simulation.nodes[A].hang(),
    "C hangs": lambda simulation: simulation.nodes[C].hang(),
    "A is dead": lambda simulation: simulation.nodes[A].kill(),
    "C is dead": lambda simulation: simulation.nodes[C].kill(),
    "the last registry reaches only C": lambda simulation: _apart(simulation.registries[-1].address, A, B)(simulation),
    NO_REGISTRY: lambda simulation: [one.kill() for one in simulation.registries],
    "the clock of A is 5 minutes behind": _clock(-300),
    CLOCK_AHEAD: _clock(8 * 86_400),
}


def _restart(*addresses, pause_s=0.5):
    """These nodes die at once, and start again, except those that were dead or hang."""

    def event(simulation):
        nodes = [node for node in map(simulation.nodes.get, addresses) if node.runs and not node.hung]
        for node in nodes:
            node.kill()
        simulation.pass_time(pause_s)
        for node in nodes:
            node.start()

    return event


def _in_turn(simulation):
    for address in NODES[:3]:
        _restart(address, pause_s=1.0)(simulation)
        simulation.until(simulation.is_safe, DEFAULT.assemble_s + MARGIN_S, 1.0)


def _registry_restarts(simulation):
    simulation.registries[0].kill()
    simulation.pass_time(1.0)
    simulation.registries[0].start()


def _commit_fails(simulation):
    simulation.nodes[B].disk.room = 0
    simulation.written("while B has no room", within_s=0.3)
    simulation.nodes[B].disk.room = None


EVENTS = {
    "a commit of B fails": _commit_fails,
    "A restarts": _restart(A),
    "A and B restart": _restart(A, B),
    "B and C restart": _restart(B, C),
    "all restart": _restart(A, B, C),
    "each restarts in turn": _in_turn,
    "the registry restarts": _registry_restarts,
    "all and the registry restart": lambda simulation: (_registry_restarts(simulation), _restart(A, B, C)(simulation)),
}
CALM_BEFORE = "the registry restarts"  # Its runs first check the fault without any event.
NEED_A_REGISTRY = {"all restart", "each restarts in turn"}  # it founds the next in-sync set


@pytest.mark.parametrize("registries", [1, 2])
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_that_lasts_stops_the_service_in_no_event(fault, registries):
    """Disks are full or slow, clocks wrong, links cut, while others restart: writes and reads work again."""
    events = EVENTS.keys() - (NEED_A_REGISTRY if fault == NO_REGISTRY else set())
    events = [event for event in events if registries in registry_counts(fault, event)]
    problems = {event: why_not_served(fault, event, registries) for event in sorted(events)}

    assert {} == {event: why for event, why in problems.items() if why}


def registry_counts(fault, event):
    """A fault of registries runs with one registry and with two if the event needs them. Other pairs alternate."""
    if "registry" in fault and (event in NEED_A_REGISTRY or "registry" in event):
        return (1, 2)
    return (1 + ([*FAULTS].index(fault) + [*EVENTS].index(event)) % 2,)


def is_written(simulation, within_s):
    """True if a write is acknowledged in time. It is refused at once while only a node with a slow clock is listed."""
    world, ends_s = simulation.world, simulation.world.now_s + within_s
    return simulation.until(lambda: simulation.written(f"at {world.now_s}", within_s=ends_s - world.now_s), within_s)


def why_not_served(fault, event, registries):
    """Why the service does not come back while the fault lasts; "" if it does."""
    simulation = started(registries=registries, retention_s=RETENTION_S if fault == CLOCK_AHEAD else RARE_RETENTION_S)
    assert simulation.written("before", within_s=1.0)
    FAULTS[fault](simulation)
    simulation.written("under the fault", within_s=3.0)
    problems = []
    if event == CALM_BEFORE and not is_written(simulation, DEFAULT.assemble_s + MARGIN_S):
        problems.append("no write before the event")
    EVENTS[event](simulation)
    if not is_written(simulation, DEFAULT.assemble_s + MARGIN_S):
        problems.append("no write")
    simulation.pass_time(2.0)
    texts = simulation.read(within_s=5.0)
    if texts is None:
        problems.append("no read")
    elif missing := [one.text for one in simulation.history.writes if one.outcome == "ok" and one.text not in texts]:
        problems.append(f"a read lacks {missing}")
    problems += [str(defect) for defect in simulation.world.defects]
    state = simulation.describe()
    simulation.close()
    return f"{', '.join(problems)}: {state}" if problems else ""
