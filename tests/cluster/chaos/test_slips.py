"""Some seeds of `python -m tests.chaos.slips`."""

import pytest

from tests.chaos.slips.story import SLIPS_OF_IDENTITY, Story
from tests.support.machine import NEEDS

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.mark.parametrize("seed", [4, 6, 7])
def test_no_slip_costs_a_line_or_changes_another_folder(machine, seed):
    """And the commands that errors and warnings name bring back all that the files have."""
    Story(machine, seed, print).play(rounds=3)


@pytest.mark.parametrize("slip", SLIPS_OF_IDENTITY)
def test_no_copy_changes_the_archive_and_no_move_is_refused(machine, slip):
    Story(machine, 2, print).play(rounds=1, slips=[slip])
