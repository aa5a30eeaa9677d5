"""Fixtures of the tests of the facade."""

import pytest

from facade.client.subscriptions import Subscriptions
from tests.support.facade import MemorySystem


@pytest.fixture
def system():
    """A whole system in memory. Its loop is closed afterwards, because `select` fails beyond 1,024 descriptors."""
    system = MemorySystem()
    yield system
    system.scheduler.close()


@pytest.fixture
def http(system):
    """An HTTP client of a facade in front of it."""
    return system.http()


@pytest.fixture
def subscriptions(system):
    """The subscriptions of a facade."""
    return Subscriptions(system.client, retry_s=0.005)
