"""What a delivery says to a mail or web server, and makes of its replies. The connection is in memory."""

import email
import io
import socket
import ssl

import pytest

from common.alerts.destinations.catalog import settings_type
from common.alerts.destinations.kinds import email as mail
from common.alerts.destinations.url_and_credentials import DestinationAccess
from common.errors import DeliveryError, FailureScope
from nodes.alerts.destinations import http_request
from tests.support.notifications import MAIL, content_of, destinations_of

TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
SETTINGS = settings_type()(kind="email", sender=MAIL["from"], to=tuple(MAIL["to"]))
GREETED = "220 ready", "250-test", "250 AUTH PLAIN"
ACCEPTED = *GREETED, "250 sender", "250 first", "250 second", "354 go on", "250 stored"


class Conversation:
    """Stands for an attempt and its socket. The server says these lines, whatever it is told."""

    def __init__(self, *lines, address="192.0.2.1"):
        self.port, self.tls, self.heard, self.timeout_s = 0, None, b"", None
        self._replies = "".join(f"{line}\r\n" for line in lines).encode()
        self._address = address

    def connect(self, _host, port, tls):
        self.port, self.tls = port, tls
        return self

    def makefile(self, *_, **_options):
        return io.BytesIO(self._replies)

    def sendall(self, data):
        self.heard += data

    def getsockname(self):
        return self._address, 1

    def settimeout(self, timeout_s):
        self.timeout_s = timeout_s

    def close(self):
        pass


def send_mail(server, url="smtp://mail.example", tls=None, **login):
    return mail.send(server, SETTINGS, DestinationAccess(url, tls, **login), [content_of("disk full")], "http://page/")


def test_an_email_has_the_headers_of_an_automatic_message_and_its_session_has_no_needless_login():
    server = Conversation(*ACCEPTED)
    send_mail(server)
    commands, _, data = server.heard.partition(b"data\r\n")
    message = email.message_from_bytes(data)

    assert "logs@example.org" == message["From"]
    assert "a@example.org, b@example.org" == message["To"]
    assert "Fri, 15 Jan 2027 08:00:00 +0000" == message["Date"]
    assert "auto-generated" == message["Auto-Submitted"]
    assert "quoted-printable" == message["Content-Transfer-Encoding"]
    assert b"AUTH" not in commands
    assert data.endswith(b"quit\r\n")


@pytest.mark.parametrize(
    ("url", "tls", "port"), [("smtp://mail", None, 25), ("smtps://mail", TLS, 465), ("smtp://mail:2525", None, 2525)]
)
def test_mail_goes_to_the_port_of_its_url_or_its_scheme(url, tls, port):
    server = Conversation(*ACCEPTED)
    send_mail(server, url, tls)

    assert port == server.port
    assert tls is server.tls


def test_starttls_uses_the_submission_port_and_sends_nothing_to_a_server_without_it():
    server = Conversation(*ACCEPTED)
    with pytest.raises(DeliveryError, match="STARTTLS"):
        send_mail(server, tls=TLS)

    assert 587 == server.port
    assert b"example.org>" not in server.heard


def test_a_host_without_a_full_name_greets_with_its_ipv6_address_without_the_zone(monkeypatch):
    monkeypatch.setattr(socket, "gethostname", lambda: "log1")
    server = Conversation(*ACCEPTED, address="2001:db8::1%eth0")
    send_mail(server)

    assert server.heard.startswith(b"ehlo [IPv6:2001:db8::1]\r\n")


@pytest.mark.parametrize(
    ("lines", "subject", "scope"),
    [
        (["554 go away"], "session", FailureScope.DESTINATION),
        ([*GREETED, "550 unknown sender"], "sender", FailureScope.DESTINATION),
        ([*GREETED, "552 too large"], "message", FailureScope.MESSAGE),
    ],
)
def test_a_refusal_of_a_mail_server_says_what_was_refused_and_has_its_code(lines, subject, scope):
    with pytest.raises(DeliveryError, match=f"refused the {subject}") as caught:
        send_mail(Conversation(*lines))

    assert scope is caught.value.scope
    assert int(lines[-1][:3]) == caught.value.status


def test_a_temporary_refusal_of_a_recipient_is_retried_and_a_permanent_one_is_a_warning():
    def refusing(code):
        return Conversation(*GREETED, "250 sender", "250 first", f"{code} no", "354 go on", "250 stored")

    assert "b@example.org" in send_mail(refusing(500))
    with pytest.raises(DeliveryError) as caught:
        send_mail(refusing(499))
    assert ("a@example.org",) == caught.value.delivered_to


@pytest.mark.parametrize(("url", "tls", "port"), [("http://hook", None, 80), ("https://hook", TLS, 443)])
def test_a_url_without_a_port_or_a_path_means_the_root_at_the_port_of_its_scheme(url, tls, port):
    server = Conversation("HTTP/1.1 200 OK", "")

    assert "" == http_request.request(server, "GET", url, tls=tls).refusal
    assert port == server.port
    assert server.heard.startswith(b"GET / HTTP/1.1\r\n")


@pytest.mark.parametrize(
    ("lines", "ending"),
    [
        (["HTTP/1.1 302 Found", "", "moved"], "final URL"),
        (["HTTP/1.1 400 No", "", " "], "400 Bad Request"),
        (["HTTP/1.1 400 No", "", "no such channel"], "400 Bad Request: no such channel"),
        (["HTTP/1.1 400 No", "Transfer-Encoding: chunked", "", "broken"], "400 Bad Request"),
        (["HTTP/1.1 400 No", "Content-Encoding: gzip", "", "as it is"], "400 Bad Request: as it is"),
    ],
)
def test_a_refusal_has_the_reason_in_its_body_if_that_can_be_read_quickly(lines, ending):
    server = Conversation(*lines)

    assert http_request.request(server, "GET", "http://hook", tls=None).refusal.endswith(ending)
    assert http_request.REASON_S == server.timeout_s


def test_a_past_date_in_retry_after_asks_for_no_pause_also_if_the_server_does_not_tell_its_time():
    server = Conversation("HTTP/1.1 429 Later", "Retry-After: Sat, 01 Jan 2000 00:00:00 GMT", "")

    assert 0 == http_request.request(server, "GET", "http://hook", tls=None).retry_after_s


def test_a_destination_that_the_configuration_has_lost_still_has_limits_and_a_revision():
    destinations = destinations_of({"kind": "webhook", "url": "http://hook"})

    assert destinations.limits("lost").batch
    assert destinations.revision("lost") == destinations.revision("ops")
