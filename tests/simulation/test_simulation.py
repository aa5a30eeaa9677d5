"""Runs of the simulator with random faults. `make simulate` runs hundreds, and replays one with FIRST=seed SEEDS=1."""

from collections import Counter

import pytest

from tests.simulation.run import run_seed
from tests.support.processes import run_program

SEEDS = range(24)  # twice each combination of storage (seed % 3) and segment size (seed % 4)
WITH_ARCHIVE = SEEDS[1::3]
WITHOUT_ARCHIVE = [seed for seed in SEEDS if seed not in WITH_ARCHIVE]


@pytest.mark.parametrize("seed", [203, 207])
def test_a_few_seeds_break_no_promise(seed):
    """The quick form of the next test: with topics, and with segments."""
    assert [] == run_seed(seed, light=True).problems


@pytest.mark.slow
def test_no_seed_breaks_a_promise():
    """Processes die, hang and stand still, networks split, disks fill up and are lost."""
    results = [run_seed(seed) for seed in WITHOUT_ARCHIVE]

    assert {} == {result.seed: result.problems for result in results if result.problems}
    assert sum(result.acknowledged for result in results) > 60 * len(results)
    assert sum(result.reads for result in results) > 30 * len(results)


@pytest.mark.slow
def test_no_seed_with_an_archive_breaks_a_promise():
    """The bucket fails, too, while the archiver works."""
    results = [run_seed(seed) for seed in WITH_ARCHIVE]

    assert {} == {result.seed: result.problems for result in results if result.problems}
    jobs = sum((result.archive for result in results), Counter())
    assert {"uploads", "ranged reads", "rewrites", "swept objects"} <= jobs.keys()  # most runs have each of them


@pytest.mark.slow
def test_a_seed_replays_exactly():
    """Two runs of a seed with an archive are the same to the last request, and break no promise."""
    result = run_seed(7, light=True)

    assert result == run_seed(7, light=True)
    assert [] == result.problems
    assert result.archive["uploads"]


@pytest.mark.slow
def test_the_program_runs_a_seed():
    ended = run_program("tests.simulation.run", "--light", "--first", "2", "--seeds", "1", timeout_s=300)

    assert ended.stdout.startswith("0 of 1 runs broke a promise"), ended.stdout + ended.stderr
