"""Seeds of `python -m tests.simulation.alerts`, with faults grouped so that none excuses what another must show."""

import pytest

from tests.simulation.alerts import faults, mutants
from tests.simulation.alerts.run import run

ROUNDS = {
    "operations": [(faults.power_cut, faults.backfill), (faults.upgrade, faults.mute, faults.edit, faults.erasure)],
    "receivers": [(faults.outage, faults.slow_receiver), (faults.takeover, faults.refusing_receiver)],
    "hosts": [
        (faults.dead_receiver, faults.wrong_clock, faults.full_disk),
        (faults.split,),
        (faults.restore, faults.wrong_clocks),
    ],
}


@pytest.mark.parametrize(("seed", "name"), [*enumerate(ROUNDS)])
def test_the_receivers_end_up_with_the_true_state_and_one_page_for_each_incident(seed, name):
    assert [] == run(seed, ROUNDS[name])


def test_each_planted_fault_still_has_its_place_in_the_product():
    for planted in mutants.MUTANTS.values():
        planted.start()
        planted.stop()
