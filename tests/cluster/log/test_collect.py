"""The collector against real logrotate and a real cluster."""

import pytest

from tests.chaos import collect


@pytest.mark.needs("logrotate")
def test_each_line_is_stored_once(own_cluster, tmp_path):
    """Through rotations of every kind, kills of the collector, changing facades and the death of two nodes."""
    assert {"missing": 0, "surplus": 0} == collect.run(own_cluster, tmp_path, lines=2_000, kills=5)
