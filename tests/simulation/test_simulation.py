"""Many runs of the simulator with random faults."""

import re

import pytest

from common.protocol.content import Message
from common.protocol.messages import Append, Appended
from tests.simulation.cluster import DEBUG, SHORT_LIVED
from tests.simulation.faults import Result, Run, run
from tests.support.processes import run_program

SEEDS = 60  # `make simulate` runs thousands


@pytest.mark.parametrize("seed", [201, 203, 204, 206])
def test_a_few_seeds_break_no_promise(seed):
    """The quick form of the next test."""
    assert [] == run(seed, light=True).problems


def problems_of_a_flood():
    """The broken promises of a run without faults, in which retention in DEBUG overtakes all readers."""
    flooded, result = Run(1, topics=True), Result(1)
    simulation, facade = flooded.simulation, flooded.simulation.facades[0]
    simulation.debug_gb = 1e-6
    simulation.start()
    flooded.poll(facade)
    for number in range(12):
        simulation.until(flooded.idle, 10.0, 0.01)
        facade.write(f"c0-{number}", topic=simulation.lasting_topics[number % 2])
    for number in range(12):
        message = Message(simulation.new_id(), f"{SHORT_LIVED}{number} {'x' * 300}", topic=DEBUG)
        simulation.ask(Append(entries=(message,), fresh=True), Appended)
    simulation.pass_time(2.0)
    flooded.judge(result)
    return result.problems + ["nothing has expired"] * (not simulation.history.cutoffs)


def test_a_flood_in_one_topic_breaks_no_promise():
    """The other topics lose nothing, and their readers are not told of a loss."""
    assert [] == problems_of_a_flood()


@pytest.mark.alone
def test_no_seed_breaks_a_promise():
    """Processes die, hang and stand still, networks split, disks fill up and are lost: no promise is broken.

    A seed that fails is named; `make simulate FIRST=seed SEEDS=1` replays it.
    """
    ended = run_program("tests.simulation.run", "--seeds", str(SEEDS), timeout_s=600)
    summary = r"^0 of (\d+) runs broke a promise; (\d+) writes acknowledged, (\d+) whole reads"
    counts = re.search(summary, ended.stdout, re.M)

    assert counts, ended.stdout + ended.stderr
    seeds, acknowledged, reads = map(int, counts.groups())
    assert seeds == SEEDS
    assert acknowledged > 60 * SEEDS  # seeds with an archive judge most of their writes apart from this history
    assert reads > 30 * SEEDS
    for kind in ("cuts by size", "merges", "ranged reads", "refused requests", "rewrites", "swept objects"):
        assert re.search(rf"in the bucket .*\b[1-9]\d* {kind}", ended.stdout)


@pytest.mark.slow
def test_a_seed_replays_exactly():
    """Two runs of a seed with an archive are the same to the last request, and break no promise."""
    result = run(7, light=True)

    assert result == run(7, light=True)
    assert [] == result.problems
    assert result.archive["uploads"]
