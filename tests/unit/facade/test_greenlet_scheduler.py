"""Tests of facade.greenlet_scheduler."""

import functools
import weakref
from contextlib import closing
from functools import partial
from unittest.mock import Mock

import pytest
from greenlet import getcurrent

from common.telemetry import request_context
from facade.greenlet_scheduler import (
    PACE_S,
    Scheduler,
    Semaphore,
    SingleFlight,
    TimeSlices,
    connection_closed,
    is_abandoned,
)
from tests.support.facade import ManualScheduler
from tests.support.waiting import ManualClock, eventually


def turn_until(scheduler, probe):
    """Turn the loop until `probe` returns something true."""
    eventually(probe, pause=partial(scheduler.sleep, 0.01))


def test_other_greenlets_run_while_one_waits():
    """A greenlet goes on when its event is set."""
    scheduler = Scheduler()
    steps = []
    event = scheduler.event()

    def wait():
        steps.append("waits")
        assert event.wait(5.0)
        steps.append("resumes")

    def set_event():
        steps.append("sets")
        event.set()

    scheduler.spawn(wait)
    scheduler.spawn(set_event)
    turn_until(scheduler, lambda: len(steps) == 3)

    assert ["waits", "sets", "resumes"] == steps


def test_a_wait_ends_after_its_timeout():
    """The wait for an event returns False; the wait for a future raises TimeoutError."""
    scheduler = Scheduler()

    assert not scheduler.event().wait(0.01)
    with pytest.raises(TimeoutError):
        scheduler.wait(scheduler.create_future(), 0.01)


def test_a_future_that_is_done_at_the_timeout_wakes_its_greenlet_once():
    """A second wake-up would end the next wait of the same greenlet too early."""
    scheduler = Scheduler()

    def work():
        first, second = scheduler.create_future(), scheduler.create_future()
        scheduler.loop.call_soon(first.set_result, None)
        scheduler.wait(first, 0.0)  # result and timeout come in the same turn
        scheduler.loop.call_soon(second.set_result, "second")
        return scheduler.wait(second)

    assert "second" == scheduler.wait(scheduler.started(work))


def test_calls_run_concurrently():
    """All calls begin before the first one ends, and their results are in order."""
    scheduler = Scheduler()
    begun = []

    def work(number):
        begun.append(number)
        scheduler.sleep(0.01)
        assert 4 == len(begun)
        return number

    assert [0, 1, 2, 3] == scheduler.all(partial(work, number) for number in range(4))


def test_a_callback_of_the_loop_may_not_wait(logged):
    """It would stop the loop, which logs the error and goes on."""
    scheduler = Scheduler()
    scheduler.loop.call_soon(scheduler.sleep, 1.0)
    scheduler.spawn(scheduler.sleep, 0.0)
    scheduler.sleep(0.0)

    assert ["unexpected exception in the loop"] == [line["event"] for line in logged]


def test_an_exception_ends_only_its_own_greenlet_or_callback(logged):
    """It is logged, and the others and the loop go on."""
    scheduler = Scheduler()
    done = []
    scheduler.spawn(lambda: 1 / 0)
    scheduler.when_idle(lambda: 1 / 0, 1.0)
    scheduler.loop.call_later(0.0, lambda: 1 / 0)
    scheduler.spawn(done.append, 1)
    turn_until(scheduler, lambda: done and len(logged) == 3)


def test_a_greenlet_keeps_nothing_of_its_last_call():
    """When it is used again, it has neither the arguments nor the request context of that call."""
    scheduler = Scheduler()
    found = []

    class Page:
        """An argument that may be large."""

    page = Page()
    reference = weakref.ref(page)

    def work(_page):
        found.append((getcurrent(), request_context.current()))
        request_context.set_current(request_context.from_headers("mine", None))

    scheduler.spawn(work, page)
    del page
    turn_until(scheduler, lambda: len(found) == 1)
    assert reference() is None
    scheduler.spawn(work, None)
    turn_until(scheduler, lambda: len(found) == 2)

    assert found[0] == found[1]
    assert found[1][1] is None


def test_a_callback_for_an_idle_loop_waits_until_no_greenlet_runs():
    """But not for longer than it allows."""
    scheduler = ManualScheduler()
    called = []

    def stay_busy():
        for _ in range(100):
            scheduler.now_s += 0.001
            scheduler.sleep(0.0)
        called.append("busy")

    scheduler.spawn(stay_busy)
    scheduler.when_idle(lambda: called.append("patient"), 60.0)
    scheduler.when_idle(lambda: called.append("impatient"), 0.01)
    turn_until(scheduler, lambda: len(called) == 3)

    assert ["impatient", "busy", "patient"] == called


def test_each_greenlet_has_its_own_request_context():
    """The context that one sets is not that of another one, nor of the caller."""
    scheduler, before = Scheduler(), request_context.current()
    found = []

    def work(name):
        request_context.set_current(request_context.from_headers(name, None))
        scheduler.sleep(0.01)
        found.append((request_context.current() or request_context.from_headers("none", None)).request_id)

    scheduler.all([partial(work, "a"), partial(work, "b")])

    assert ["a", "b"] == found
    assert before == request_context.current()


class Counted:
    """A call that takes a turn of the loop, and returns how often it was made.

    Args:
        fails: it raises instead.
    """

    def __init__(self, *, fails=False):
        self.scheduler, self.clock, self.calls = Scheduler(), ManualClock(), 0
        self.fails = fails
        self.flight = SingleFlight(self.scheduler, self._call, clock=self.clock)

    def _call(self):
        self.calls += 1
        made = self.calls
        self.scheduler.sleep(0.0)
        if self.fails:
            raise OSError("too many open files")
        return made

    def results(self, callers, *, max_age=1.0):
        """What so many callers of one moment get: a result, or the text of an error."""

        def caller():
            try:
                return self.flight.get(max_age=max_age)
            except OSError as error:
                return str(error)

        return self.scheduler.all([caller] * callers)


@pytest.mark.parametrize(("age_s", "calls"), [(0.9, 1), (1.1, 2)])
def test_a_result_is_shared_until_it_is_too_old(age_s, calls):
    """Concurrent callers share one call, and later ones its result for max_age."""
    counted = Counted()
    assert [1, 1, 1] == counted.results(3)
    counted.clock.now_s += age_s

    assert [calls] * 2 == counted.results(2)
    assert calls == counted.calls


def test_an_error_is_shared_only_by_those_that_wait():
    """The next caller makes a call of its own."""
    counted = Counted(fails=True)
    assert ["too many open files"] * 2 == counted.results(2)
    counted.fails = False

    assert [2] == counted.results(1)


def test_a_semaphore_serves_a_limited_queue_in_order():
    with closing(Scheduler()) as scheduler:
        semaphore, order = Semaphore(scheduler, 1, queue=2), []

        def take_turn(name):
            with semaphore.held(60):
                order.append(name)

        with semaphore.held(60):
            assert not semaphore.acquire(0), "a wait that has ended keeps no place in the queue"
            waiting = [scheduler.started(functools.partial(take_turn, name)) for name in "ab"]
            assert not scheduler.wait(scheduler.started(lambda: semaphore.acquire(60)), 5)
        for future in waiting:
            scheduler.wait(future, 5)
        assert ["a", "b"] == order
        assert semaphore.acquire(0)
        assert not semaphore.acquire(0)


def test_a_wait_for_a_semaphore_lasts_while_the_queue_moves():
    scheduler = Mock()
    semaphore = Semaphore(scheduler, 0)

    def wait_of_first(_timeout_s):
        return semaphore.acquire(1)

    def wait_of_second(_timeout_s):
        """The first timeout passes while the first in the queue gets its turn. The next wait succeeds."""
        semaphore.release()
        return second.wait.call_count > 1

    second = Mock(wait=Mock(side_effect=wait_of_second))
    scheduler.event.side_effect = [Mock(wait=wait_of_first), second]
    assert semaphore.acquire(1)


def test_repeated_work_outlasts_an_error_and_ends_with_its_event(logged):
    with closing(Scheduler()) as scheduler:
        stop, calls = scheduler.event(), []

        def work():
            calls.append(None)
            if len(calls) == 1:
                raise ZeroDivisionError
            stop.set()

        scheduler.repeat(0.0, work, stop)
        assert stop.wait(5)
        scheduler.sleep(0.002)
    assert 2 == len(calls)
    assert ["error"] == [line["log_level"] for line in logged]


def test_work_that_is_not_needed_is_not_repeated():
    with closing(Scheduler()) as scheduler:
        stop, needed = scheduler.event(), scheduler.event()
        scheduler.repeat(0.0, stop.set, stop, needed=needed)
        assert not stop.wait(0.003)
        needed.set()
        assert stop.wait(5)


def test_a_block_does_not_run_without_its_turn():
    with closing(Scheduler()) as scheduler, pytest.raises(TimeoutError), Semaphore(scheduler, 0, queue=0).held(1):
        pytest.fail("the block ran")


def test_a_wait_for_a_semaphore_ends_when_the_queue_has_stopped_moving():
    """The first waiter is served during the second's first timeout, so the second waits once more."""
    scheduler = Mock()
    semaphore = Semaphore(scheduler, 0)

    def wait_of_second(_timeout_s):
        if second.wait.call_count == 1:
            semaphore.release()
        return second.wait.call_count > 2

    second = Mock(wait=Mock(side_effect=wait_of_second))
    scheduler.event.side_effect = [Mock(wait=lambda _timeout_s: semaphore.acquire(1) or True), second]
    semaphore.acquire(1)
    assert 2 == second.wait.call_count


def test_work_is_not_done_once_more_after_a_stop_during_its_pause():
    with closing(Scheduler()) as scheduler:
        stop, work = scheduler.event(), Mock()

        def pause_s():
            scheduler.loop.call_soon(stop.set)
            return 60.0

        scheduler.repeat(pause_s, work, stop)
        assert stop.wait(5)
        scheduler.sleep(0.0)
    work.assert_not_called()


def test_an_event_calls_back_only_within_the_block_and_can_be_used_again(virtual_scheduler):
    event, inside, after = virtual_scheduler.event(), Mock(), Mock()
    with event.calling(after):
        event.clear()
    with event.calling(inside):
        event.set()
        event.set()
        virtual_scheduler.sleep(1)
    inside.assert_called_once()
    after.assert_not_called()
    event.clear()
    assert not event.wait(1)


def test_work_is_repeated_after_each_of_the_pauses_that_a_function_gives(virtual_scheduler):
    began_s, times_s = virtual_scheduler.time(), []

    def work():
        times_s.append(virtual_scheduler.time() - began_s)

    virtual_scheduler.repeat(iter([1, 2, 99]).__next__, work, virtual_scheduler.event())
    virtual_scheduler.sleep(10)
    assert times_s == pytest.approx([1, 3])


def test_a_turn_has_one_number_and_there_is_none_outside_of_the_loop(virtual_scheduler):
    def turns():
        first, same = virtual_scheduler.turn, virtual_scheduler.turn
        assert first == same
        for later in (1, 2):
            virtual_scheduler.sleep(1)
            assert virtual_scheduler.turn == first + later

    virtual_scheduler.all([turns])
    assert virtual_scheduler.turn is None


def test_a_long_computation_lets_others_run_and_is_checked_once_in_each_slice(monkeypatch):
    clock, scheduler, check = ManualClock(), Mock(), Mock()
    monkeypatch.setattr("facade.greenlet_scheduler.time", Mock(perf_counter=clock))
    for _ in TimeSlices(scheduler).paced(range(5), check):
        clock.now_s += 0.6 * PACE_S
    assert scheduler.sleep.call_count == 2
    assert check.call_count == 2


def test_a_request_is_abandoned_only_once_its_client_has_left(virtual_scheduler):
    def request():
        connection_closed.set(closed := virtual_scheduler.event())
        assert not is_abandoned()
        closed.set()
        assert is_abandoned()

    virtual_scheduler.all([request])


def test_clearing_an_event_that_is_not_set_keeps_its_callbacks(virtual_scheduler):
    event, callback = virtual_scheduler.event(), Mock()
    event.then(callback)
    event.clear()
    event.set()
    virtual_scheduler.sleep(1)
    callback.assert_called_once()


def test_closing_ends_the_greenlets_that_still_wait():
    scheduler, ended = Scheduler(), []

    def wait():
        try:
            scheduler.event().wait()
        finally:
            ended.append(True)

    scheduler.spawn(wait)
    scheduler.sleep(0.0)
    scheduler.close()
    assert ended
    assert scheduler.loop.is_closed()
