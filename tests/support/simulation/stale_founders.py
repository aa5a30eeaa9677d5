"""Steps for schedules in which a stale node founds the cluster again."""

from nodes.replication.core.state_machine import DEFAULT
from tests.simulation.cluster import NODES, RARE_RETENTION_S, Node, Simulation

ALL = A, B, C = NODES[:3]
FOUND_S = DEFAULT.assemble_s + 5.0  # within which a node serves without those that it waits for
MISSED = {f"missed {number}" for number in range(3)}


def started(registries=1):
    simulation = Simulation(1, registries=registries, retention_s=RARE_RETENTION_S)
    simulation.start()
    return simulation


def write(simulation, texts):
    for text in sorted(texts):
        assert simulation.written(text, within_s=5.0)


def serve_alone(simulation, *addresses):
    """Kill all nodes, and let some of them found a set."""
    simulation.each(Node.kill, *ALL)
    simulation.each(Node.start, *addresses)
    simulation.pass_time(FOUND_S)
    assert {*addresses} == simulation.listed()
