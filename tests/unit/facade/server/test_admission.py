"""Tests of facade.server.server without clients: which request runs, waits or is refused."""

import socket
from collections import deque
from unittest.mock import Mock

import pytest

from common.config import Limits
from facade.server import server as server_module
from facade.server.parser import Parser


class Admission:
    """A server for four requests and two queued ones, whose requests run when a test lets them."""

    def __init__(self):
        self.running = []
        self.scheduler = Mock(spawn=lambda *call: self.running.append(call))
        self.server = server_module.HttpServer(
            self.scheduler, Mock(), Mock(socket.socket), requests=4, limits=Limits(queued=2)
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
