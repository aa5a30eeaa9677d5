"""Every route says that the log may be incomplete, or is listed here with the reason why it need not."""

import json
from fnmatch import fnmatchcase
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common.errors import UnavailableError
from common.security.tokens import Scope, TokenFile, Tokens, digest_of
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from tests.support import route_walk
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.incomplete_log import MISSING, IncompleteSystem
from tests.support.tokens import token_named

# Patterns of "METHOD path", by the reason why their answers do not say it.
SILENT = {
    "it serves senders, and what it stores is safe whatever else the log lacks": (
        *("POST /facade", "POST /v1/messages", "POST /v1/logs", "POST /v1/traces", "POST /v1/metrics"),
        *("* /v1/ingest", "POST /v1/collect", "GET /v1/formats", "POST /loki/api/v1/push", "* /elastic*", "* /api/*"),
    ),
    "it describes this server, and not the log": (
        *("GET /livez", "GET /readyz", "GET /ready", "GET /metrics", "GET /v1/history", "GET /v1/limits"),
        *("GET /openapi.json", "GET /v1/ca", "GET /v1/hosts", "GET /loki/api/v1/status/buildinfo", "GET /v1/topics"),
    ),
    "it explains the query language, without reading the log": (
        "GET /v1/language",
        "GET /v1/outline",
        "GET /v1/completions",
    ),
    "its client has not signed in yet, and must not learn the addresses of the hosts": (
        *("* /v1/session", "POST /v1/join", "POST /v1/join/check"),
    ),
    "the status says it in its `reason`": ("GET /v1/cluster",),
    "a WebSocket needs a real server, so tests/cluster/test_incomplete_answers.py asks it": ("GET /loki/api/v1/tail",),
}
OPERATIONS = {f"{method} {path}": (method, path, operation) for method, path, operation in route_walk.operations()}
TOKENS = (
    token_named("root", (Scope.ADMIN,)),
    token_named("reader"),
    token_named("editor", (Scope.EDIT,)),
    token_named("sender", (Scope.WRITE,)),
)


class StaleServer:
    """A facade with TOKENS in its file, and the cluster's admin token `deputy`. A call returns a response."""

    def __init__(self, **access):
        self.system = system = IncompleteSystem()
        system.store(route_walk.OWN)
        ScriptedEvaluator(system, "own")
        tokens = Tokens(TokenFile(TOKENS))
        self.cluster = ClusterTokens(system.client, tokens, None, clock=lambda: system.now_s)
        self.http = system.http(
            access=Access(tokens, **access), cluster_tokens=self.cluster, topics=("audit",), destinations=DESTINATIONS
        )
        self("PUT", "/v1/tokens/deputy", {"scopes": ["admin"], "sha256": digest_of("deputy")})

    def __call__(self, method, url, body="", user="root", headers=None):
        self.system.advance(0.5)  # so that no earlier read counts for this request
        text = body if isinstance(body, str) else json.dumps(body)
        headers = {"Authorization": f"Bearer {user}", "Content-Type": "application/json"} | (headers or {})
        return self.http.simulate_request(method, url, body=text, headers=headers)

    def isolate(self):
        self.system.is_isolated = True
        self.system.advance(60)
        self.cluster.poll()


@pytest.fixture
def server():
    made = StaleServer()
    yield made
    made.system.scheduler.close()


def is_listed(name):
    return any(fnmatchcase(name, pattern) for patterns in SILENT.values() for pattern in patterns)


def plain_request(name):
    """Return the URL, the headers and the body of a request that gets an operation to read the log."""
    _method, path, operation = OPERATIONS[name]
    url, headers, body = next(route_walk.requests(path, operation))
    parameters = {
        "/v1/error": f"?at={route_walk.OWN[0].id}",
        "/v1/compare": "?q=login",
        "/v1/suggestion": "?q=usr=u1",
        "/loki/api/v1/query": '?query=count_over_time({user="u1"}[2d])',
    }
    if path in parameters:
        return path + parameters[path], headers, body
    return url.replace("/missing/searches", "/deputy/searches"), headers, body


@pytest.mark.slow
def test_each_route_says_it_or_is_listed(server):
    silent = []
    for name in (name for name in OPERATIONS if not is_listed(name)):
        url, headers, body = plain_request(name)
        if name.startswith("GET"):
            server("GET", url, headers=headers)  # An answer from a cache must say it, too.
        response = server(OPERATIONS[name][0], url, body, headers=headers)
        reason = response.headers.get("X-Incomplete", "")
        is_json = response.headers.get("Content-Type", "").partition(";")[0].endswith(("/json", "+json"))
        if MISSING not in reason or (is_json and response.text and response.json.get("may_be_incomplete") != reason):
            silent.append(f"{name}: {response.status} {response.text[:200]}")
    assert [] == silent


def test_no_listed_route_has_gone():
    for pattern in (pattern for patterns in SILENT.values() for pattern in patterns):
        assert any(fnmatchcase(name, pattern) for name in OPERATIONS), pattern


def test_the_status_says_it(server):
    assert MISSING in server("GET", "/v1/cluster").json["reason"]


@pytest.mark.parametrize("path", ['query_range?query={user="u1"}', "labels?since=2d"])
def test_grafana_finds_it_among_the_warnings(server, path):
    assert MISSING in server("GET", f"/loki/api/v1/{path}").json["warnings"][0]


def test_it_comes_before_the_other_warnings_of_a_logql_query(server):
    url = '/loki/api/v1/query?query=sum_over_time({user="u1"} | unwrap user [2d])'
    notice, *others = server("GET", url).json["warnings"]
    server.system.recover()

    assert MISSING in notice
    assert others == server("GET", url).json["warnings"]


def test_a_client_without_a_valid_token_learns_no_addresses(server):
    server.isolate()
    server.system.advance(60)
    response = server("GET", "/v1/messages", user="guess")

    assert 401 == response.status_code
    assert MISSING not in f"{response.text} {response.headers}"


# Erasures


def erase(server, confirm=True):
    return server("POST", "/v1/erasures", {"query": "user=u1", "confirm": confirm})


@pytest.mark.parametrize("query", ["user=u1", "user=nobody"])
def test_an_erasure_stays_unfinished_also_after_the_host_has_returned(server, query):
    answer = server("POST", "/v1/erasures", {"query": query, "confirm": True}).json
    assert "unfinished" == answer["state"]
    assert [] == server("GET", f"/v1/messages?q={query}").json["messages"]

    server.system.recover()
    server("POST", "/v1/erasures", {"query": query, "confirm": True})
    repeated, first = server("GET", "/v1/erasures").json["erasures"]

    assert "complete" == repeated["state"]
    assert "unfinished" == first["state"]
    assert answer["erased"] == first["erased"]
    assert MISSING in first["reason"]
    assert "Repeat it" in first["reason"]


def test_a_preview_without_a_host_cannot_be_confirmed_after_its_return(server):
    """The range of the preview ends at its newest match, so it would spare those of the returned host."""
    preview = erase(server, confirm=False).json
    assert MISSING in preview["warning"]
    assert "unfinished" == erase(server, preview["confirmation"]).json["state"]

    server.system.recover()
    assert 409 == erase(server, preview["confirmation"]).status_code


def test_an_erasure_by_ids_is_unfinished_if_one_of_them_is_unknown(server):
    known, unknown = route_walk.OWN[0].id, route_walk.OTHERS[0].id

    assert "state" not in server("POST", "/v1/erasures/ids", {"ids": [known]}).json
    assert "unfinished" == server("POST", "/v1/erasures/ids", {"ids": [known, unknown]}).json["state"]
    assert "Repeat it" in server("DELETE", f"/v1/messages/{unknown}").json["message"]


# A host that has restarted alone


@pytest.mark.parametrize("token", ["reader", "editor", "deputy"])
def test_an_isolated_host_refuses_other_tokens_until_it_has_met_a_peer(server, token):
    assert 200 == server("GET", "/v1/messages", user=token).status_code

    server.isolate()
    refusal = server("GET", "/v1/messages", user=token)
    assert 503 == refusal.status_code
    assert f"threefold cluster remove {MISSING}" in refusal.json["message"]
    assert 200 == server("GET", "/v1/messages").status_code

    server.system.is_isolated = False
    server.system.advance(60)
    assert 200 == server("GET", "/v1/messages", user=token).status_code


@pytest.mark.slow
def test_an_isolated_host_lets_an_admin_of_the_cluster_only_send_and_probe(server):
    server.isolate()
    for name, (method, _path, operation) in OPERATIONS.items():
        url, headers, body = plain_request(name)
        is_open = operation.scope in (None, Scope.WRITE) or name == "GET /metrics"
        assert is_open == (server(method, url, body, "deputy", headers).status_code != 503), name
    assert 200 == server("GET", "/readyz?verbose", user="deputy").status_code


@pytest.mark.parametrize(("token", "status"), [("root", 200), ("deputy", 503)])
def test_a_cookie_counts_as_its_token(server, token, status):
    cookie = server("POST", "/v1/session", {"token": token}).headers["Set-Cookie"].partition(";")[0]
    server.isolate()

    assert status == server("GET", "/v1/messages", user="", headers={"Cookie": cookie}).status_code


def test_a_token_is_not_trusted_by_the_name_of_one_in_the_file(server):
    (entry,) = server.cluster.entries.values()
    namesake = replace(entry, token=replace(entry.token, name="root", sha256=digest_of("other")))
    server.cluster.store(namesake)
    server.isolate()

    assert 503 == server("GET", "/v1/messages", user="other").status_code


def test_the_refusal_ends_only_when_the_revocations_of_the_peer_have_been_read(server):
    server.isolate()
    server.system.is_isolated = False
    server("GET", "/v1/messages")

    assert 503 == server("GET", "/v1/messages", user="deputy").status_code


def test_a_host_that_cannot_read_the_tokens_still_notices_the_start_and_end_of_its_isolation(server, monkeypatch):
    """A power cut of all hosts may also stop the archive that has the cluster's tokens."""
    monkeypatch.setattr(server.cluster, "_read", Mock(side_effect=UnavailableError("the archive", "no answer")))
    for is_isolated, status in ((True, 503), (False, 200)):
        server.system.is_isolated = is_isolated
        for _ in range(2):
            server.system.advance(60)
            server.cluster.poll()

        assert status == server("GET", "/v1/messages", user="reader").status_code
        assert 200 == server("GET", "/v1/messages").status_code


def test_a_host_that_requires_no_tokens_refuses_nobody():
    server = StaleServer(owners={0})
    server.isolate()

    assert 200 == server("GET", "/v1/messages", user="reader").status_code
    server.system.scheduler.close()
