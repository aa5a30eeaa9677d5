"""Tests of the retries of scripts.client.connection, without sockets."""

import io

import pytest
import urllib3

from scripts.client import RefusedError, UnavailableError
from scripts.client.connection import Connection


class Servers(Connection):
    """Each of the servers a and b has statuses, whose last one repeats. `asked` has a letter for each request."""

    def __init__(self, a, b, *, retry_after_s=0, body=b"{}"):
        self.now_s, self.asked = 0.0, ""
        self._statuses, self._retry_after_s, self._body = {"a": a, "b": b}, retry_after_s, body
        super().__init__(["http://a", "http://b"], retry_s=10, sleep=self._pass, clock=lambda: self.now_s)

    def _pass(self, seconds):
        self.now_s += seconds

    def _request(self, endpoint, *_, **_options):
        name = endpoint.url[-1]
        self.asked += name
        statuses = self._statuses[name]
        status = statuses.pop(0) if len(statuses) > 1 else statuses[0]
        headers = {"Retry-After": str(self._retry_after_s)} if status == 429 else {}
        return urllib3.HTTPResponse(io.BytesIO(self._body), headers, status)


def test_the_server_that_answered_last_is_asked_first_until_it_is_skipped():
    servers = Servers([503, 200], [200])
    servers.answer("GET", "/")
    servers.answer("GET", "/")
    servers.skip_facade()
    servers.answer("GET", "/")
    assert "abba" == servers.asked


@pytest.mark.parametrize(("retry_after_s", "times_asked"), [(8, 2), (11, 1)])
def test_a_pause_that_one_server_asks_for_does_not_hold_for_the_other(retry_after_s, times_asked):
    servers = Servers([429], [503], retry_after_s=retry_after_s)
    with pytest.raises(UnavailableError):
        servers.answer("GET", "/")
    assert times_asked == servers.asked.count("a")
    assert servers.asked.count("b") > 3
    assert 10 == pytest.approx(servers.now_s)


@pytest.mark.parametrize(
    ("method", "status", "body", "may_be_stored"),
    [
        ("POST", 502, b"{}", True),
        ("GET", 502, b"{}", False),
        ("POST", 408, b"{}", False),
        ("POST", 503, b"{}", False),
        ("POST", 503, b'{"results":[]}', True),
    ],
)
def test_a_refusal_remembers_what_an_earlier_attempt_may_have_stored(method, status, body, may_be_stored):
    with pytest.raises(RefusedError) as raised:
        Servers([status], [401], body=body).answer(method, "/")
    assert may_be_stored == raised.value.may_be_stored
