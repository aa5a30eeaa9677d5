"""Tests of the collector's loop, with a clock that only its pauses move."""

import re
import resource
import signal
from itertools import pairwise
from types import SimpleNamespace

import pytest

from scripts.client import RefusedError, UnavailableError
from scripts.collector import run
from scripts.collector.opening_sources import Inputs
from scripts.collector.options import Settings
from scripts.collector.parsing_advice import Advice
from scripts.collector.problem_reports import Reports
from scripts.collector.state import StateError
from tests.unit.scripts.collector.fakes import EndlessSource, MemoryState
from tests.unit.scripts.fakes import Servers


@pytest.fixture
def clock(monkeypatch):
    made = SimpleNamespace(now_s=0.0, monotonic=lambda: made.now_s)
    made.sleep = lambda seconds: setattr(made, "now_s", made.now_s + seconds)
    monkeypatch.setattr(run, "time", made)
    return made


def loop_of(
    step=None,
    *,
    connection=None,
    listeners=(),
    has_refusals=False,
    noted=None,
    is_drained=lambda: True,
    poll=list,
    beat=id,
    backlog_bytes=0,
):
    delivery = SimpleNamespace(poll=poll, step=lambda _post: step(), is_drained=is_drained, has_refusals=has_refusals)
    delivery.backlog_bytes = lambda: backlog_bytes
    heartbeat = SimpleNamespace(send_if_due=beat, note_step=lambda has_sent: noted is None or noted.append(has_sent))
    discovery = SimpleNamespace(send_if_due=id)
    hosts = SimpleNamespace(refresh_if_due=id)
    return run._Loop(
        connection, delivery, heartbeat, listeners, Reports(MemoryState()), discovery=discovery, hosts=hosts
    )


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


def request_times(clock, written_s, *, backlog_bytes=100, stop_s=4.0, once=False):
    """When a collector sends, if its polls at the times `written_s` find new lines."""

    def poll():
        if clock.now_s in written_s:
            unsent.append("line")
        if clock.now_s == stop_s:
            loop.stop()

    def step():
        if not unsent:
            return False
        unsent.clear()
        sent_s.append(clock.now_s)
        return True

    unsent, sent_s = [], []
    syslog = SimpleNamespace(stop=list, is_drained=lambda: not unsent)
    loop = loop_of(step, poll=poll, backlog_bytes=backlog_bytes, listeners=[syslog], is_drained=lambda: False)
    loop.run(once=once)
    return sent_s


def test_a_slow_log_causes_one_request_a_second(clock):
    assert [0, 1, 2, 3] == request_times(clock, [0, 0.5, 1, 1.5, 2, 2.5])


def test_a_line_after_a_pause_is_sent_at_once(clock):
    assert [0, 1.5, 3] == request_times(clock, [0, 1.5, 3])


@pytest.mark.parametrize("options", [{"backlog_bytes": run.WORTH_SENDING_BYTES}, {"once": True}, {"stop_s": 0.5}])
def test_many_lines_and_the_last_lines_of_a_run_do_not_wait_for_more(clock, options):
    assert [0, 0.5] == request_times(clock, [0, 0.5], **options)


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
    with pytest.raises(RefusedError, match="404: refused"):
        loop_of(connection=two_servers(401, 404)).check("", {})
    loop_of(connection=two_servers(401, may_be_stored=True)).check("", {})
    assert "one server does not answer" in capsys.readouterr().err


def test_the_404_of_a_proxy_ends_a_start_only_if_no_other_server_may_return(capsys):
    loop_of(connection=Servers([404], [503])).check("", {})
    assert "503" in capsys.readouterr().err
    with pytest.raises(RefusedError, match="instead of Threefold"):
        loop_of(connection=Servers([404], [404])).check("", {})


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


def test_an_idle_collector_polls_twice_a_second_and_sends_heartbeats_until_it_is_stopped(clock):
    def poll():
        polls_s.append(clock.now_s)
        if clock.now_s == 1:
            loop.stop()

    polls_s, beats_s, answers = [], [], [True, True]
    loop = loop_of(lambda: bool(answers and answers.pop()), poll=poll, beat=lambda _post: beats_s.append(clock.now_s))
    loop.run(once=False)
    assert [0, 0.5, 1] == polls_s
    assert {0, 0.5} == set(beats_s)


@pytest.mark.usefixtures("clock")
def test_once_ends_with_a_heartbeat_after_it_has_caught_up():
    events = []
    loop_of(lambda: False, noted=events, beat=lambda _post: events.append("heartbeat")).run(once=True)
    assert [False, "heartbeat"] == events[-2:]


@pytest.mark.usefixtures("clock")
def test_a_stop_closes_every_listener():
    stopped = []
    listeners = [SimpleNamespace(stop=lambda name=name: stopped.append(name), is_drained=lambda: True) for name in "ab"]
    (loop := loop_of(listeners=listeners)).stop()
    loop.run(once=False)
    assert ["a", "b"] == stopped


@pytest.mark.usefixtures("clock")
def test_an_outage_is_printed_at_its_start_and_its_end_and_hides_no_refusal(capsys):
    def step():
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    outcomes = [UnavailableError("first"), UnavailableError("second"), RefusedError(403, "denied"), True]
    outcomes += [UnavailableError("third"), False]
    loop_of(step).run(once=True)
    assert ["first", "denied", "again", "third"] == re.findall(
        "first|second|third|denied|again", capsys.readouterr().err
    )


@pytest.mark.parametrize("status", [400, 403])
def test_a_refusal_of_the_options_of_a_source_names_that_source(status):
    def answer(_method, path, *_, retry_s):
        assert 0 == retry_s, "the loop retries, and polls meanwhile"
        if "drop=" in path:
            raise RefusedError(status, "refused")
        return {"cluster_id": "a"}, {}

    with pytest.raises(RefusedError) as raised:
        loop_of(connection=SimpleNamespace(facades=1, answer=answer)).check("tz=UTC", {"tz=UTC&drop=a": "source 2"})
    assert status == raised.value.status
    assert "source 2: refused" in str(raised.value)


@pytest.fixture
def process(clock, monkeypatch, tmp_path):  # noqa: ARG001
    """The surroundings of `collect`: a source that is drained after one batch, a state, and a server."""

    def answer(*_, **__):
        made.events.append("request")
        return {"chunks": [{}], "stored": 2, "dropped": made.dropped, "cluster_id": "a"}, {}

    def open_inputs(_plan, _state, _reports, _stack, _cluster_id, **_):
        advice = Advice(made.state, None, None)
        return Inputs({"a": source}, [], {}, {}, advice, handover=SimpleNamespace(), streams={})

    def poll(**_):
        made.events.append("poll")
        made.on_poll()

    made = SimpleNamespace(events=[], dropped=0, on_poll=list, limits=[], state=MemoryState())
    made.source = source = EndlessSource("a")
    batches = [source.read(0)]
    source.read, source.poll, source.drained = lambda *_: batches and batches.pop(), poll, True
    made.state.folder = tmp_path
    made.state.commit = lambda: made.events.append("commit")
    made.state.finish = lambda: made.events.append("finish")
    made.state.close = lambda: made.events.append("close")
    monkeypatch.setattr(run, "State", lambda _folder: made.state)
    monkeypatch.setattr(run, "open_inputs", open_inputs)
    monkeypatch.setattr(run, "POLL_S", 60)  # however long the thread of a request takes, no poll falls into it
    monkeypatch.setattr(resource, "getrlimit", lambda _kind: (10, 99))
    monkeypatch.setattr(resource, "setrlimit", lambda _kind, limits: made.limits.extend(limits))
    made.collect = lambda **flags: run.collect(
        SimpleNamespace(urls=[], authorities=list, facades=1, answer=answer), Settings(["/a"], **flags)
    )
    return made


def test_a_start_is_saved_before_the_first_request_and_the_end_restores_the_signals(process, capsys):
    handlers = list(map(signal.getsignal, (signal.SIGTERM, signal.SIGINT)))
    assert 0 == process.collect(once=True)
    assert ["commit", "poll", "commit", "request"] == process.events[:4]
    assert ["finish", "close"] == process.events[-2:]
    assert [99, 99] == process.limits
    assert str(process.state.folder) in capsys.readouterr().err
    assert handlers == list(map(signal.getsignal, (signal.SIGTERM, signal.SIGINT)))


def test_a_start_outlasts_a_full_disk_and_a_fixed_limit_on_open_files(process, monkeypatch):
    def commit():
        if "request" not in process.events:
            raise StateError("the disk is full")

    def refuse(*_):
        raise ValueError("not allowed")

    process.state.commit = commit
    monkeypatch.setattr(resource, "setrlimit", refuse)
    assert 0 == process.collect(once=True)


@pytest.mark.parametrize(
    ("drop", "dropped", "ending"), [([], 0, " 2 records stored"), (["a"], 0, " 0 dropped"), ([], 3, " 3 dropped")]
)
def test_the_last_line_counts_dropped_records_if_any_are_expected_or_found(process, capsys, drop, dropped, ending):
    process.dropped = dropped
    process.collect(once=True, drop=drop)
    assert capsys.readouterr().err.rstrip().endswith(ending)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize(("once", "code"), [(False, 0), (True, 1)])
def test_a_signal_before_all_is_stored_is_a_failure_only_with_once(process, number, once, code):
    process.source.drained = False
    process.on_poll = lambda: signal.getsignal(number)(number, None)
    assert code == process.collect(once=once)


@pytest.mark.parametrize("tz", [None, "UTC"])
def test_a_guessed_zone_gets_a_warning(process, capsys, monkeypatch, tz):
    monkeypatch.setenv("TZ", "Europe/Berln")
    assert 0 == process.collect(once=True, tz=tz)
    assert (tz is None) == ("--tz" in capsys.readouterr().err)
