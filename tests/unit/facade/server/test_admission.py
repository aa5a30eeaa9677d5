"""Tests of facade.server.server without clients: which request runs, waits or is refused."""

import socket
from collections import deque
from unittest.mock import Mock

import pytest

from common.config import Limits
from facade.server import server as server_module
from facade.server.parser import Parser
from tests.support.waiting import ManualClock

CONNECTIONS = 8


class Admission:
    """A server for four requests and two queued ones, whose requests run when a test lets them."""

    def __init__(self):
        self.running = []
        self.scheduler = Mock(spawn=lambda *call: self.running.append(call))
        self.listening = Mock(socket.socket, **{"accept.side_effect": BlockingIOError})
        self.server = server_module.HttpServer(
            self.scheduler, Mock(), self.listening, requests=4, limits=Limits(queued=2, connections=CONNECTIONS)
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
def admission(monkeypatch):
    monkeypatch.setattr(server_module, "version", lambda _: server_module.WAITRESS)  # the lookup reads many files
    return Admission()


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


@pytest.mark.parametrize(("busy_s", "ended_s"), [(0.0, server_module.QUIET_S), (1.0, 1.2), (99.0, 3.0)])
def test_a_stopping_server_waits_for_busy_connections_until_its_deadline(admission, monkeypatch, busy_s, ended_s):
    clock, connection = ManualClock(), Mock()
    monkeypatch.setattr(server_module, "time", Mock(monotonic=clock))

    def sleep(seconds):
        clock.now_s += seconds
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
