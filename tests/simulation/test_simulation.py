"""Runs of the simulator with random faults. `make simulate` runs hundreds, and replays one with FIRST=seed SEEDS=1."""

import pytest

from tests.simulation.run import run_seed
from tests.support.processes import run_program

SEEDS = (24, 25, 26, 28)  # each storage (seed % 3); the archive with both segment sizes, and with and without topics
REPLAYED = 25  # has an archive
LIGHT = 24  # Reads of its tiny segments cost much, so it gets a light load.


@pytest.mark.sampled
@pytest.mark.parametrize("seed", [203, 207])
def test_a_few_seeds_break_no_promise(seed):
    """The quick form of the next test: with topics, and with segments."""
    assert [] == run_seed(seed, light=True).problems


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_no_seed_breaks_a_promise(seed):
    """Processes die, hang and stand still, networks split, disks fill up and are lost, and the bucket fails."""
    result = run_seed(seed, light=seed == LIGHT)

    assert [] == result.problems
    assert result.acknowledged
    assert result.reads > 1
    assert bool(result.archive["uploads"]) == (seed % 3 == 1)
    if seed % 4 == 0 and not result.archive["uploads"]:  # a failing bucket may get too few objects for a merge
        assert result.sets, "tiny segments must be merged into sets of runs"
    if seed == REPLAYED:
        assert result == run_seed(seed), "two runs of a seed must be the same to the last request"


@pytest.mark.slow
def test_the_program_runs_a_seed():
    ended = run_program("tests.simulation.run", "--light", "--first", "2", "--seeds", "1", timeout_s=300)

    assert ended.stdout.startswith("0 of 1 runs broke a promise"), ended.stdout + ended.stderr
