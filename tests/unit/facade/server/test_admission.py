"""Tests of facade.server.server without clients: which request runs, waits or is refused."""

import asyncio
import contextlib
import socket
from collections import deque
from functools import partial
from unittest.mock import Mock

import pytest

from common.config import Limits
from common.errors import OverloadError
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import Scheduler
from facade.ingest.cooperative_yielding import Turns
from facade.server import server as server_module
from facade.server.low_priority_queue import LowPriorityQueue
from facade.server.parser import Parser
from tests.support.waiting import ManualClock

CONNECTIONS = 8


class Admission:
    """A server for four requests and two queued ones, whose requests run when a test lets them."""

    def __init__(self):
        self.running = []
        self.refusal_of_batch = Mock(return_value=None)
        self.scheduler = Mock(spawn=lambda *call: self.running.append(call))
        self.listening = Mock(socket.socket, **{"accept.side_effect": BlockingIOError})
        self.server = server_module.HttpServer(
            self.scheduler,
            Mock(),
            self.listening,
            routes=ROUTES,
            requests=4,
            limits=Limits(queued=2, connections=CONNECTIONS),
            refusal_of_batch=self.refusal_of_batch,
        )

    def start(self, line, *, unread=False, spare=False):
        request = Parser()
        request.received(f"{line} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        connection = Mock(requests=deque([request]), unread=unread, spare=spare)
        self.server.start(connection)
        return connection

    def finish(self, index=0):
        serve, *arguments = self.running.pop(index)
        serve(*arguments)

    def fill(self, writes):
        for number in range(4):
            self.start("POST /v1/ingest" if number < writes else "GET /v1/messages")


@pytest.fixture
def admission():
    return Admission()


def test_a_flood_from_sdks_starts_one_request_at_a_time_and_delays_neither_posts_nor_other_projects(admission):
    idle_callbacks = []
    admission.scheduler.when_idle = lambda callback, *_limits, **_options: idle_callbacks.append(callback)
    first, closed, last = (admission.start("POST /api/100001/envelope/") for _ in range(3))
    of_other_project = admission.start("POST /api/100002/envelope/")
    post = admission.start("POST /v1/messages")
    closed.requests.clear()

    def started():
        return [connection for _serve, connection, _is_write in admission.running]

    assert [post] == started()
    idle_callbacks.pop()()
    assert [post, first] == started()
    while idle_callbacks:
        idle_callbacks.pop()()
    assert [post, first, of_other_project, last] == started()


def test_the_next_request_of_an_sdk_does_not_start_while_the_previous_one_only_pauses(monkeypatch):
    monkeypatch.setattr("facade.server.low_priority_queue.LONGEST_GAP_S", 60)
    scheduler = Scheduler()
    queue = LowPriorityQueue(scheduler)
    steps = []
    is_done = scheduler.event()

    def parse(name):
        for _ in range(3):
            steps.append(name)
            Turns(scheduler, lambda: True).pause()
        if name == "b":
            is_done.set()

    with contextlib.closing(scheduler):
        for name in "ab":
            queue.add("100001", partial(scheduler.spawn, parse, name))
        assert is_done.wait(30)
    assert "aaabbb" == "".join(steps)


def test_only_a_limited_number_of_requests_from_sdks_wait_for_their_turn(admission, monkeypatch):
    monkeypatch.setattr("facade.server.low_priority_queue.MOST_WAITING", 2)
    *_, surplus = (admission.start("POST /api/100001/envelope/") for _ in range(3))
    assert [surplus] == [connection for _serve, connection, _is_write in admission.running]


def test_a_batch_without_room_is_refused_without_running_the_application(admission):
    admission.refusal_of_batch.return_value = OverloadError("no room", retry_after_s=7)
    batch, post, traces = (admission.start(f"POST {path}") for path in ("/v1/ingest", "/facade", "/v1/traces"))

    batch.refuse_at_once.assert_called_once_with("no room", 7)
    assert [post, traces] == [connection for _serve, connection, _is_write in admission.running]
    assert 1 == admission.server.refused


def test_queued_requests_start_in_their_order_and_further_ones_are_refused(admission):
    admission.fill(writes=0)
    _, second, third = (admission.start("GET /v1/messages") for _ in range(3))
    third.refuse_at_once.assert_called_once()
    assert 1 == admission.server.refused
    admission.finish()
    assert [second] == [*admission.server.queue]


@pytest.mark.parametrize(
    ("writes", "line", "is_queued"),
    [
        (2, "GET /v1/messages", False),
        (2, "POST /loki/api/v1/query_range", False),
        (2, "POST /v1/messages", True),
        (1, "GET /v1/messages", True),
    ],
)
def test_the_reserve_is_for_reads_while_half_of_the_requests_are_writes(admission, writes, line, is_queued):
    admission.fill(writes)
    admission.start(line)
    assert is_queued == bool(admission.server.queue)


def test_the_reserve_is_a_quarter_of_the_requests_and_is_given_back(admission):
    admission.fill(writes=4)
    admission.start("GET /v1/messages")
    admission.finish(-1)
    admission.start("GET /v1/messages")
    beyond = admission.start("GET /v1/messages")
    assert [beyond] == [*admission.server.queue]


def test_writes_that_have_ended_open_no_reserve(admission):
    admission.fill(writes=4)
    for _ in range(4):
        admission.finish()
    admission.fill(writes=0)
    assert not admission.server.queue
    admission.start("GET /v1/messages")
    assert admission.server.queue


def test_a_connection_over_the_limit_may_ask_only_for_health(admission):
    assert admission.start("GET /livez", spare=True).requests[0].error is None
    assert 503 == admission.start("GET /v1/messages", spare=True).requests[0].error.code


def test_a_refused_client_that_does_not_read_is_disconnected(admission):
    admission.start("GET /livez", spare=True, unread=True).abort.assert_called_once()


def test_a_connection_over_the_limit_and_a_client_that_does_not_read_get_no_reserve(admission):
    admission.fill(writes=4)
    admission.start("GET /v1/messages", spare=True)
    unread = admission.start("GET /v1/messages", unread=True)
    assert 1 == admission.server.refused
    assert [unread] == [*admission.server.queue]


def test_a_request_that_fails_or_whose_client_has_left_gives_back_its_place(admission):
    admission.start("GET /v1/messages").answer.side_effect = ZeroDivisionError
    for _ in range(3):
        admission.start("GET /v1/messages")
    admission.start("POST /v1/messages").requests.clear()
    with pytest.raises(ZeroDivisionError):
        admission.finish()
    while admission.running:
        admission.finish()
    admission.fill(writes=0)
    assert not admission.server.queue


@pytest.mark.parametrize(
    ("busy_s", "stall_s", "ended_s"),
    [(0.0, 0.0, server_module.QUIET_S), (1.0, 0.0, 1.2), (1.0, 0.5, 1.2), (99.0, 0.0, 3.0)],
)
def test_a_stopping_server_waits_for_busy_connections_until_its_deadline(
    admission, monkeypatch, busy_s, stall_s, ended_s
):
    """Also if a request first blocks the loop for `stall_s`."""
    clock, connection = ManualClock(), Mock()
    monkeypatch.setattr(server_module, "time", Mock(monotonic=clock))

    def sleep(seconds):
        clock.now_s = max(clock.now_s + seconds, stall_s)
        connection.busy = clock.now_s < busy_s

    admission.scheduler.sleep = sleep
    admission.server.opened(connection)
    admission.server.run(Mock(), drain_s=3.0)
    assert pytest.approx(ended_s, abs=0.05) == clock.now_s
    admission.listening.accept.assert_called_once()
    connection.close.assert_called_once()


def test_a_full_server_accepts_again_and_is_not_crowded_once_connections_have_closed(admission):
    server, loop = admission.server, admission.scheduler.loop
    _socket, accept = loop.add_reader.call_args.args
    connections = [Mock() for _ in range(CONNECTIONS + server_module.SPARE)]
    assert server_module.SPARE == sum(map(server.opened, connections))
    accept()
    admission.listening.accept.assert_not_called()
    loop.remove_reader.assert_called_once()
    _delay_s, check = loop.call_later.call_args.args
    loop.add_reader.reset_mock()
    check()
    loop.add_reader.assert_not_called()
    for connection in connections[CONNECTIONS:]:
        server.closed(connection)
    check()
    loop.add_reader.assert_called_once()
    assert not server.crowded


def test_only_responses_that_nobody_reads_count_as_unread_memory(admission):
    server = admission.server
    server.opened(Mock(unread=False, unsent=1))
    server.opened(Mock(unread=True, unsent=server_module.UNREAD_BYTES))
    assert not server.unread_is_large()
    server.opened(Mock(unread=True, unsent=1))
    assert server.unread_is_large()


def test_work_begins_early_only_for_a_post_of_a_message_while_no_other_write_runs(admission):
    on_lone_post = Mock()
    admission.server = server_module.HttpServer(
        admission.scheduler, Mock(), admission.listening, routes=ROUTES, requests=4, on_lone_post=on_lone_post
    )
    for line in ("GET /v1/messages", "POST /v1/ingest", "POST /v1/messages"):
        admission.start(line)
    on_lone_post.assert_not_called()
    while admission.running:
        admission.finish()
    admission.start("POST /facade")
    on_lone_post.assert_called_once()


def test_a_refusal_names_its_limit(admission):
    assert "connections" in admission.start("GET /v1/messages", spare=True).requests[0].error.body


def test_a_server_without_descriptors_accepts_again_at_its_next_check_and_then_sleeps(admission):
    loop = admission.scheduler.loop
    _socket, accept = loop.add_reader.call_args.args
    admission.listening.accept.side_effect = OSError(24, "Too many open files")
    accept()
    loop.remove_reader.assert_called_once()
    _delay_s, check = loop.call_later.call_args.args
    check()
    assert loop.add_reader.call_count == 2
    loop.call_later.assert_called_once()


def test_a_full_server_that_stops_still_takes_the_connections_that_wait(admission):
    for _ in range(CONNECTIONS + server_module.SPARE):
        admission.server.opened(Mock())
    on_stop = Mock()
    admission.server.run(Mock(), drain_s=0.0, on_stop=on_stop)
    on_stop.assert_called_once()
    admission.listening.accept.assert_called_once()
    admission.listening.close.assert_called_once()


def test_a_connection_over_the_limit_makes_the_server_crowded_until_its_next_check(admission):
    connections = [Mock() for _ in range(CONNECTIONS + 1)]
    for connection in connections:
        assert not admission.server.crowded
        admission.server.opened(connection)
    assert admission.server.crowded


def test_one_timer_checks_all_connections_as_long_as_there_are_any(admission):
    loop, connection = admission.scheduler.loop, Mock()
    _socket, accept = loop.add_reader.call_args.args
    admission.listening.setblocking.assert_called_once_with(False)
    admission.server.opened(connection)
    accept()
    accept()
    loop.call_later.assert_called_once()
    _delay_s, check = loop.call_later.call_args.args
    check()
    connection.check.assert_called_once()
    assert loop.call_later.call_count == 2

    admission.server.run(Mock(), drain_s=0.0)
    assert not admission.server.accepting
    loop.remove_reader.assert_called_with(admission.listening)
    loop.add_reader.reset_mock()
    check()
    loop.add_reader.assert_not_called()


def test_connections_count_for_the_limit_while_they_are_set_up_and_one_may_fail(admission):
    loop, tasks = admission.scheduler.loop, []

    def create_task(connecting):
        with pytest.raises(StopIteration):
            connecting.send(None)
        tasks.append(Mock(asyncio.Task))
        return tasks[-1]

    loop.configure_mock(create_task=create_task, **{"connect_accepted_socket.side_effect": ConnectionResetError})
    limit = CONNECTIONS + server_module.SPARE
    for _ in range(limit - 2):
        admission.server.opened(object())
    admission.listening.accept.side_effect = [(Mock(), None)] * 4
    _socket, accept = loop.add_reader.call_args.args
    accept()
    assert len(tasks) == 2
    (on_done,) = tasks[0].add_done_callback.call_args.args
    on_done(tasks[0])
    accept()
    assert len(tasks) == 3


def test_reads_that_have_ended_do_not_close_the_reserve(admission):
    admission.start("GET /v1/messages")
    admission.finish()
    admission.fill(writes=2)
    admission.start("GET /v1/messages")
    assert not admission.server.queue


def test_the_bodies_of_a_client_that_is_disconnected_are_released(admission):
    request = Mock(error=None, path="/v1/ingest", headers={})
    admission.server.start(Mock(requests=[request], unread=True, spare=True))
    request.close.assert_called_once()


def test_a_calm_server_checks_less_often_until_a_new_client_connects(admission):
    loop = admission.scheduler.loop
    _socket, accept = loop.add_reader.call_args.args
    admission.server.opened(Mock())
    accept()
    short_s, check = loop.call_later.call_args.args
    check()
    assert loop.call_later.call_args.args[0] > short_s

    accept()
    loop.call_later.return_value.cancel.assert_called_once()
    assert loop.call_later.call_args.args[0] == short_s
