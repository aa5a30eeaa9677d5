"""Tests of the ticks of nodes.replication.io_runtime, in the virtual time of the simulator."""

import itertools

import pytest

from common import ids
from common.protocol.log_message import Message
from nodes.replication.core.state_machine import Core
from nodes.replication.io_runtime import IDLE_S, TICK_S, Replicator
from tests.simulation.world import Network, Process, Wire, World
from tests.support.nodes.memory import MemoryJournal, MemoryTables

ALONE = "a:1"


class RecordingCore(Core):
    """A core that records its ticks and standstills, and says whether it is busy."""

    busy = False

    def __init__(self, *arguments, **named):
        super().__init__(*arguments, **named)
        self.ticks, self.stood_s = [], []

    def tick(self, now_s, *, late_s=0.0):
        del late_s
        self.ticks.append(round(now_s, 3))

    def stood_still(self, seconds, _now_s):
        self.stood_s.append(round(seconds, 3))


@pytest.fixture
def world():
    """A world with one replica, whose core it has as `core`, and its process."""
    world = World(1)
    process = Process(world)

    async def main():
        journal = MemoryJournal(MemoryTables(), itertools.count(1).__next__)
        world.core = RecordingCore(ALONE, journal.opened, [ALONE], now_s=0.0)
        replicator = Replicator(world.core, journal, Wire(Network(world), process, ALONE), [])
        world.wake = lambda: process.create_task(replicator.append([Message(ids.new_id(), "x")]))
        async with replicator.running():
            await process.create_future()

    def start():
        world.main = process.create_task(main())  # a loop refers to its tasks only weakly

    process.run(start)
    world.process = process
    world.run(0.0)
    yield world
    process.end()


@pytest.mark.parametrize(("busy", "pause_s"), [(True, TICK_S), (False, IDLE_S)])
def test_an_idle_core_is_ticked_less_often(world, busy, pause_s):
    """A core that waits for an answer must see its time-outs soon; an idle one is to use little CPU."""
    RecordingCore.busy = busy
    world.run(2.0)
    assert pause_s == pytest.approx(world.core.ticks[-1] - world.core.ticks[-2])


def test_the_next_tick_is_brought_forward_when_the_core_becomes_busy(world):
    """A request that an idle core sends is watched from then on."""
    RecordingCore.busy = False
    world.run(1.0)
    RecordingCore.busy = True
    world.process.run(world.wake)
    world.run(1.0 + TICK_S + 0.001)
    assert round(1.0 + TICK_S, 3) == world.core.ticks[-1]


def test_a_late_tick_is_a_standstill(world, logged):
    """The core first hears that it stood still; its tick follows when the messages of the meantime are handled."""
    RecordingCore.busy = True
    world.run(1.01)
    world.process.hang()
    world.run(2.0)
    ticks = len(world.core.ticks)
    world.process.resume(unnoticed=False)
    world.run(2.001)
    assert ticks + 1 == len(world.core.ticks)
    assert [0.95] == world.core.stood_s
    assert [("this process stood still", 0.95)] == [
        (line["event"], line["seconds"]) for line in logged if "seconds" in line
    ]
    world.run(2.06)
    assert ticks + 2 == len(world.core.ticks)
