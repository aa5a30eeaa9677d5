"""Fixtures of the tests of facade.server."""

import pytest

from facade.server import server


@pytest.fixture
def short_waits(monkeypatch):
    """Let a server check its deadlines often, and stop soon after its last request."""
    monkeypatch.setattr(server, "CHECK_S", 0.02)
    monkeypatch.setattr(server, "QUIET_S", 0.02)
