"""Tests of the session cookie and of single sign-on."""

import base64
import re
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from common import config
from common.cluster.settings_comparison import differences
from common.errors import ConfigError
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.api.web_ui_files import PAGES, page_documents
from facade.auth import cookie
from facade.auth.access import SIGNED_IN_STREAM_S, Access
from facade.auth.cross_site_protection import Origins
from facade.auth.sso import SingleSignOn
from facade.feature_wiring import ROUTES
from facade.query.client.live_subscriptions import Subscriptions
from scripts.command_line.admin import tokens
from tests.support.manual import blocks
from tests.support.waiting import ManualClock

ADA = Token("ada", (Scope.ADMIN,), digest_of("sesame"))
TABLES = {
    "sso": {"secret_sha256": digest_of("proxy")},
    "roles": {
        "staff": {"groups": ["All Staff"], "scopes": ["read"], "topics": ["*"]},
        "audit": {"groups": ["auditors"], "scopes": ["admin"], "topics": ["audit"]},
        "oncall": {"groups": ["oncall"], "scopes": ["edit"], "topics": ["audit"]},
        "web": {"groups": ["web"], "scopes": ["write"], "topics": ["default"]},
    },
}
SETTINGS = config.check(TABLES)
SSO = SingleSignOn(SETTINGS.sso, SETTINGS.roles.values())
PROXIED = {"X-Proxy-Secret": "proxy", "Remote-User": "bob", "Remote-Groups": "All Staff"}
SIBLING = "https://app.example"


@pytest.fixture
def clock():
    return ManualClock()


@pytest.fixture
def file(tmp_path):
    tokens.write(tmp_path / "tokens.toml", [ADA])
    return tmp_path / "tokens.toml"


@pytest.fixture
def http(system, file, clock):
    access = Access(Tokens(file, clock=clock), sso=SSO, clock=clock)
    return system.http(access=access, origins=Origins(allowed=[SIBLING]))


def sign_in(http, entered="sesame", **headers):
    return http.simulate_post("/v1/session", json={"token": entered}, headers=headers)


@pytest.fixture
def signed_in(http):
    return {"Cookie": f"theme=dark; {sign_in(http).headers['Set-Cookie'].split(';')[0]}"}


def status(http, headers, path="/v1/messages"):
    return http.simulate_get(path, headers=headers).status_code


def test_a_cookie_works_at_every_host_until_its_token_is_replaced(system, file, clock, signed_in):
    other = system.http(access=Access(Tokens(file, clock=clock), clock=clock))
    assert 200 == status(other, signed_in)

    tokens.write(file, [Token("ada", (Scope.READ,), digest_of("another"))])
    clock.now_s += 1
    assert 401 == status(other, signed_in)


def test_a_cookie_expires_and_cannot_be_extended_or_made_from_the_hash(http, clock, signed_in):
    name, encrypted = signed_in["Cookie"].split(":")
    for altered in (f"{encrypted[:4]}B{encrypted[5:]}", encrypted[:-8], "g", "=", "é"):  # the first has a later time
        assert 401 == status(http, {"Cookie": f"{name}:{altered}"})
    assert 401 == status(http, {"Cookie": f"{cookie.NAME}={cookie.issue(ADA, ADA.sha256, clock())}"})
    assert b"sesame" not in base64.urlsafe_b64decode(encrypted)

    clock.now_s += cookie.LIFETIME_S - 1
    assert 200 == status(http, signed_in)
    clock.now_s += 1
    assert 401 == status(http, signed_in)


def test_a_cookie_counts_after_an_invalid_one_and_from_a_host_whose_clock_is_ahead(http, clock):
    cookies = [cookie.issue(ADA, "of another cluster", clock()), cookie.issue(ADA, "sesame", clock() + 3_600)]

    assert 200 == status(http, {"Cookie": "; ".join(f"{cookie.NAME}={value}" for value in cookies)})


def test_a_cookie_counts_only_under_its_own_name_and_that_of_its_token(http, clock):
    value = cookie.issue(ADA, "sesame", clock())

    assert 200 == status(http, {"Cookie": f"{cookie.NAME}={value}"})
    assert 401 == status(http, {"Cookie": f"my_{cookie.NAME}={value}"})
    assert 401 == status(http, {"Cookie": f"{cookie.NAME}=x{value}"})


def test_scripts_and_other_sites_cannot_use_the_cookie_and_a_sign_out_removes_it(http):
    attributes = sign_in(http).headers["Set-Cookie"].split("; ")
    signed_out = http.simulate_delete("/v1/session").headers["Set-Cookie"]

    assert {"HttpOnly", "SameSite=Strict", "Max-Age=2592000"} <= set(attributes)
    assert signed_out.startswith(f"{cookie.NAME}=; Max-Age=0;")


def test_the_session_names_the_sender_and_the_scopes(http, signed_in):
    def session(headers):
        return http.simulate_get("/v1/session", headers=headers).json

    nobody = {"required": True, "name": None, "via": None, "scopes": [], "proxy_error": None}
    assert nobody == session({})
    assert nobody | {"name": "bob", "via": "proxy", "scopes": ["read"]} == session(PROXIED)
    assert nobody | {"name": "ada", "via": "cookie", "scopes": ["read", "write", "edit", "admin"]} == session(signed_in)


def test_the_cookie_is_secure_if_the_browser_uses_https(http):
    assert "Secure" not in sign_in(http).headers["Set-Cookie"]
    assert "Secure" in sign_in(http, Host="logs.example", Origin="https://logs.example").headers["Set-Cookie"]


@pytest.mark.parametrize(
    "page", [{"Sec-Fetch-Site": "same-site"}, {"Sec-Fetch-Site": "cross-site"}, {"Origin": SIBLING}]
)
def test_other_sites_can_use_neither_the_cookie_nor_the_proxy(http, signed_in, page):
    """That includes those in `cors_origins`."""
    for credentials in (signed_in, PROXIED):
        assert 200 == status(http, credentials)
        assert 401 == status(http, credentials | page)
        assert status(http, credentials | page | {"Upgrade": "websocket"}, "/loki/api/v1/tail") in (401, 403)
    assert 403 == sign_in(http, **page).status_code


def test_wrong_sign_ins_are_refused_and_count_for_the_rate(system, file):
    http = system.http(access=Access(Tokens(file), "2/hour"))

    assert [400, 400, 403, 403, 429] == [sign_in(http, token).status_code for token in (1, "x" * 9_000, "", "a", "b")]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"Authorization": "Bearer of-the-proxy"}, 200),
        ({"X-Proxy-Secret": ""}, 401),
        ({"X-Proxy-Secret": digest_of("proxy")}, 401),
        ({"Remote-User": ""}, 401),
        ({"Remote-User": "\xff"}, 401),
        ({"Remote-Groups": "Staff,*"}, 403),
    ],
)
def test_a_user_needs_the_secret_a_name_and_a_role(system, change, expected):
    assert expected == status(system.http(access=Access(sso=SSO)), PROXIED | change)


def test_a_server_that_lacks_sso_refuses_the_visitors_of_the_proxy_and_says_why(system, file):
    unprotected, with_tokens = system.http(access=Access()), system.http(access=Access(Tokens(file)))
    (recipe,) = blocks("docs/operate/single-sign-on.md", "# Set up single sign-on", "nginx")
    anonymous = dict(re.findall(r"proxy_set_header (\S+) (\w+);", recipe))  # the constant headers
    user = anonymous | PROXIED

    assert [401, 401, 200] == [status(unprotected, headers) for headers in (anonymous, user, PROXIED)]
    assert 200 == status(with_tokens, user | {"Authorization": "Bearer sesame"})
    for http in (unprotected, with_tokens):
        assert "no `[sso]`" in http.simulate_get("/v1/session", headers=user).json["proxy_error"]


def test_a_user_and_a_token_with_one_name_have_their_own_idempotency_keys(http, signed_in):
    user = PROXIED | {"Remote-User": "ada", "Remote-Groups": "web"}
    for sender in (signed_in, user, user):
        http.simulate_post("/v1/messages", json={"msg": "paid"}, headers=sender | {"Idempotency-Key": "1"})

    assert 2 == len(http.simulate_get("/v1/messages", headers=signed_in).json["messages"])


def test_each_role_applies_only_in_its_own_topics():
    headers = PROXIED | {"Remote-Groups": "web, auditors,All Staff"}
    topics = {scope: Access(sso=SSO).check(scope, headers.get, "").topics for scope in Scope}

    assert {Scope.READ: None, Scope.WRITE: ("audit", ""), Scope.EDIT: ("audit",), Scope.ADMIN: ("audit",)} == topics


@pytest.mark.slow
def test_a_reader_saves_a_search_that_only_its_owner_and_admins_of_its_topics_may_change(http, signed_in):
    def send(method, headers, name="bobs"):
        body = {"query": "disk", "owner": "user eve"}
        return http.simulate_request(method, f"/v1/searches/{name}", headers=headers, json=body)

    assert 201 == send("PUT", PROXIED).status_code
    assert 201 == send("PUT", signed_in, "adas").status_code
    for groups in ("All Staff", "All Staff,auditors"):
        eve = PROXIED | {"Remote-User": "eve", "Remote-Groups": groups}
        assert [200, 403, 403] == [send(method, eve).status_code for method in ("GET", "PUT", "DELETE")]
    assert 403 == send("DELETE", PROXIED | {"Remote-User": "ada"}, "adas").status_code  # not the token `ada`
    assert "user bob" == send("PUT", signed_in).json["owner"]
    assert [200, 204] == [send(method, PROXIED).status_code for method in ("PUT", "DELETE")]


@pytest.mark.parametrize("query", ["", "?position=now"])
@pytest.mark.parametrize(("via", "ends"), [("proxy", True), ("cookie", True), ("token", False)])
def test_only_the_streams_of_browsers_end_after_some_minutes(system, file, clock, signed_in, query, via, ends):
    """A sign-out shows only in the next request."""
    credentials = {"proxy": PROXIED, "cookie": signed_in, "token": {"Authorization": "Bearer sesame"}}[via]
    waits_s = [SIGNED_IN_STREAM_S - 1, 1, 86_400]

    class Idle(Subscriptions):
        @contextmanager
        def subscribed(self):
            yield SimpleNamespace(wait=wait, is_attached=True, take=lambda _: None, end=lambda: None)

    def wait(timeout_s):
        if timeout_s and waits_s:
            clock.now_s += waits_s.pop(0)
        return bool(timeout_s and waits_s)

    access = Access(Tokens(file, clock=clock), sso=SSO, clock=clock)
    http = system.http(access=access, subscriptions=Idle(system.client))

    assert 200 == status(http, credentials | {"Accept": "text/event-stream"}, f"/v1/messages{query}")
    assert ([86_400] if ends else []) == waits_s


def test_the_manuals_proxy_leads_every_page_and_no_other_route_to_the_sign_in():
    (recipe,) = blocks("docs/operate/single-sign-on.md", "# Set up single sign-on", "nginx")
    (pattern,) = re.findall(r"rewrite (\S+) /oauth2/sign_in", recipe)

    assert {*PAGES} == {path for path in (*ROUTES, *PAGES) if re.search(pattern, path)}


def test_the_back_button_cannot_take_a_page_from_the_cache_after_a_sign_out():
    documents = page_documents("level>=error")

    assert {"no-store"} == {documents[path]({}).headers["Cache-Control"] for path in PAGES}


@pytest.mark.parametrize("table", TABLES)
def test_half_a_configuration_is_refused(table):
    with pytest.raises(ConfigError, match="needs"):
        config.check({table: TABLES[table]})


def test_hosts_compare_their_roles_in_any_order():
    def differing(roles):
        other = config.check(TABLES | {"roles": dict(roles)})
        return [key for key, _ in differences({"a": SETTINGS.shared(), "b": other.shared()})]

    roles = [*TABLES["roles"].items()]
    assert [] == differing(reversed(roles))
    assert ["[roles]"] == differing(roles[1:])


def test_another_site_cannot_sign_the_user_out(http):
    assert 403 == http.simulate_delete("/v1/session", headers={"Origin": SIBLING}).status_code


def test_the_cookie_is_secure_behind_a_proxy_that_forwards_https(http):
    assert "Secure" in sign_in(http, **{"X-Forwarded-Proto": "https"}).headers["Set-Cookie"]


def test_an_owner_who_has_lost_a_topic_of_a_search_cannot_replace_it(http):
    def save(groups):
        return http.simulate_put("/v1/searches/bobs", headers=PROXIED | {"Remote-Groups": groups}, json={"query": ""})

    assert 201 == save("All Staff").status_code
    assert 403 == save("auditors").status_code


def test_a_sign_in_is_not_cached_and_ignores_blanks_around_the_token(http):
    response = sign_in(http, " sesame\n")
    assert response.status_code == 204
    assert response.headers["cache-control"] == "no-store"
    assert f"Max-Age={cookie.LIFETIME_S};" in response.headers["set-cookie"]


def test_a_user_who_reads_all_topics_edits_only_in_those_of_the_role(system, file):
    http = system.http(access=Access(Tokens(file), sso=SSO), topics=("audit",), destinations={"ops": "webhook"})
    user = PROXIED | {"Remote-Groups": "All Staff,oncall"}
    rule = {"query": "", "notify": "ops"}
    http.simulate_put("/v1/alerts/all", json=rule, headers={"Authorization": "Bearer sesame"})

    assert ["read", "edit"] == http.simulate_get("/v1/session", headers=user).json["scopes"]
    assert ["audit"] == http.simulate_put("/v1/alerts/own", json=rule, headers=user).json["topic"]
    assert 403 == http.simulate_put("/v1/alerts/all", json=rule, headers=user).status_code
    assert 404 == http.simulate_delete("/v1/alerts/all", headers=user).status_code
