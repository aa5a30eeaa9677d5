"""Tests of facade.api.middleware: request context, permission, timing, and the form of errors, over HTTP."""

from unittest.mock import Mock

import pytest

from common.errors import RateError
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade import problem_details
from facade.auth.access import Access
from facade.auth.cross_site_protection import Origins
from facade.greenlet_scheduler import CONNECTION_CLOSED, is_abandoned
from facade.ingest.encoding.message_maker import MessageMaker
from scripts.command_line.admin import tokens
from tests.support.facade import NODES, OTHER_REGISTRY, REGISTRY

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


@pytest.fixture
def file(tmp_path):
    """A file with a token that may only read."""
    made = tmp_path / "tokens.toml"
    tokens.write(made, [Token("reader", (Scope.READ,), digest_of("reader"))])
    return made


def test_responses_problems_and_log_lines_name_their_request(http, logged):
    """The response, a problem document, and the log lines of facade and node have the request id and the trace."""
    headers = {"X-Request-ID": "order-7", "traceparent": f"00-{TRACE}-{SPAN}-01"}
    stored = http.simulate_post("/facade", json={"msg": "a"}, headers=headers)
    wrong = http.simulate_post("/facade", json={"msg": 5}, headers=headers)

    assert ["order-7", "order-7"] == [response.headers["x-request-id"] for response in (stored, wrong)]
    assert "order-7" == wrong.json["request_id"]
    assert wrong.json["traceparent"].startswith(f"00-{TRACE}-")
    assert ["order-7"] in [line.get("request_ids") for line in logged]


def test_every_response_says_where_its_time_went(system, http):
    """Server-Timing has the time for the queue, the registry, the nodes and the journal, also for an error."""
    paths = ("/facade", "/v1/messages", "/nowhere")
    replies = [http.simulate_post("/facade", json={"msg": "a"}), *(http.simulate_get(path) for path in paths)]
    for node in NODES:
        system.transport.kill(node)
    replies.append(http.simulate_post("/v1/messages", json={"msg": "a"}))
    timings = [
        {name: float(spent) for name, spent in (part.split(";dur=") for part in header.split(", "))}
        for header in (reply.headers["server-timing"] for reply in replies)
    ]

    assert [["queue", "registry", "node", "store"]] * 5 == [list(timing) for timing in timings]
    assert all(spent >= 0 for timing in timings for spent in timing.values())
    assert timings[0]["store"] < timings[0]["node"]
    assert timings[0]["registry"] > 0 < timings[-1]["node"]  # all nodes were tried


@pytest.mark.slow
@pytest.mark.parametrize(
    ("broken", "how", "message"),
    [
        (NODES, "cut", "may still be stored"),
        (NODES, "kill", "no logging node could serve the request"),
        ((REGISTRY, OTHER_REGISTRY), "kill", "no registry answers"),
    ],
)
def test_a_request_that_nobody_answered_is_503(system, logged, http, broken, how, message):
    """The client learns when to retry, and under which id its message may be stored, if it may be."""
    for address in broken:
        getattr(system.transport, how)(address)
    posted, read = http.simulate_post("/facade", json={"msg": "a"}), http.simulate_get("/facade")

    for response in (posted, read):
        assert 503 == response.status_code
        assert "1" == response.headers["retry-after"]
        assert "application/problem+json" == response.headers["content-type"]
        assert "failure" == response.json["status"]
    assert message in posted.json["message"]
    assert (how == "cut") == ("uuid" in posted.json)
    assert "uuid" not in read.json
    assert {"warning"} == {line["log_level"] for line in logged if line["event"] == "request failed"}


def test_a_defect_is_500_without_details(system, logged):
    """An unexpected exception is logged with its details; the client gets none of them."""

    def broken():
        raise ZeroDivisionError("secret")

    http = system.http(maker=MessageMaker(new_id=broken))
    response = http.simulate_post("/facade", json={"msg": "a"})

    assert 500 == response.status_code
    assert "internal error" == response.json["message"]
    assert ["secret"] == [str(line["exc_info"]) for line in logged if line["log_level"] == "error"]
    assert "secret" not in response.text


@pytest.mark.parametrize(
    ("header", "status", "challenge"),
    [
        (None, 401, 'Bearer realm="threefold"'),
        ("Bearer reader", 403, 'Bearer realm="threefold", error="insufficient_scope"'),
    ],
)
def test_a_request_without_permission_is_refused_with_a_challenge(system, file, header, status, challenge):
    """WWW-Authenticate is that of RFC 6750; nothing is stored, and the response does not repeat the token."""
    http = system.http(access=Access(Tokens(file)))
    response = http.simulate_post("/facade", json={"msg": "a"}, headers={"Authorization": header} if header else {})

    assert status == response.status_code
    assert challenge == response.headers["www-authenticate"]
    assert {"status": "failure"}.items() <= response.json.items()
    assert [] == system.attempts()
    assert header is None or "Bearer" not in response.json["message"]


@pytest.mark.slow
def test_a_client_over_its_rate_is_refused_with_the_seconds_to_wait(system):
    """The response is 429, with Retry-After."""
    http = system.http(access=Access(None, "1/minute"))
    assert 200 == http.simulate_post("/facade", json={"msg": "a"}).status_code
    response = http.simulate_post("/facade", json={"msg": "a"})

    assert 429 == response.status_code
    assert 1 <= int(response.headers["retry-after"]) <= 60
    assert "1 per 1 minute" in response.json["message"]


def test_idempotency_keys_of_two_tokens_are_different_keys(system, tmp_path):
    """Two clients that happen to use one key do not share a message."""
    made = tmp_path / "tokens.toml"
    tokens.write(made, [Token(name, (Scope.WRITE,), digest_of(name)) for name in ("one", "two")])
    http = system.http(access=Access(Tokens(made)))

    def posted(token, key):
        headers = {"Authorization": f"Bearer {token}", "Idempotency-Key": key}
        response = http.simulate_post("/facade", json={"msg": "a"}, headers=headers)
        return response.json["uuid"], response.headers.get("idempotent-replayed")

    first, other, again = posted("one", "k"), posted("two", "k"), posted("one", "k")

    assert first[1] is None
    assert other[1] is None
    assert "true" == again[1]
    assert first[0] == again[0] != other[0]


@pytest.mark.parametrize(
    ("path", "headers", "waits"),
    [
        ("/v1/topics", {"Authorization": "Bearer reader"}, True),
        ("/v1/topics", {"Cookie": "threefold_session=x"}, True),
        ("/v1/topics", {}, False),
        ("/v1/history", {"Authorization": "Bearer reader"}, False),
        ("/v1/session", {"Authorization": "Bearer reader"}, False),
    ],
)
def test_only_a_request_with_credentials_about_the_log_waits_for_revocations(system, file, path, headers, waits):
    cluster = Mock()
    system.http(access=Access(Tokens(file)), cluster_tokens=cluster).simulate_get(path, headers=headers)
    assert waits == cluster.require_current.called


def test_the_work_for_a_request_knows_that_its_client_has_left_and_later_work_does_not(system):
    closed, seen = system.scheduler.event(), []
    closed.set()
    system.http(draining=lambda: seen.append(is_abandoned())).simulate_get(
        "/readyz", extras={CONNECTION_CLOSED: closed}
    )
    assert [True] == seen
    assert not is_abandoned()


SIBLING = "https://app.example"


def test_only_a_preflight_of_an_allowed_page_is_answered_without_its_route(system):
    http = system.http(origins=Origins(allowed=[SIBLING]))
    page = {"Origin": SIBLING}
    asking = page | {"Access-Control-Request-Method": "POST"}
    assert http.simulate_options("/v1/limits", headers=asking).status_code == 204
    assert "access-control-allow-methods" not in http.simulate_options("/v1/limits", headers=page).headers
    assert http.simulate_get("/v1/limits", headers=asking).status_code == 200


def test_responses_vary_by_origin_only_if_other_sites_are_allowed(system):
    assert system.http(origins=Origins(allowed=[SIBLING])).simulate_get("/livez").headers["vary"] == "Origin"
    assert "vary" not in system.http().simulate_get("/livez").headers


def test_an_allowed_page_may_post_messages_and_read_what_only_admins_may(system):
    http = system.http(origins=Origins(allowed=[SIBLING]))
    page = {"Origin": SIBLING, "Sec-Fetch-Site": "cross-site"}
    assert http.simulate_post("/facade", json={"msg": "a"}, headers=page).status_code == 200
    assert http.simulate_get("/v1/erasures", headers=page).status_code == 200


def test_a_problem_has_the_type_of_its_error_and_the_position_of_a_mistake(http):
    refused = http.simulate_get("/v1/messages", params={"q": "disk (full"}).json
    assert refused["type"] == f"{problem_details.TYPE}query"
    assert refused["position"] >= len("disk ")


def test_a_client_over_its_rate_is_told_the_whole_time_to_wait(system):
    access = Mock(Access, **{"check.side_effect": RateError("too many", 77)})
    assert system.http(access=access).simulate_get("/v1/topics").headers["retry-after"] == "77"


def test_a_path_with_parameters_is_never_suggested(http):
    assert "{" not in http.simulate_get("/v1/searchez/search_name").json["message"]


def test_a_trailing_slash_is_accepted_only_in_the_paths_of_elasticsearch(http):
    assert http.simulate_get("/elastic/").status_code == 200
    assert http.simulate_get("/elastic/_cluster/health/").status_code == 200
    assert http.simulate_get("/livez/").status_code == 404


def test_a_refused_read_is_logged_each_time(http, logged):
    for _ in range(3):
        http.simulate_get("/v1/messages?limit=0")
    assert [line["log_level"] for line in logged if line.get("status") == 400] == ["info"] * 3
