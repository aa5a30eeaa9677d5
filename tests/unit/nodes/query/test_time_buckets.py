"""The steps of a column of times are those of each single time."""

import pyarrow as pa
import pytest

from common.errors import InvalidMessageError
from common.query.grouping.time_buckets import HOUR_MS
from nodes.query.evaluation.time_buckets import PhasedSteps, Steps

TIMES_MS = [0, 999, 1_000, 1_299, 1_300, 3_000, HOUR_MS, 23 * HOUR_MS - 1, 23 * HOUR_MS]


@pytest.mark.parametrize("copies", [1, 50], ids=["few times", "many times"])
@pytest.mark.parametrize(
    "steps",
    [Steps(1_000, ""), Steps(HOUR_MS, "Asia/Kathmandu"), Steps(24 * HOUR_MS, "Europe/Berlin"), Steps("week", "")],
)
def test_each_time_gets_the_start_of_its_step(steps, copies):
    times = sorted(TIMES_MS * copies)
    assert steps.starts(pa.array(times)).to_pylist() == [steps.at(time_ms)[0] for time_ms in times]


def test_a_phased_step_lasts_from_one_phase_to_the_next():
    steps = PhasedSteps(1_000, [0, 300])
    assert steps.starts(pa.array(TIMES_MS[:6])).to_pylist() == [0, 300, 1_000, 1_000, 1_300, 3_000]
    assert steps.at(1_299) == (1_000, 1_300)
    assert steps.at(1_300) == (1_300, 2_000)


def test_an_unknown_time_zone_is_refused():
    with pytest.raises(InvalidMessageError):
        Steps(1_000, "Mars/Olympus")
