"""Tests of facade.feature_wiring: the scope of each route, and what holds for all that store messages."""

import re

import pytest

from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.feature_wiring import ROUTES
from scripts.command_line.admin import tokens
from tests.support import route_walk
from tests.support.facade import NODES
from tests.support.ingest import stored

OPEN_PATHS = (
    "/v1/join",
    "/v1/join/check",
    "/v1/ca",
    "/v1/session",
    "/v1/limits",
    "/livez",
    "/readyz",
    "/ready",
    "/openapi.json",
)
WRITE_PATHS = (
    "/api/0/",
    *("/v1/hosts", "/v1/ingest", "/v1/collect", "/v1/formats", "/loki/api/v1/push", "/elastic"),
    *("/v1/logs", "/v1/traces", "/v1/metrics"),
)
ADMIN_PATHS = (
    "/v1/source-maps/",
    "/v1/erasures",
    "/v1/tokens",
    "/v1/dsn-keys",
    "/v1/cluster",
    "/v1/history",
    "/metrics",
)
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


@pytest.mark.sampled
def test_pages_of_other_sites_store_nothing(http, send):
    """Browsers send forms and text without asking first."""
    assert 403 == send(http, Origin="https://other.example")
    assert [] == stored(http)


@pytest.mark.sampled
def test_an_outage_is_a_503(system, http, send):
    """Shippers retry it."""
    for node in NODES:
        system.transport.kill(node)

    assert 503 == send(http)


@pytest.mark.sampled
def test_requests_count_in_the_history(system, http, send):
    """The page draws its chart from these samples."""
    send(http)

    assert system.collector.request_rate.last().p50_ms is not None


def promised_scope(method, path):
    """The scope that the manual names for an operation; None if it is open to all."""
    if path in OPEN_PATHS or path.startswith("/api/{project}/"):  # The latter take a DSN key instead.
        return None
    if path.startswith(WRITE_PATHS) or (method, path) in (("POST", "/facade"), ("POST", "/v1/messages")):
        return Scope.WRITE
    if path.startswith(ADMIN_PATHS) or (method, path) == ("DELETE", "/v1/messages/{message_id}"):
        return Scope.ADMIN
    changes_a_rule = path.startswith("/v1/alerts/") and method != "GET" and not path.endswith("/preview")
    changes_a_mark = path.startswith(("/v1/marks", "/v1/notes")) and method != "GET"
    return Scope.EDIT if changes_a_rule or changes_a_mark else Scope.READ


def test_each_operation_refuses_the_tokens_that_lack_its_scope(system, tmp_path):
    """Editing and writing together do not make an admin. A refused request reaches no node."""
    lacking = {
        Scope.READ: (Scope.WRITE,),
        Scope.WRITE: (Scope.EDIT,),
        Scope.EDIT: (Scope.READ, Scope.WRITE),
        Scope.ADMIN: (Scope.EDIT, Scope.WRITE),
    }
    made = [Token(f"no-{scope}", others, digest_of(f"no-{scope}")) for scope, others in lacking.items()]
    tokens.write(tmp_path / "tokens", made)
    http = system.http(access=Access(Tokens(tmp_path / "tokens")))

    for method, path, operation in route_walk.operations():
        scope = promised_scope(method, path)
        assert scope == operation.scope, f"{method} {path}"
        if scope:
            url = re.sub("{.+?}", "name", path)
            response = http.simulate_request(method, url, headers={"Authorization": f"Bearer no-{scope}"})
            assert 403 == response.status_code, f"{method} {path}"
    assert [] == system.attempts()


@pytest.mark.parametrize(
    ("query", "is_shipper"),
    [("msg_field=log", True), ("topic=a&msg_field=log", True), ("not_msg_field=log", False), ("", False)],
)
def test_a_post_of_messages_is_that_of_a_shipper_only_if_it_names_the_member_of_its_text(query, is_shipper):
    assert is_shipper == ROUTES["/v1/messages"].serves_shipper(query)
