"""Tests of facade.client.batcher, in virtual time: what a client learns when its batch takes long."""

from functools import partial

import pytest

from common.client.progress import Progress
from common.errors import UnavailableError
from common.telemetry.metrics import Timing
from facade.client.batcher import Batcher, BatchLimits


class SlowSender:
    """Sends one batch at a time, and takes five seconds for each."""

    def __init__(self, virtual):
        self.scheduler = virtual
        self.sent = []
        self.progress = Progress(virtual.loop.time)
        self.batcher = Batcher(virtual, self._send, BatchLimits(10, 1, 0.01), virtual.loop.time, self.progress)

    def submit(self, item, timeout_s):
        result = self.scheduler.started(partial(self.batcher.submit, item, 1, 1, Timing(), timeout_s))
        self.scheduler.sleep(0.1)
        return result

    def _send(self, submissions, _timing):
        items = [submission.item for submission in submissions]
        self.sent.append(items)
        self.scheduler.sleep(5.0)
        return items


@pytest.fixture
def sender(virtual_scheduler):
    return SlowSender(virtual_scheduler)


def test_an_item_that_was_not_sent_in_time_is_withdrawn_alone(sender):
    sent, withdrawn, patient = sender.submit("sent", 2), sender.submit("withdrawn", 2), sender.submit("patient", 20)
    sender.scheduler.sleep(20.0)
    assert isinstance(sent.exception(), TimeoutError)
    assert isinstance(withdrawn.exception(), UnavailableError)
    assert "patient" == patient.result()
    assert [["sent"], ["patient"]] == sender.sent


def test_a_batch_whose_items_were_all_withdrawn_is_not_sent(sender):
    sender.submit("sent", 20)
    withdrawn = sender.submit("withdrawn", 2)
    sender.scheduler.sleep(20.0)
    assert withdrawn.exception()
    assert [["sent"]] == sender.sent


def test_the_timeout_counts_from_the_last_progress(sender):
    result = sender.submit("a", 3)
    sender.scheduler.sleep(2.5)
    sender.progress.note()
    sender.scheduler.sleep(3.0)
    assert "a" == result.result()
