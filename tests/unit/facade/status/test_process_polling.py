"""Tests of facade.status.process_polling: how long a round waits for slow processes, in virtual time."""

from types import SimpleNamespace

import pytest

from common.protocol.admin import Inspect, Report
from common.protocol.requests_and_replies import State
from facade.status.process_polling import Inquiry

ANSWER_S, SILENCE_S, SLOW_S = 0.25, 2.0, 1.0


class Processes:
    """Processes that answer after their `delays_s`, and an inquiry that asks them."""

    def __init__(self, scheduler, **delays_s):
        self.scheduler = scheduler
        self.delays_s = delays_s
        self.asked = []
        self.inquiry = Inquiry(
            SimpleNamespace(scheduler=scheduler, transport=self),
            Inspect(),
            Report,
            answer_s=ANSWER_S,
            silence_s=SILENCE_S,
            clock=scheduler.time,
            now_ms=lambda: 7,
        )

    def call(self, address, _request, *, timeout_s):
        assert timeout_s == SILENCE_S
        self.asked.append(address)
        self.scheduler.sleep(self.delays_s[address])
        return Report(service="x", state=State.READY)

    def round(self, **options):
        began_s = self.scheduler.time()
        replies = self.inquiry.replies(self.delays_s, **options)
        self.took_s = pytest.approx(self.scheduler.time() - began_s)
        return replies


@pytest.mark.parametrize(
    ("options", "answered", "took_s"),
    [
        ({}, ["fast"], ANSWER_S),
        ({"listed": ["slow"]}, ["fast", "slow"], SLOW_S),
        ({"listed": ["slow"], "one_suffices": True}, ["fast"], ANSWER_S),
    ],
)
def test_a_round_waits_for_the_first_reply_of_a_listed_process_unless_one_suffices(
    virtual_scheduler, options, answered, took_s
):
    processes = Processes(virtual_scheduler, fast=0.125, slow=SLOW_S)
    replies = processes.round(**options)
    assert [*replies] == answered
    assert processes.took_s == took_s
    assert replies["fast"].round_trip_ms == 125
    assert replies["fast"].arrived_ms == 7


def test_one_reply_is_waited_for_if_all_are_slow(virtual_scheduler):
    processes = Processes(virtual_scheduler, slow=SLOW_S, slower=1.5)
    assert [*processes.round(listed=["slow", "slower"], one_suffices=True)] == ["slow"]


def test_an_earlier_reply_stands_in_for_a_late_one_and_the_request_is_not_repeated(virtual_scheduler):
    processes = Processes(virtual_scheduler, slow=SLOW_S)
    assert not processes.round(listed=["slow"])["slow"].is_stale
    assert processes.round(listed=["slow"])["slow"].is_stale
    assert processes.took_s == ANSWER_S
    assert processes.round() == {}
    assert processes.asked == ["slow", "slow"]
