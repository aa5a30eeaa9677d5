"""Some seeds of `python -m tests.chaos.slips`."""

import pytest

from tests.chaos.slips.story import SLIPS_OF_IDENTITY, Story
from tests.support.machine import NEEDS

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.mark.parametrize(("seed", "rounds"), [(4, 2), (6, 1), (7, 2)])
def test_no_slip_costs_a_line_or_changes_another_folder(machine, seed, rounds):
    """And the commands that errors and warnings name bring back all that the files have.

    These rounds move a folder, copy a running and a stopped one, put files back, and mount a copy.
    """
    Story(machine, seed, print).play(rounds=rounds)


@pytest.mark.parametrize("slip", SLIPS_OF_IDENTITY)
def test_no_copy_changes_the_archive_and_no_move_is_refused(machine, slip):
    Story(machine, 2, print).play(rounds=1, slips=[slip])
