"""Checks the alerts that arrive in a simulation with cut links."""

import pytest

from tests.simulation.alerts.receivers import KINDS

ENDED, OPEN = [False], [True]
SLOW = pytest.mark.slow


def assert_alerts(trial, expected):
    assert dict.fromkeys(KINDS, expected) == trial.alerts()
