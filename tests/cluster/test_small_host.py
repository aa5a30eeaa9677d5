"""One host in a small container: slower, but nothing is killed, no request fails, and every match is reported."""

import pytest

from tests.bench import small


@pytest.mark.needs("cgroup")
def test_a_host_with_a_tenth_of_a_core_and_little_memory_serves_everybody(tmp_path):
    """It finds out by itself that a Hazelcast member does not fit."""
    outcome = small.run(tmp_path, cores=0.1, memory_mb=400, records=20_000)

    assert outcome.is_right, outcome
    assert set(small.PANELS) <= outcome.seconds.keys()
