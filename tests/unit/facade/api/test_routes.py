"""Tests of facade.api.routes: what holds for every route that stores messages."""

import pytest

from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from scripts import tokens
from tests.support.facade import NODES
from tests.support.ingest import stored

BODIES = {
    "POST /v1/messages": '{"msg":"a"}',
    "POST /v1/logs": '{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"}}]}]}]}',
    "POST /v1/ingest": "a",
    "POST /loki/api/v1/push": '{"streams":[{"values":[["0","a"]]}]}',
    "PUT /elastic/_bulk": '{"index":{}}\n{"msg":"a"}',
    "POST /elastic/logs/_bulk": '{"index":{}}\n{"msg":"a"}',
    "PUT /elastic/logs/_doc/1": '{"msg":"a"}',
}


@pytest.fixture(params=BODIES)
def send(request):
    """Sends one message by a route, and returns the status."""
    return lambda http, **headers: (
        http.simulate_request(
            *request.param.split(), body=BODIES[request.param], content_type="application/json", headers=headers
        ).status_code
    )


def test_storing_needs_the_write_scope(system, send, tmp_path):
    """No other scope is needed."""
    tokens.write(tmp_path / "tokens", [Token(scope.value, (scope,), digest_of(scope)) for scope in Scope])
    http = system.http(access=Access(Tokens(tmp_path / "tokens")))

    assert 401 == send(http)
    assert 403 == send(http, Authorization="Bearer read")
    assert send(http, Authorization="Bearer write") < 300
    assert 1 == len(stored(system.http()))


@pytest.mark.parametrize("path", ["/v1/ingest", "/loki/api/v1/push", "/elastic/_bulk", "/elastic/logs/_doc"])
def test_shippers_are_asked_for_a_password(system, path, tmp_path):
    """Clients such as wget send theirs only then. A browser is not asked, because it would keep the password."""
    tokens.write(tmp_path / "tokens", [Token("shipper", (Scope.WRITE,), digest_of("secret"))])
    http = system.http(access=Access(Tokens(tmp_path / "tokens")))

    assert "Basic realm=" in http.simulate_post(path).headers["WWW-Authenticate"]
    assert "Basic" not in http.simulate_post(path, headers={"Accept-Language": "en"}).headers["WWW-Authenticate"]


def test_pages_of_other_sites_store_nothing(http, send):
    """Browsers send forms and text without asking first."""
    assert 403 == send(http, Origin="https://other.example")
    assert [] == stored(http)


def test_an_outage_is_a_503(system, http, send):
    """Shippers retry it."""
    for node in NODES:
        system.transport.kill(node)

    assert 503 == send(http)


def test_requests_count_in_the_history(system, http, send):
    """The page draws its chart from these samples."""
    send(http)

    assert system.collector.request_rate.last().p50_ms is not None
