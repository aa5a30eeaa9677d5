"""Simulated schedules whose histories the checker judges."""

from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Appended
from tests.simulation.cluster import DEBUG, NODES, SHORT_LIVED
from tests.simulation.faults import Result, Run
from tests.simulation.world import both_ways

A, B, C = NODES[:3]


def slow_member(seed):
    """A commits late. It is read just after B has shown a message, and just after B has acknowledged one."""
    run = Run(seed)
    simulation = run.simulation
    at_b, at_a = simulation.facades
    run.network.cut(both_ways(at_b.address, A, C) + both_ways(at_a.address, B, C))
    _start(run)
    simulation.read(facade=0, within_s=5.0)  # each facade finds its node
    simulation.read(facade=1, within_s=5.0)
    run.nodes[A].disk.slow_s = 0.12
    for number in range(10):
        at_b.write(f"c0-{2 * number}")
        simulation.pass_time(0.02)
        simulation.read(facade=0, within_s=5.0)
        simulation.read(facade=1, within_s=5.0)
        simulation.until(run.idle, 5.0, 0.01)
        simulation.written(f"c0-{2 * number + 1}", within_s=5.0)
        simulation.read(facade=1, within_s=5.0)
    return run


def late_arrivals(seed):
    """Retention overtakes the reader by position and is switched off; then more back-dated messages arrive."""
    run = Run(seed)
    simulation = run.simulation
    simulation.retention_gb = 1e-9
    _start(run)
    for numbers in (range(30), range(30, 60)):
        for number in numbers:
            run.lifecycle.begin(number)
        simulation.pass_time(3.0)
        simulation.retention_gb = 0
    assert simulation.history.cutoffs
    return run


def flood(seed):
    """Retention in DEBUG overtakes all readers. The other topics lose nothing, and their readers are told nothing."""
    run = Run(seed, topics=True)
    simulation = run.simulation
    simulation.debug_gb = 1e-6
    _start(run)
    for number in range(12):
        simulation.until(run.idle, 10.0, 0.01)
        simulation.facades[0].write(f"c0-{number}", topic=simulation.lasting_topics[number % 2])
    for number in range(12):
        message = Message(simulation.new_id(), f"{SHORT_LIVED}{number} {'x' * 300}", topic=DEBUG)
        simulation.ask(Append(entries=(message,), fresh=True), Appended)
    simulation.pass_time(2.0)
    assert simulation.history.cutoffs
    return run


def problems_of(schedule, seed=1):
    """The promises that a schedule has broken."""
    run, result = schedule(seed), Result(seed)
    run.heal()
    assert run.simulation.until(lambda: run.idle() and run.simulation.is_safe(), 30.0)
    run.judge(result)
    assert [] == run.world.defects
    return result.problems


def _start(run):
    run.simulation.start()
    run.poll(run.simulation.facades[0])
    run.simulation.until(run.idle, 10.0, 0.01)
