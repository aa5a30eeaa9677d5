"""A cluster whose nodes are all slow keeps three copies, and keeps working; see tests.simulation.overload."""

import pytest

from common import ids
from common.protocol.replication import Verify
from tests.simulation import overload
from tests.simulation.test_schedules import A, B, C, started


def problems_of(fault, slow, commit_s=1.0, min_in_sync=1):
    return overload.run_with(1, fault, slow=slow, commit_s=commit_s, min_in_sync=min_in_sync).problems


def test_repeated_batches_write_nothing_and_get_nobody_fenced():
    assert [] == problems_of(overload.nothing_fails, "processors")


@pytest.mark.parametrize("min_in_sync", [1, 2])
def test_equally_slow_disks_stay_in_sync_and_refuse_no_post(min_in_sync):
    assert [] == problems_of(overload.nothing_fails, "disks", 2.0, min_in_sync)


def test_a_node_catches_up_although_the_clients_keep_all_slow_disks_busy():
    assert [] == overload.run(49).problems


def test_a_disk_that_hangs_just_after_a_slow_spell_is_soon_fenced():
    assert [] == problems_of(overload.a_disk_hangs_afterwards, "disks", 4.0)


def test_a_comparison_of_journals_copies_nothing_that_a_slow_disk_is_about_to_commit():
    simulation = started()
    for address, flush_s in {A: 1.0, B: 1.0, C: 4.0}.items():
        simulation.nodes[address].disk.slow_s = flush_s
    simulation.facades[0].write("in flight")
    simulation.pass_time(1.5)
    assert "in flight" in simulation.nodes[A].disk.tables.texts

    assert 0 == simulation.reply_of(C, Verify(until=ids.last_id(simulation.now_ms()))).repaired


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, 12, 24])
def test_no_seed_breaks_a_promise(first):
    """`python -m tests.simulation.run --slow` runs many seeds."""
    results = map(overload.run, range(first, first + 12))

    assert {} == {result.seed: result.problems for result in results if result.problems}
