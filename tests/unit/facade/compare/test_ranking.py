"""Comparisons of random traffic, counted in memory. `tests.bench.findings` runs more seeds."""

import pytest

from tests.support.traffic import VERSION, VICTIM, findings, requests

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("incident", "traits", "version"),
    [
        ("cell", ["mix", "symptom"], VERSION),
        ("customer", ["bursts"], VERSION),
        ("upgrade", [], "3.0"),
        ("rollout", [], "3.0"),
    ],
)
def test_the_customer_is_named_first_with_the_version(incident, traits, version):
    """Its region and its users, which only echo it, are not named."""
    first, *others = findings(*requests(1, 20_000, incident, traits, rate=0.08))
    assert first.group == (("customer", VICTIM), ("version", version))
    assert {finding.group[0].field for finding in others} <= {"status", "speed"}


@pytest.mark.parametrize("traits", [["uneven", "mix", "restart"], ["bursts", "sessions"], ["outage"]])
def test_nothing_is_named_if_no_rate_has_risen_more_than_the_others(traits):
    """Whatever happens to the traffic, the names of pods and sessions, or all rates together."""
    assert findings(*requests(1, 10_000, traits=traits)) == []
