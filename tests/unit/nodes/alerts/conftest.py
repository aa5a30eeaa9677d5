"""Fixtures for the tests of alerts."""

import pytest

from tests.support import alert_world


@pytest.fixture
def one_host(monkeypatch):
    """An AlertWorld has only the host `c`. This saves two journals and two nodes in tests that need no other host."""
    monkeypatch.setattr(alert_world, "HOSTS", ("c",))
