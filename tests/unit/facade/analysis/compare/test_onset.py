"""A comparison finds the cause wherever its range starts, and the time before moves only for a lasting rise."""

import pytest

from common import ids
from facade.analysis.compare.onset import healthy_until
from tests.support.traffic import CHECKOUT, shop_requests
from tests.unit.facade.query.conftest import BEGIN_MS

HEALTHY_S = 2_700


@pytest.mark.slow
def test_a_failing_endpoint_is_the_only_cause_before_at_and_after_its_beginning(store, get):
    store(shop_requests(0, HEALTHY_S, 1_200), every_ms=333)
    onset_ms = BEGIN_MS + 999 * HEALTHY_S

    for late_s in (-120, 0, 14, 71, 1_000):
        answer = get("compare", q="status>=500", **{"from": ids.text_of_ms(onset_ms + 1_000 * late_s)})

        causes = [(found["value"], found["within"]) for found in answer["findings"] if found["kind"] != "symptom"]
        assert causes == [(CHECKOUT, {})]
    assert answer["before"]["to"] <= ids.text_of_ms(onset_ms)
    assert "the time before ends there" in " ".join(answer["notes"])


@pytest.mark.parametrize(
    ("matches", "expected"),
    [
        pytest.param([2] * 30 + [40] * 30, 29, id="a rise before the range"),
        pytest.param([2] * 60, None, id="no change"),
        pytest.param([2] * 50 + [40] * 10, None, id="a rise within the range"),
        pytest.param([2] * 30 + [40] * 10 + [2] * 20, None, id="a rise that has ended"),
        pytest.param([2] * 20 + [30] * 20 + [50] * 20, None, id="a second rise at the start"),
        pytest.param([2] * 35 + [90] + [2] * 10 + [90] + [2] * 13, None, id="two bursts"),
    ],
)
def test_only_a_lasting_rise_before_the_range_ends_the_time_before(matches, expected):
    steps = {time: (number, 500) for time, number in enumerate(matches)}

    assert healthy_until(steps, start_ms=40) == expected
