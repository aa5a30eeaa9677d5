"""Tests of nodes.storage.maintenance.pace."""

import pytest

from nodes.storage.maintenance.pace import Pace


@pytest.mark.parametrize(("rate", "share"), [(0, 1), (100, 0.25), (20_000, 1)])
def test_the_sealer_rests_only_under_light_load(rate, share):
    """Then clients notice latency. Under heavy load, resting would let rows pile up."""
    spent = []
    pace = Pace(lambda: int(rate * sum(spent)), spent.append, lambda: sum(spent))
    for _ in range(1_000):
        spent.append(0.01)
        pace.rest()
    assert share == pytest.approx(10 / sum(spent), abs=0.02)
