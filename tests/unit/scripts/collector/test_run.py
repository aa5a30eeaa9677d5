"""Tests of the collector's loop, with a clock that only its pauses move."""

from itertools import pairwise
from types import SimpleNamespace

import pytest

from scripts.client import RefusedError, UnavailableError
from scripts.client.collector import run
from scripts.client.collector.reports import Reports
from tests.unit.scripts.collector.fakes import MemoryState


@pytest.fixture
def clock(monkeypatch):
    made = SimpleNamespace(now_s=0.0, monotonic=lambda: made.now_s)
    made.sleep = lambda seconds: setattr(made, "now_s", made.now_s + seconds)
    monkeypatch.setattr(run, "time", made)
    return made


def loop_of(step=None, *, connection=None, listeners=(), has_refusals=False, noted=None, is_drained=lambda: True):
    delivery = SimpleNamespace(poll=list, step=lambda _post: step(), is_drained=is_drained, has_refusals=has_refusals)
    heartbeat = SimpleNamespace(send_if_due=id, note_step=lambda has_sent: noted is None or noted.append(has_sent))
    return run._Loop(connection, delivery, heartbeat, listeners, Reports(MemoryState()))


def raising(error):
    def step():
        raise error

    return step


def test_once_gives_up_half_a_minute_after_its_last_success(clock):
    def step():
        if clock.now_s >= 20 and not successes:
            successes.append(clock.now_s)
            return True
        raise UnavailableError("outage")

    successes = []
    with pytest.raises(UnavailableError):
        loop_of(step).run(once=True)
    assert 30 < clock.now_s - successes[0] < 40


@pytest.mark.parametrize(("asked_s", "pause_s"), [(20, 20), (3_600, 60)])
def test_a_pause_that_a_server_asks_for_is_kept_up_to_a_minute(clock, asked_s, pause_s):
    def step():
        attempts_s.append(clock.now_s)
        if len(attempts_s) == 3:
            loop.stop()
        raise UnavailableError("busy", retry_after_s=asked_s)

    attempts_s, loop = [], loop_of(step)
    loop.run(once=False)
    assert [pause_s] * 2 == [later - earlier for earlier, later in pairwise(attempts_s)]


@pytest.mark.parametrize(
    ("signals", "drained", "ends_s"), [(1, [True, True], 0), (1, [True, False], 5), (2, [False], 0)]
)
def test_a_stop_waits_a_few_seconds_for_syslog_unless_a_second_signal_comes(clock, signals, drained, ends_s):
    listeners = [SimpleNamespace(stop=list, is_drained=lambda value=value: value) for value in drained]
    loop = loop_of(raising(UnavailableError("outage")), listeners=listeners)
    for _ in range(signals):
        loop.stop()
    loop.run(once=False)
    assert ends_s == clock.now_s


@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize("has_refusals", [False, True])
def test_a_collector_with_a_refused_source_does_not_count_as_keeping_up(has_refusals):
    noted = []
    loop_of(lambda: False, has_refusals=has_refusals, noted=noted).run(once=True)
    assert has_refusals != bool(noted)


def two_servers(*statuses, may_be_stored=False):
    remaining = list(statuses)

    def answer(*_, **_options):
        if remaining[0] == 200:
            return {}, {}
        error = RefusedError(remaining[0], "refused")
        error.may_be_stored = may_be_stored
        raise error

    return SimpleNamespace(facades=2, answer=answer, skip_facade=lambda: remaining.pop(0))


def test_a_start_fails_only_if_every_server_refuses(capsys):
    loop_of(connection=two_servers(401, 200)).check("", {})
    assert not capsys.readouterr().err
    with pytest.raises(RefusedError, match="no /v1/collect"):
        loop_of(connection=two_servers(401, 404)).check("", {})
    loop_of(connection=two_servers(401, may_be_stored=True)).check("", {})
    assert "one server does not answer" in capsys.readouterr().err


def test_once_waits_for_a_source_that_has_nothing_to_send_yet(clock):
    loop_of(lambda: False, is_drained=lambda: clock.now_s >= 3).run(once=True)
    assert 3 == clock.now_s


def test_the_pauses_between_retries_grow_and_begin_anew_after_a_success(clock):
    def step():
        attempts_s.append(clock.now_s)
        if len(attempts_s) in (8, 10):
            return len(attempts_s) == 8
        raise UnavailableError("outage")

    attempts_s = []
    loop_of(step).run(once=True)
    assert attempts_s[7] - attempts_s[6] >= 2.5
    assert attempts_s[9] - attempts_s[8] <= 0.5
