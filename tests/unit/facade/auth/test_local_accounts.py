"""Tests of a facade that trusts its owner, as that of a `threefold serve` without tokens does."""

from types import SimpleNamespace

import pytest

from common.security.tokens import Scope, Token, TokenFile, Tokens, digest_of
from facade.auth.access import Access
from facade.client_disconnects import PEER
from facade.feature_wiring import ROUTES

OWNER, OTHER = 1_000, 1_001


@pytest.fixture
def ask(system):
    tokens = Tokens(TokenFile((Token("grafana", (Scope.READ,), digest_of("sesame")),)))
    http = system.http(access=Access(tokens, owners=(0, OWNER)))

    def request(line, uid, headers=None, **options):
        method, path = line.split()
        return http.simulate_request(method, path, headers=headers, extras={PEER: SimpleNamespace(uid=uid)}, **options)

    return request


@pytest.mark.parametrize(
    ("uid", "headers", "reason"),
    [
        (OTHER, {}, f"user id {OTHER}"),
        (OTHER, {"Authorization": "Bearer wrong"}, "the token is not known"),
        (None, {}, "cannot tell"),
        (0, {"X-Forwarded-For": "127.0.0.1"}, "X-Forwarded-For"),
        (OWNER, {"Forwarded": "for=192.0.2.1"}, "proxy"),
        (OWNER, {"X-Real-IP": ""}, "proxy"),
    ],
)
def test_others_may_only_send_and_probe(ask, uid, headers, reason):
    assert 200 == ask("POST /facade", uid, headers, json={"msg": "hello"}).status_code
    for path in ("/livez", "/readyz?verbose", "/metrics"):
        assert 200 == ask(f"GET {path}", uid, headers).status_code

    refusal = ask("GET /facade", uid, headers)
    assert 401 == refusal.status_code
    assert reason in refusal.json["message"]
    assert "threefold tokens add" in refusal.json["message"]
    assert "sign-in link" in ask("GET /v1/session", uid, headers).json["account_error"]


def test_no_route_but_the_probes_lets_others_do_more_than_send(ask):
    allowed = {
        path
        for path, route in ROUTES.items()
        for method in map(str.upper, route.operations)
        if route.scope(method) not in (None, Scope.WRITE) and ask(f"{method} {path}", OTHER).status_code != 401
    }
    assert {"/metrics"} == allowed


@pytest.mark.parametrize("uid", [0, OWNER])
@pytest.mark.parametrize("headers", [{}, {"Authorization": "Bearer of-another-cluster"}])
def test_the_owner_and_root_need_no_token(ask, uid, headers):
    message_id = ask("POST /facade", uid, headers, json={"msg": "hello"}).json["uuid"]

    assert ["hello"] == ask("GET /facade", uid, headers).json["logs"]
    assert ask(f"DELETE /v1/messages/{message_id}", uid, headers).status_code < 300
    assert ask("GET /v1/session", uid, headers).json["required"] is False


@pytest.mark.parametrize("uid", [OWNER, OTHER])
def test_a_valid_token_decides_whichever_account_sends_it(ask, uid):
    headers = {"Authorization": "Bearer sesame"}
    assert 200 == ask("GET /facade", uid, headers).status_code
    assert 403 == ask("GET /v1/cluster", uid, headers).status_code
