"""Tests of facade.regex_thread: slow regular expressions run in a thread."""

import threading
from contextlib import closing

import pytest

from common.errors import CostlyQueryError, UnavailableError
from common.query.conditions.search_cost_limits import INLINE_WORK
from facade import regex_thread
from facade.greenlet_scheduler import Scheduler


@pytest.fixture
def scheduler():
    with closing(Scheduler()) as scheduler:
        yield scheduler


def test_only_costly_work_leaves_the_thread_of_the_loop(scheduler):
    assert threading.get_ident() == regex_thread.offloaded(scheduler, INLINE_WORK, threading.get_ident)
    assert threading.get_ident() != regex_thread.offloaded(scheduler, INLINE_WORK + 1, threading.get_ident)


@pytest.mark.parametrize(("is_abandoned", "error"), [(False, CostlyQueryError), (True, UnavailableError)])
def test_a_wait_for_the_thread_ends_at_its_limit_or_when_the_client_leaves(scheduler, monkeypatch, is_abandoned, error):
    abandoned, finish = scheduler.event(), threading.Event()
    if is_abandoned:
        abandoned.set()
    else:
        monkeypatch.setattr(regex_thread, "WAIT_S", 0.0)
    try:
        with pytest.raises(error):
            regex_thread.offloaded(scheduler, INLINE_WORK + 1, finish.wait, abandoned)
    finally:
        finish.set()
