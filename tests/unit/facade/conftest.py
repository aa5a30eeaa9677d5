"""Fixtures of the tests of the facade."""

from contextlib import closing

import pytest

from facade.greenlet_scheduler import Scheduler
from facade.query.client.live_subscriptions import Subscriptions
from tests.support.facade import MemorySystem
from tests.support.virtual_time import VirtualLoop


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


@pytest.fixture
def virtual_scheduler(monkeypatch):
    """A scheduler on virtual time, which passes only while all greenlets wait."""
    monkeypatch.setattr("uvloop.new_event_loop", VirtualLoop)
    with closing(Scheduler()) as scheduler:
        scheduler.time = scheduler.loop.time
        yield scheduler
