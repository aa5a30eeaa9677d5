"""Tests of facade.server.tls without a socket: its handshake, its deadlines and its ways to close."""

import ssl
from functools import partial
from unittest.mock import Mock

import pytest

from facade.server.certificate import load
from facade.server.connection import IDLE_S, SPARE_S
from facade.server.tls import TlsConnection
from tests.support.certificates import issue
from tests.support.facades.connections import GET, LIMITS, Client, Records

pytestmark = pytest.mark.needs("openssl")
TOO_LARGE = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 999999999\r\n\r\n"


class TlsClient(Client):
    """A connection with TLS, and the socket of its client's `records`. A step of a handshake runs at once."""

    def __init__(self, scheduler, context):
        self.handshakes = Mock(**{"add.side_effect": lambda step: step()})
        super().__init__(scheduler, partial(TlsConnection, context, self.handshakes))
        self.records = Records(self)

    def sendall(self, data):
        self.send(data)

    def recv(self, _size):
        received = self.received
        self.transport.write.reset_mock()
        return received

    def shake_hands(self):
        self.send(self.records.encrypted(b""))

    def goodbye(self):
        """The client's close_notify."""
        with pytest.raises(ssl.SSLWantReadError):
            self.records.tls.unwrap()
        return self.records.outgoing.read()


@pytest.fixture(scope="module")
def context(tmp_path_factory):
    pair = issue(tmp_path_factory.mktemp("tls"))
    return load(pair.certificate, pair.key).context


@pytest.fixture
def client(virtual_scheduler, context):
    return TlsClient(virtual_scheduler, context)


def test_a_client_cannot_renegotiate_or_choose_an_old_version(context):
    assert context.options & ssl.OP_NO_RENEGOTIATION
    assert context.minimum_version == ssl.TLSVersion.TLSv1_2


def test_a_handshake_that_waits_reads_no_more_and_is_dropped_when_its_client_leaves(client):
    assert not client.connection.busy
    client.handshakes.add.side_effect = None
    client.send(client.records.hello())
    assert client.connection.busy
    client.transport.pause_reading.assert_called_once()
    client.transport.is_closing.return_value = True
    (step,) = client.handshakes.add.call_args.args
    step()
    assert client.received == b""


def test_a_connection_is_idle_from_the_end_of_its_handshake_and_a_request_has_its_full_time(client):
    client.check_after(LIMITS.receive_s)
    client.shake_hands()
    assert client.received, "the tickets of the session are sent at once"
    client.check_after(IDLE_S)
    client.send(client.records.encrypted(GET)[:3])
    client.check_after(LIMITS.receive_s)
    client.transport.close.assert_not_called()


def test_further_bytes_of_a_record_do_not_renew_its_time(client):
    client.shake_hands()
    record = client.records.encrypted(GET)
    client.send(record[:3])
    client.check_after(LIMITS.receive_s)
    client.send(record[3:6])
    client.check_after(1)
    client.transport.close.assert_called_once()


def test_further_records_of_a_request_do_not_renew_its_time(client):
    client.send(client.records.encrypted(b"GET"))
    client.check_after(LIMITS.receive_s)
    client.send(client.records.encrypted(b" /"))
    client.check_after(1)
    assert client.connection.requests[0].error.code == 408


def test_the_handshake_counts_for_the_short_time_of_a_spare_connection(client):
    client.connection.spare = True
    client.check_after(SPARE_S)
    client.shake_hands()
    client.check_after(SPARE_S / 2)
    client.transport.close.assert_called_once()


def answer(client):
    client.server.scheduler.all([client.connection.answer])


def test_after_a_body_that_is_too_large_the_server_stops_sending_and_reads_on_for_a_while(client):
    client.send(client.records.encrypted(TOO_LARGE))
    client.transport.resume_reading.reset_mock()
    answer(client)
    client.transport.write_eof.assert_called_once()
    client.transport.resume_reading.assert_called_once()
    client.transport.close.assert_not_called()
    client.check_after(LIMITS.receive_s + 1)
    client.transport.close.assert_called_once()


def test_any_other_rejection_closes_the_connection_at_once(client):
    client.send(client.records.encrypted(b"nonsense\r\n\r\n"))
    answer(client)
    client.transport.close.assert_called_once()


def test_a_client_that_has_said_goodbye_is_not_waited_for_and_its_further_bytes_are_ignored(client):
    client.send(client.records.encrypted(TOO_LARGE) + client.goodbye())
    client.send(b"not a record")
    client.transport.close.assert_not_called()
    answer(client)
    assert b" 413 " in client.records.read()
    client.transport.close.assert_called_once()
