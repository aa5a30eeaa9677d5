"""One host in a small container: slower, but nothing is killed, no request fails, and every match is reported."""

import json
import time
import timeit

import pytest

from tests.bench import small

USUAL_CORE_S = 0.18  # the CPU time of the work in `slowness` on a server's core of 2.6 GHz


def slowness():
    """The factor by which this machine's cores are slower than a usual one; at least 1."""
    record = {str(number): number for number in range(50)}
    took_s = timeit.timeit(lambda: json.loads(json.dumps(record)), timer=time.process_time, number=10_000)
    return max(1.0, took_s / USUAL_CORE_S)


@pytest.mark.needs("cgroup")
def test_a_host_with_a_tenth_of_a_core_and_little_memory_serves_everybody(tmp_path):
    """It finds out by itself that a Hazelcast member does not fit.

    The host's deadlines are the same on every machine, so a slower core gets a larger share.
    """
    outcome = small.run(tmp_path, cores=0.1 * slowness(), memory_mb=400, records=20_000)

    assert not outcome.failures, list(outcome.failures)
    assert outcome.is_right, outcome
    assert set(small.PANELS) <= outcome.seconds.keys()
