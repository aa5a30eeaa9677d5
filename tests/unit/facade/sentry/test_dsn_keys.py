"""DSN keys: who manages them, who may send with them, and at what rate. The facades have nodes in memory."""

import gzip
import itertools

import pytest
from structlog.testing import capture_logs

from common import config
from common.security.sentry_dsn_keys import DsnKey, parse_origin
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from facade.auth.cross_site_protection import Origins
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import CpuMeter
from facade.sentry.dsn_keys import DsnKeys
from facade.sentry.handlers import WEB_BODY_BYTES
from facade.sentry.path_rules import sdk_project
from scripts.command_line.admin import tokens
from tests.support.dsn import Dsn, add_dsn
from tests.support.facade import NODES, MemorySystem
from tests.support.sentry import envelope, event

SITE = "https://shop.example"
TOPICS = {"web": config.TopicSettings(retention_gb=1), "audit": config.TopicSettings(retention_days=7)}
EVENT = '{}\n{"type":"event"}\n{"message":"disk full"}\n'
LOG = '{}\n{"type":"log","item_count":1}\n{"items":[{"timestamp":1800000000,"level":"info","body":"started"}]}\n'
TRANSACTION = '{}\n{"type":"transaction"}\n{}\n'


@pytest.fixture
def http(system):
    """A facade without tokens, which has the other site `https://app.example` in `cors_origins`."""
    return system.http(topics=TOPICS, origins=Origins([], allowed=["https://app.example"]))


@pytest.fixture
def secured(system, tmp_path):
    """A facade with a token for each scope, which is named after it, and the admin token `limited` for one topic."""
    scoped = [Token(scope.value, (scope,), digest_of(scope.value)) for scope in Scope]
    tokens.write(tmp_path / "tokens.toml", [*scoped, Token("limited", (Scope.ADMIN,), digest_of("limited"), ("web",))])
    cluster = ClusterTokens(system.client, Tokens(tmp_path / "tokens.toml"), None, clock=lambda: system.now_s)
    return system.http(access=Access(cluster.tokens), cluster_tokens=cluster, topics=TOPICS)


def bearer(token):
    return {"Authorization": f"Bearer {token}"}


def send(http, dsn, body=EVENT, **headers):
    return http.simulate_post(dsn.path(), body=body, headers=dsn.headers | headers)


def preflight(http, path, origin, method="POST"):
    return http.simulate_options(path, headers={"Origin": origin, "Access-Control-Request-Method": method})


def put(http, name="shop", key="secret", headers=None, **settings):
    body = {"service": "shop", "sha256": digest_of(key)} | settings
    return http.simulate_put(f"/v1/dsn-keys/{name}", json=body, headers=headers)


# Managing keys


def test_a_change_applies_at_every_server_when_it_is_answered(system, http):
    other = system.http()
    assert 401 == send(other, Dsn("0" * 32, "123456")).status_code
    dsn = add_dsn(http)
    assert 200 == send(other, dsn).status_code

    statuses = [http.simulate_delete(f"/v1/dsn-keys/{name}").status_code for name in ("shop", "shop", "sho")]

    assert [200, 200, 404] == statuses
    refused = send(other, dsn)
    assert 401 == refused.status_code
    assert "revoked" in refused.text


def test_a_revoked_name_can_be_used_again_but_not_its_key(http):
    assert [201, 200] == [put(http).status_code for _ in range(2)]
    assert 400 == put(http, key="another").status_code
    assert 400 == put(http, rate=5).status_code
    http.simulate_delete("/v1/dsn-keys/shop")

    assert 400 == put(http).status_code
    assert 201 == put(http, key="another").status_code


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"topic": "typo"}, "not declared"),
        ({"topic": "_tokens"}, "not a valid topic"),
        ({"service": "shop\n"}, "control characters"),
        ({"rate": 0}, "rate"),
        ({"origins": [SITE]}, "size limit"),
        ({"origins": [SITE], "topic": "audit"}, "size limit"),
        ({"origins": ["shop.example"], "topic": "web"}, "not an origin"),
        ({"origins": [f"{SITE}/cart"], "topic": "web"}, "not an origin"),
        ({"origins": ["https://*shop.example"], "topic": "web"}, "not an origin"),
    ],
)
def test_an_invalid_key_is_refused_with_the_reason(http, settings, reason):
    refused = put(http, **settings)

    assert 400 == refused.status_code
    assert reason in refused.text
    assert [] == http.simulate_get("/v1/dsn-keys").json["keys"]


def test_the_number_of_valid_keys_is_limited(http, monkeypatch):
    monkeypatch.setattr("facade.sentry.key_management.MAX_KEYS", 1)
    add_dsn(http, "first")
    assert 400 == put(http).status_code
    http.simulate_delete("/v1/dsn-keys/first")
    assert 201 == put(http).status_code


@pytest.mark.parametrize("token", ["read", "write", "edit", "limited"])
def test_only_an_unlimited_admin_manages_keys(secured, token):
    add_dsn(secured, "kept", headers=bearer("admin"))

    assert 403 == put(secured, headers=bearer(token), topic="web").status_code
    assert 403 == secured.simulate_get("/v1/dsn-keys", headers=bearer(token)).status_code
    assert 403 == secured.simulate_delete("/v1/dsn-keys/kept", headers=bearer(token)).status_code


def test_the_revocation_of_a_token_names_the_keys_that_it_has_added(secured):
    dsn = add_dsn(secured, "checkout", headers=bearer("admin"))

    assert "checkout" in secured.simulate_delete("/v1/tokens/admin", headers=bearer("admin")).json["warning"]
    assert 200 == send(secured, dsn).status_code


def test_a_change_warns_while_a_node_is_absent(system, http):
    add_dsn(http)
    system.transport.kill(NODES[0])

    assert NODES[0] in http.simulate_delete("/v1/dsn-keys/shop").json["warning"]


def test_a_surviving_server_repeats_a_revocation_that_a_restore_has_lost(system, tmp_path):
    def keys_with_copy(of):
        return DsnKeys(of.client, tmp_path / "copy", clock=lambda: of.now_s)

    http = system.http(dsn_keys=keys_with_copy(system))
    dsn = add_dsn(http)
    http.simulate_delete("/v1/dsn-keys/shop")
    restored = MemorySystem()
    try:
        assert 201 == put(restored.http(), key=dsn.key).status_code  # The backup has only the addition.

        keys_with_copy(restored).log.poll_if_in_use()

        assert "revoked" in send(restored.http(), dsn).text
    finally:
        restored.scheduler.close()


# Sending


def test_a_key_is_not_a_token_and_a_token_is_not_a_key(secured):
    dsn = add_dsn(secured, headers=bearer("admin"))
    assert 200 == send(secured, dsn).status_code

    as_authorization = {"Authorization": dsn.headers["X-Sentry-Auth"]}
    assert 200 == secured.simulate_post(dsn.path(), body=EVENT, headers=as_authorization).status_code
    assert 202 == secured.simulate_get(dsn.path(f"cron/backup/{dsn.key}"), params={"status": "ok"}).status_code

    for headers in (bearer(dsn.key), dsn.headers, as_authorization):
        assert 401 == secured.simulate_post("/v1/messages", json={"msg": "forged"}, headers=headers).status_code
        assert 401 == secured.simulate_get("/v1/messages", headers=headers).status_code
    assert 401 == secured.simulate_post(dsn.path(), body=EVENT, headers=bearer("admin")).status_code
    assert 401 == send(secured, dsn._replace(key="admin")).status_code


def test_only_the_exact_key_with_its_own_project_is_accepted_even_without_tokens(http):
    dsn = add_dsn(http)
    near_misses = [dsn._replace(key=key) for key in ("", dsn.key[:-1], f"{dsn.key}0", digest_of(dsn.key))]
    near_misses += [dsn._replace(project=project) for project in ("1", f"{dsn.project}0", f"0{dsn.project}")]

    assert {401} == {send(http, wrong).status_code for wrong in near_misses}
    assert [] == http.simulate_get("/v1/messages").json["messages"]
    assert 200 == http.simulate_post(dsn.path(), body=EVENT, params={"sentry_key": dsn.key}).status_code


def test_a_key_for_web_pages_stops_working_where_its_topic_has_no_size_limit(system, http):
    dsn = add_dsn(http, topic="web", origins=[SITE])

    assert 403 == send(system.http(topics=["web"]), dsn).status_code
    assert 403 == send(system.http(), dsn).status_code
    assert 200 == send(http, dsn).status_code


# Web pages


@pytest.mark.parametrize(
    ("given", "origin", "is_allowed"),
    [
        ("HTTPS://Shop.Example:443/", SITE, True),
        (SITE, "http://shop.example", False),
        (SITE, "https://shop.example:8443", False),
        (SITE, "https://shop.example.evil.example", False),
        (SITE, "https://www.shop.example", False),
        (SITE, "null", False),
        ("https://*.shop.example", "https://a.b.shop.example", True),
        ("https://*.shop.example", "http://www.shop.example", False),
        ("https://*.shop.example", "https://www.shop.example:8443", False),
        ("https://*.shop.example", "https://www.shop.example.evil.example", False),
        ("http://*.shop.example", "https://www.shop.example", False),
        ("https://*.shop.example", SITE, False),
        ("https://*.shop.example", "https://myshop.example", False),
        ("http://localhost:3000", "http://localhost:3000", True),
        ("http://localhost:8080", "http://localhost:80", False),
        ("*", "null", True),
    ],
)
def test_the_origins_that_a_key_allows(given, origin, is_allowed):
    assert is_allowed == DsnKey("shop", "", "shop", "web", 1, (parse_origin(given),)).allows_origin(origin)


def test_a_page_of_the_keys_origin_sends_events_and_can_read_every_answer(http):
    dsn = add_dsn(http, topic="web", origins=[SITE], rate=1)
    responses = [preflight(http, dsn.path(), SITE), *(send(http, dsn, Origin=SITE) for _ in range(2))]
    http.simulate_delete("/v1/dsn-keys/shop")
    responses.append(send(http, dsn, Origin=SITE))

    assert [204, 200, 429, 401] == [response.status_code for response in responses]
    for response in responses:
        assert SITE == response.headers["Access-Control-Allow-Origin"]
        assert "X-Sentry-Rate-Limits" in response.headers["Access-Control-Expose-Headers"]
        assert "Access-Control-Allow-Credentials" not in response.headers


@pytest.mark.parametrize("origin", ["https://evil.example", "https://app.example", "null"])
def test_no_other_page_sends_events_even_if_it_is_in_cors_origins(http, origin):
    for dsn in (add_dsn(http, "page", topic="web", origins=[SITE]), add_dsn(http, "server", topic="web")):
        for refused in (preflight(http, dsn.path(), origin), send(http, dsn, Origin=origin)):
            assert 403 == refused.status_code
            assert "Access-Control-Allow-Origin" not in refused.headers
    assert [] == http.simulate_get("/v1/messages", params={"topic": "web"}).json["messages"]


def test_the_origin_of_a_key_opens_no_other_route_of_a_host_without_tokens(http):
    dsn = add_dsn(http, topic="web", origins=[SITE])
    headers = dsn.headers | {"Origin": SITE, "Sec-Fetch-Site": "cross-site", "Host": "localhost"}

    assert 403 == http.simulate_post("/v1/messages", body="forged", headers=headers).status_code
    assert 403 == put(http, "another", headers=headers).status_code
    assert "Access-Control-Allow-Origin" not in http.simulate_get("/v1/messages", headers=headers).headers


def test_only_the_routes_of_sdks_are_exempt_from_the_cross_site_rules():
    assert {"envelope", "store", "cron", "{rest:path}"} == {path.split("/")[3] for path in ROUTES if sdk_project(path)}


# Rate limits


def test_a_flooded_key_is_told_when_to_resume_and_other_keys_are_not_affected(system, http):
    other, flooded = add_dsn(http, "other", rate=2), add_dsn(http, rate=2)

    *accepted, refused = (send(http, flooded) for _ in range(3))

    assert [200, 200, 429] == [response.status_code for response in (*accepted, refused)]
    assert "30" == refused.headers["Retry-After"]
    assert "30:default;error:key" in refused.headers["X-Sentry-Rate-Limits"]
    assert 200 == send(http, other).status_code
    system.advance(30)
    assert [200, 429] == [send(http, flooded).status_code for _ in range(2)]


def test_logs_and_declined_items_cost_no_events(http):
    dsn = add_dsn(http, rate=1)

    assert [200] * 10 + [429] == [send(http, dsn, LOG).status_code for _ in range(11)]
    assert {200} == {send(http, dsn, TRANSACTION).status_code for _ in range(5)}
    assert 200 == send(http, dsn).status_code


def test_logs_still_arrive_over_the_limit_of_events_until_the_sender_ignores_it(http):
    dsn = add_dsn(http, rate=2)
    assert [200, 200, 429] == [send(http, dsn).status_code for _ in range(3)]

    assert 200 == send(http, dsn, LOG).status_code
    assert 429 == send(http, dsn, "not even an envelope").status_code


def test_a_flood_of_oversized_bodies_is_refused_unread_whatever_the_rate(system, http, monkeypatch):
    monkeypatch.setattr("facade.sentry.rate_limits.OVERSIZED_PER_MINUTE", 2)
    other, flooded = (add_dsn(http, name, topic="web", origins=[SITE]) for name in ("other", "flooded"))
    oversized = gzip.compress(bytes(WEB_BODY_BYTES + 1))

    assert [400, 400, 400] == [send(http, flooded, "torn").status_code for _ in range(3)]
    assert [413, 413, 429] == [send(http, flooded, oversized).status_code for _ in range(3)]
    assert 200 == send(http, other).status_code
    system.advance(30)
    assert 200 == send(http, flooded).status_code


def test_an_oversized_envelope_counts_even_if_its_event_is_stored(http, monkeypatch):
    monkeypatch.setattr("facade.sentry.rate_limits.OVERSIZED_PER_MINUTE", 2)
    dsn = add_dsn(http, topic="web", origins=[SITE])
    oversized = envelope(event(), ("attachment", bytes(WEB_BODY_BYTES)))

    assert [200, 200, 429] == [send(http, dsn, oversized).status_code for _ in range(3)]


def test_a_key_that_has_used_up_its_cpu_time_is_refused_until_it_has_repaid_it(system, http, monkeypatch):
    other, flooded = (add_dsn(http, name, topic="web", origins=[SITE]) for name in ("other", "flooded"))
    with monkeypatch.context() as patch:
        patch.setattr("time.thread_time", itertools.count(step=10).__next__)  # The limit is 6 s per minute.
        patch.setattr("facade.ingest.cooperative_yielding.SHORT_TURN_S", 60)
        assert 400 == send(http, flooded, "torn").status_code

    refused = send(http, flooded)

    assert 429 == refused.status_code
    assert "41::key" == refused.headers["X-Sentry-Rate-Limits"]
    assert 200 == send(http, other).status_code
    system.advance(60)
    assert 200 == send(http, flooded).status_code


def test_a_costly_event_is_abandoned_when_its_key_runs_out_of_cpu_time(http, monkeypatch):
    monkeypatch.setattr("facade.sentry.rate_limits.WEB_CPU_S", 0.005)
    dsn = add_dsn(http, topic="web", origins=[SITE])

    refused = send(http, dsn, envelope(event(extra={"rows": [[]] * 400_000})))

    assert 429 == refused.status_code
    assert "CPU time" in refused.text
    assert [] == http.simulate_get("/v1/messages", params={"topic": "web"}).json["messages"]


def test_a_request_is_not_charged_for_the_work_of_others_while_it_waits(system, monkeypatch):
    work_s, charges = [], []
    monkeypatch.setattr("time.thread_time", lambda: sum(work_s))

    with CpuMeter(charges.append):
        work_s.append(1)
        system.scheduler.wait(system.scheduler.started(lambda: work_s.append(100)))
        work_s.append(2)

    assert [1, 2] == charges


def test_the_server_logs_no_refusal_as_an_error_and_never_logs_a_key(http, monkeypatch):
    """Its own log may be collected, and anybody could then cause rows in Errors, and alerts."""
    monkeypatch.setattr("common.telemetry.logs.should_log_failure", lambda _type: True)
    dsn = add_dsn(http, rate=1)

    with capture_logs() as lines:
        send(http, dsn._replace(project="1"))
        http.simulate_get(dsn.path(f"unreal/{dsn.key}"))
        http.simulate_get(dsn.path(f"cron/backup/{dsn.key}"))
        send(http, dsn, Origin=SITE)
        send(http, dsn, "torn")
        send(http, dsn)
        send(http, dsn)

    assert [401, 404, 400, 403, 400, 429] == [line["status"] for line in lines]
    assert {"info"} == {line["log_level"] for line in lines}
    assert dsn.key not in str(lines)
