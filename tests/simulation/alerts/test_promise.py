"""Seeds of `python -m tests.simulation.alerts`, with faults grouped so that none excuses what another must show."""

import pytest

from tests.simulation.alerts import faults, mutants
from tests.simulation.alerts.run import run

# The seed and the rounds of each run. A round costs more than the one before it, because the log has grown.
RUNS = {
    "operations": (
        0,
        [(faults.power_cut, faults.backfill), (faults.upgrade, faults.mute, faults.edit, faults.erasure)],
    ),
    "receivers": (1, [(faults.outage, faults.slow_receiver), (faults.takeover, faults.refusing_receiver)]),
    "broken parts": (2, [(faults.dead_receiver, faults.wrong_clock, faults.full_disk)]),
    "split": (4, [(faults.split,)]),
    "restore": (3, [(faults.restore, faults.wrong_clocks)]),
}


@pytest.mark.parametrize("name", RUNS)
def test_the_receivers_end_up_with_the_true_state_and_one_page_for_each_incident(name):
    assert [] == run(*RUNS[name])


def test_each_planted_fault_still_has_its_place_in_the_product():
    for planted in mutants.MUTANTS.values():
        planted.start()
        planted.stop()
