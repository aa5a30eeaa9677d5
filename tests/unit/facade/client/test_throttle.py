"""Tests of backpressure: slow nodes slow the senders of batches, and get no batch twice."""

from contextlib import closing
from functools import partial

import pytest

from common import ids
from common.client.log import RetryPolicy
from common.errors import OutcomeUnknownError, TimedOutError, UnavailableError
from common.protocol.content import Message
from common.protocol.messages import PAGE_MESSAGES, Appended, Lookup, LookupResult
from facade import scheduler
from facade.client.client import Client
from facade.client.posts import Acknowledgement
from facade.client.throttle import LARGEST_WINDOW
from tests.support.facade import NODES, REGISTRY
from tests.support.virtual_time import VirtualLoop


class SlowNodes:
    """A facade's client in virtual time, in front of nodes that take `answer_s` for each request.

    Attributes:
        concurrency: for each request, how many were in flight when it arrived, including itself.
    """

    def __init__(self, virtual):
        self.scheduler, self.now_s = virtual, virtual.loop.time
        self.client = Client(virtual, self, [REGISTRY], RetryPolicy(1.0, 10.0), clock=self.now_s)
        self.answer_s, self._in_flight, self.concurrency = 0.0, 0, []

    def call(self, address, request, *, timeout_s):
        if isinstance(request, Lookup):
            return LookupResult(name=request.name, values=NODES)
        self._in_flight += 1
        self.concurrency.append(self._in_flight)
        self.scheduler.sleep(min(self.answer_s, timeout_s))
        self._in_flight -= 1
        if self.answer_s > timeout_s:
            raise TimedOutError(address, "no reply")
        return Appended(node=address)

    def send(self, batches, *, answer_s, messages=PAGE_MESSAGES):
        """Send batches concurrently, and return the types of their outcomes."""
        self.answer_s, batch = answer_s, [Message(ids.new_id(), "text")] * messages
        outcomes = self.scheduler.all([partial(self.client.append_all, batch)] * batches)
        return {type(outcome[0]) for outcome in outcomes}


@pytest.fixture
def nodes(monkeypatch):
    """Slow nodes."""
    monkeypatch.setattr(scheduler.uvloop, "new_event_loop", VirtualLoop)
    with closing(scheduler.Scheduler()) as virtual:
        yield SlowNodes(virtual)


def test_slow_nodes_get_each_batch_once(nodes):
    """Every batch is stored, although an answer takes three attempt timeouts and the queue several deadlines."""
    assert {Acknowledgement} == nodes.send(20, answer_s=3.0)

    assert 20 == len(nodes.concurrency)
    assert LARGEST_WINDOW == max(nodes.concurrency)
    assert 1 == nodes.concurrency[-1]


def test_the_window_reopens_when_nodes_recover(nodes):
    """A slow moment does not limit later throughput."""
    nodes.send(4, answer_s=3.0)
    nodes.send(20, answer_s=0.05)

    assert LARGEST_WINDOW == max(nodes.concurrency[4:])


def test_small_batches_do_not_wait_for_each_other(nodes):
    """The window counts work, not requests."""
    nodes.send(50, answer_s=0.05, messages=10)

    assert 50 == max(nodes.concurrency)


def test_queued_batches_fail_at_the_deadline_when_nothing_is_stored(nodes):
    """Batches that were never sent are reported as certainly not stored, and leave the window free."""
    assert {OutcomeUnknownError, UnavailableError} == nodes.send(20, answer_s=60.0)
    assert nodes.now_s() <= 11.0

    assert {Acknowledgement} == nodes.send(2, answer_s=0.05)
