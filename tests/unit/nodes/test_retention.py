"""Tests of nodes.retention."""

import pytest

from common.protocol.content import Message
from common.protocol.messages import Append, Appended
from tests.simulation.cluster import Simulation, ending_all

HOUR_MS = 3_600_000


def log_after(seconds, hours, *, clocks_h=(0, 0, 0), gb=0.0, text="", meanwhile=lambda _simulation: None):
    """The ages of the messages that are left at every node, some seconds after messages of these ages were stored.

    The nodes keep messages for a week, and their clocks are ahead by `clocks_h`.
    """
    with ending_all():
        simulation = Simulation(1, nodes=len(clocks_h))
        simulation.retention_gb = gb
        simulation.start()
        ages = {simulation.new_id(int(age * HOUR_MS)): age for age in hours}
        simulation.ask(Append(entries=tuple(Message(message_id, text) for message_id in ages)), Appended)
        for node, ahead_h in zip(simulation.nodes.values(), clocks_h, strict=True):
            node.ahead_ms = ahead_h * HOUR_MS
        meanwhile(simulation)
        simulation.pass_time(seconds)
        (left,) = {tuple(sorted(node.disk.tables.entries)) for node in simulation.nodes.values()}
        assert [] == simulation.world.defects
        return [ages[message_id] for message_id in left]


@pytest.mark.parametrize(
    ("clocks_h", "left"),
    [
        ((0, 0, 0), [2]),
        ((0, 200, 200), [2]),
        ((0, 0, -200), [300, 169, 2]),
        ((200,), [169, 2]),  # without another clock, the time of the newest message counts
    ],
)
def test_a_message_is_removed_when_it_is_old_by_every_clock(clocks_h, left):
    """The age of a message is the time in its id."""
    assert left == log_after(5, [300, 169, 2], clocks_h=clocks_h)


def test_a_clock_that_is_wrong_for_a_moment_removes_nothing():
    """Even if all nodes have it, as on one host."""
    assert [2, 1] == log_after(2, [2, 1], clocks_h=(200, 200, 200))
    assert [] == log_after(5, [2, 1], clocks_h=(200, 200, 200))


@pytest.mark.parametrize("restarts", [False, True])
def test_a_lone_node_with_a_wrong_clock_removes_nothing_young(restarts):
    """Its facade shares the clock, and its decisions would reach the other disks when they return."""
    with ending_all():
        simulation = Simulation(1)
        simulation.start()
        assert simulation.written("young", within_s=2)
        lone, *others = simulation.nodes.values()
        simulation.pass_time(1)
        for node in others:
            node.kill()
        simulation.pass_time(1)
        lone.ahead_ms = 200 * HOUR_MS
        if restarts:
            lone.kill()
            lone.start()
        entries = (
            Message(simulation.new_id(-lone.ahead_ms), "ahead"),
            Message(simulation.new_id(lone.ahead_ms), "old"),
        )
        simulation.ask(Append(entries=entries), Appended)
        simulation.pass_time(8)
        assert ["young", "ahead"] + ["old"] * restarts == lone.disk.tables.texts


def test_the_oldest_messages_are_removed_until_the_size_fits():
    """Messages of the last minute stay, however small the limit is."""
    assert [7, 0.01, 0] == log_after(1, [9, 8, 7, 0.01, 0], gb=210_000 / 1e9, text="x" * 60_000)
    assert [0.01, 0] == log_after(1, [9, 8, 7, 0.01, 0], gb=1e-7)


def test_a_failed_removal_is_logged_and_retried(logged):
    """The log has the reason, and retention keeps running."""

    def fill_disks(simulation):
        simulation.room(0, *simulation.nodes)
        simulation.pass_time(1)
        simulation.room(None, *simulation.nodes)

    assert [0] == log_after(8, [9, 0], gb=1e-7, meanwhile=fill_disks)
    assert any("full" in line["reason"] for line in logged if "could not be removed" in line["event"])
