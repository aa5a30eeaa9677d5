"""Tests of backpressure: slow nodes slow the senders of batches, and get no batch twice."""

from functools import partial

import pytest

from common import ids
from common.client.log_client import RetryPolicy
from common.errors import OutcomeUnknownError, TimedOutError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.packed_batch import WORTH_PACKING, Packed
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES, Appended, Lookup, LookupResult
from facade.client.batch_backpressure import LARGEST_WINDOW, Throttle
from facade.client.client import Client
from facade.client.write_outcomes import Acknowledgement
from tests.support.facade import NODES, REGISTRY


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
def nodes(virtual_scheduler):
    return SlowNodes(virtual_scheduler)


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


def test_batches_are_admitted_in_the_order_of_their_arrival(virtual_scheduler):
    throttle = Throttle(virtual_scheduler, 10.0, virtual_scheduler.loop.time)
    admitted = []

    def send(name):
        with throttle.turn(LARGEST_WINDOW):
            admitted.append(name)
            virtual_scheduler.sleep(0.1)

    virtual_scheduler.all(partial(send, name) for name in "abc")

    assert admitted == ["a", "b", "c"]


def test_batches_that_gave_up_take_no_room_in_the_window(virtual_scheduler):
    throttle = Throttle(virtual_scheduler, 1.0, virtual_scheduler.loop.time)
    with throttle.turn(LARGEST_WINDOW), pytest.raises(TimeoutError), throttle.turn(LARGEST_WINDOW):
        pass

    with throttle.turn(1.0):
        assert virtual_scheduler.loop.time() == pytest.approx(1.0)


@pytest.mark.parametrize("is_packed", [False, True])
def test_a_batch_of_few_long_messages_fills_the_window_by_its_bytes(nodes, is_packed):
    count = WORTH_PACKING
    batch = Packed.of([ids.new_id() for _ in range(count)], ["x" * (LIST_BYTES // count + 1)] * count, [""] * count)
    nodes.answer_s = 0.05

    nodes.scheduler.all([partial(nodes.client.append_all, batch if is_packed else list(batch))] * 5)

    assert max(nodes.concurrency) == LARGEST_WINDOW
