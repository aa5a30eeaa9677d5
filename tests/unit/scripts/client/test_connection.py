"""Tests of the retries of scripts.client.connection, without sockets."""

import pytest

from facade import problem_details
from scripts.client import RefusedError, UnavailableError
from tests.unit.scripts.fakes import Servers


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


FOREIGN_404S = [
    b"",
    b"404 page not found\n",
    b"<html><h1>404 Not Found</h1></html>",
    b'{"message":"no Route matched with those values"}',
    b'{"type":"about:blank","title":"Not Found","status":404,"detail":"No static resource"}',
]
OUR_404S = [
    problem_details.body(404, "there is no message"),
    problem_details.body(404, "there is no message", kind=problem_details.TYPE + "missing"),
]


@pytest.mark.parametrize("body", FOREIGN_404S)
def test_after_the_404_of_a_proxy_the_next_server_gets_even_a_request_that_may_not_be_repeated(body):
    servers = Servers([404], [204], body=body)
    servers.answer("POST", "/", may_repeat=False, retry_s=0)
    servers.answer("POST", "/", may_repeat=False, retry_s=0)
    assert "abb" == servers.asked


def test_a_stream_fails_over_after_the_404_of_a_proxy():
    with pytest.raises(RefusedError, match="401"):
        list(Servers([404], [401]).lines("/", {}))


@pytest.mark.parametrize("body", OUR_404S)
def test_the_404_of_a_server_is_final(body):
    servers = Servers([404], [200], body=body)
    with pytest.raises(RefusedError, match=r"^404: there is no message$"):
        servers.answer("GET", "/")
    assert "a" == servers.asked


def test_the_404_of_a_proxy_does_not_end_the_wait_for_another_server():
    Servers([404], [503, 503, 200]).answer("GET", "/")
    with pytest.raises(UnavailableError, match="http://a: 503"):
        Servers([503], [404]).answer("GET", "/")


@pytest.mark.parametrize(("earlier", "may_be_stored"), [([], False), ([502], True)])
def test_a_request_is_refused_as_soon_as_no_url_leads_to_threefold(earlier, may_be_stored):
    servers = Servers([*earlier, 404], [404])
    with pytest.raises(RefusedError, match=r"http://b: .* instead of Threefold") as raised:
        servers.answer("POST", "/")
    assert 404 == raised.value.status
    assert may_be_stored == raised.value.may_be_stored
    assert "ab" * (1 + len(earlier)) == servers.asked
