"""Tests of facade.auth.access: which requests are allowed, how many, and from which pages."""

import base64
from functools import partial

import pytest

from common.errors import CrossSiteError, ForbiddenError, MisdirectedError, RateError, UnauthenticatedError
from common.security.tokens import Scope, Token, Tokens, digest_of
from common.settings import SsoSettings
from facade.auth import cookie
from facade.auth.access import SIGNED_IN_STREAM_S, Access, has_credentials
from facade.auth.cross_site_protection import Origins
from facade.auth.principal import Principal
from facade.auth.sso import SingleSignOn
from facade.feature_wiring import ROUTES
from scripts.command_line.admin import tokens
from tests.support.waiting import ManualClock

# By the name of a token, which is also its secret.
SCOPES = {"reader": Scope.READ, "writer": Scope.WRITE, "boss": Scope.ADMIN}
RELOAD_S = 1.0  # within which a changed file counts

LOCAL = "localhost:5000"
OTHER = "https://attacker.example"
HOME = Origins(("192.0.2.7", "logs.example"), allowed=("https://app.example",))


def sent(authorization):
    return {"Authorization": authorization}.get


@pytest.fixture
def file(tmp_path):
    """A file with one token for each scope."""
    made = tmp_path / "tokens.toml"
    tokens.write(made, [Token(name, (scope,), digest_of(name)) for name, scope in SCOPES.items()])
    return made


@pytest.mark.parametrize(
    ("method", "path", "allowed"),
    [
        ("GET", "/v1/messages", {"reader", "boss"}),
        ("HEAD", "/facade", {"reader", "boss"}),
        ("GET", "/v1/messages/{message_id}", {"reader", "boss"}),
        ("POST", "/facade", {"writer", "boss"}),
        ("DELETE", "/v1/messages/{message_id}", {"boss"}),
        ("POST", "/v1/messages", {"writer", "boss"}),
        ("GET", "/v1/cluster", {"boss"}),
        ("GET", "/metrics", {"boss"}),
        ("GET", "/v1/history", {"boss"}),
        ("GET", "/readyz?verbose", {"boss"}),
        ("GET", "/readyz", {*SCOPES, None}),
        ("GET", "/ready", {*SCOPES, None}),
        ("GET", "/livez", {*SCOPES, None}),
        ("GET", "/", {*SCOPES, None}),
    ],
)
def test_a_token_allows_what_its_scope_says(file, method, path, allowed):
    """Each path needs a scope; a request without a token gets only the open paths, and another error."""
    access = Access(Tokens(file))
    scope = ROUTES[path.removesuffix("?verbose")].scope(method, verbose=path.endswith("?verbose"))

    def is_allowed(name):
        try:
            access.check(scope, sent(f"Bearer {name}" if name else None), "127.0.0.1")
        except ForbiddenError:
            assert name
            return False
        except UnauthenticatedError:
            assert name is None
            return False
        return True

    assert allowed == {name for name in (*SCOPES, None) if is_allowed(name)}


@pytest.mark.parametrize("header", [None, "", "Bearer", "Bearer ", "Basic boss", "boss", "Bearer no", "Bearer \udcff"])
def test_an_unknown_token_is_refused(file, header):
    """A header without a known token is refused, however it looks."""
    with pytest.raises(UnauthenticatedError):
        Access(Tokens(file)).check(Scope.READ, sent(header), "127.0.0.1")


@pytest.mark.parametrize("secret", ["bos", "boss2", "BOSS", "boss reader", digest_of("boss")])
def test_a_similar_token_is_refused(file, secret):
    """Neither a part of a token counts, nor another case, nor its hash from the token file."""
    with pytest.raises(UnauthenticatedError):
        Access(Tokens(file)).check(Scope.READ, sent(f"Bearer {secret}"), "127.0.0.1")


def test_the_scheme_may_have_any_case_but_no_other_name(file):
    access = Access(Tokens(file))

    assert access.is_allowed(Scope.READ, sent("bEARER boss"))
    assert not access.is_allowed(Scope.READ, sent("Bearers boss"))
    assert not access.is_allowed(Scope.READ, sent("Digest boss"))


def test_a_stream_is_not_allowed_any_more_when_its_token_loses_a_topic(file):
    tokens.write(file, [Token("reader", (Scope.READ,), digest_of("reader"), ("web",))])
    may_follow = partial(Access(Tokens(file)).is_allowed, Scope.READ, sent("Bearer reader"))

    assert may_follow(("web",))
    assert not may_follow(("web", "audit"))
    assert not may_follow(None)


def test_without_a_token_file_every_request_is_allowed():
    """Tokens are optional."""
    for scope in Scope:
        assert (None, None) == Access().check(scope, sent(None), "127.0.0.1")


@pytest.mark.parametrize(
    ("credentials", "status"),
    [
        (b"any:writer", 200),
        (b":writer", 200),
        (b"any:reader", 403),
        (b"writer:", 401),
        (b"writer", 401),
        (b"a:\xff", 401),
    ],
)
def test_a_token_is_the_password_of_basic_authentication(system, file, credentials, status):
    """The user name is ignored, and the scope applies."""
    headers = {"Authorization": f"Basic {base64.b64encode(credentials).decode()}"}
    response = system.http(access=Access(Tokens(file))).simulate_post("/facade", json={"msg": "a"}, headers=headers)

    assert status == response.status_code


@pytest.mark.parametrize("encode", [bytes, base64.b64encode])
@pytest.mark.parametrize(
    ("key", "status"), [(b"id:writer", 200), (b"writer", 200), (b"id:reader", 403), (b"writer:", 401), (b"", 401)]
)
def test_a_token_is_an_api_key_of_elasticsearch(system, file, encode, key, status):
    """Its id is ignored, and the scope applies."""
    headers = {"Authorization": f"ApiKey {encode(key).decode()}"}

    assert status == system.http(access=Access(Tokens(file))).simulate_get("/elastic", headers=headers).status_code


def test_a_stream_is_not_allowed_any_more_when_its_token_loses_the_scope(file):
    """A stream must end when its token is removed or loses its scope; without a token file it goes on."""
    clock = ManualClock()
    access = Access(Tokens(file, clock=clock))
    may_follow = partial(access.is_allowed, Scope.READ)
    assert may_follow(sent("Bearer reader"))
    assert may_follow(sent("Bearer boss"))
    tokens.write(file, [Token("reader", (Scope.WRITE,), digest_of("reader"))])
    clock.now_s += RELOAD_S

    assert not may_follow(sent("Bearer reader"))
    assert not may_follow(sent("Bearer boss"))
    assert Access().is_allowed(Scope.READ, sent(None))


def test_each_client_has_a_rate_of_its_own(file):
    """A client is a token, or an address without one; health requests are not counted."""
    by_address, by_token = Access(None, "2/hour"), Access(Tokens(file), "2/hour")
    for access, header in ((by_address, None), (by_token, "Bearer boss")):
        for _ in range(2):
            access.check(Scope.WRITE, sent(header), "10.0.0.1")
        with pytest.raises(RateError) as refused:
            access.check(Scope.WRITE, sent(header), "10.0.0.1")
        assert 1 <= refused.value.retry_after_s <= 3_600
        access.check(None, sent(header), "10.0.0.1")
    by_address.check(Scope.WRITE, sent(None), "10.0.0.2")
    by_token.check(Scope.WRITE, sent("Bearer writer"), "10.0.0.1")


def test_a_client_that_waits_as_long_as_it_is_told_is_allowed_again(monkeypatch):
    clock = ManualClock(1_000.25)
    monkeypatch.setattr("time.time", clock)  # The library that counts requests takes no clock.
    access = Access(None, "1/second")
    access.check(Scope.WRITE, sent(None), "10.0.0.1")
    with pytest.raises(RateError) as refused:
        access.check(Scope.WRITE, sent(None), "10.0.0.1")
    clock.now_s += refused.value.retry_after_s
    access.check(Scope.WRITE, sent(None), "10.0.0.1")


@pytest.mark.parametrize(
    ("header", "refusal"), [("Bearer no", UnauthenticatedError), ("Bearer reader", ForbiddenError)]
)
def test_refused_requests_count_for_the_rate_of_their_address(file, header, refusal):
    """Clients cannot try tokens without end; a client with a valid token at the same address is not affected."""
    access = Access(Tokens(file), "2/hour")
    for expected in (refusal, refusal, RateError):
        with pytest.raises(expected):
            access.check(Scope.WRITE, sent(header), "10.0.0.1")
    access.check(Scope.WRITE, sent("Bearer writer"), "10.0.0.1")


def check(origins, method, host, origin=None, site=None, path="/facade"):
    """Check a request of a browser with these headers."""
    headers = {"Host": host, "Accept-Language": "en", "Origin": origin, "Sec-Fetch-Site": site}
    origins.check(method, headers.get, any_host=ROUTES[path].any_host)


@pytest.mark.parametrize(
    "host",
    [
        *(None, LOCAL, "Localhost.", "app.localhost", "127.0.0.1:5000", "127.9.9.9", "[::1]:80", "[::1]"),
        *("192.0.2.7:5000", "LOGS.example:80", "logs.example:", "logs.example."),
    ],
)
def test_browsers_are_answered_for_known_hosts(host):
    """Loopback names, the bound address and configured names, without case and port; HTTP/1.0 may have no host."""
    check(HOME, "GET", host)


@pytest.mark.parametrize(
    "host",
    [
        *("attacker.example", "localhost.attacker.example", "127.0.0.1.attacker.example", "a:b", "", "127.1"),
        *("notlocalhost", "mylogs.example", "www.logs.example", "logs.example.org", "192.0.2.8", "192.0.2.70"),
    ],
)
def test_browsers_are_refused_for_other_hosts(host):
    """A page of another site that gave its name the address of this facade reads nothing but health and metrics."""
    with pytest.raises(MisdirectedError, match=r"add its name to `\[facade\] hosts`"):
        check(HOME, "GET", host)
    for path in ("/livez", "/readyz", "/metrics"):
        check(HOME, "GET", host, path=path)


@pytest.mark.parametrize(
    ("headers", "is_browser"),
    [
        ({}, False),
        ({"User-Agent": "Mozilla/5.0 (Windows NT; de-DE) WindowsPowerShell/5.1"}, False),
        ({"Accept-Language": "*", "Sec-Fetch-Mode": "cors"}, False),  # the fetch of Node
        ({"Accept-Language": ""}, True),  # a page can set it, but not remove it
        ({"Accept-Language": "de", "Sec-Fetch-Mode": "cors", "Sec-Fetch-Site": "same-origin"}, True),
        ({"Origin": "http://facade:5000"}, True),
        ({"Referer": "http://facade:5000/"}, True),
    ],
)
def test_programs_may_use_any_name(headers, is_browser):
    """Such as that of a container or of a service; only browsers show pages of strangers."""
    for method in ("GET", "POST"):
        if is_browser:
            with pytest.raises(MisdirectedError):
                HOME.check(method, ({"Host": "facade:5000"} | headers).get)
        else:
            HOME.check(method, ({"Host": "facade:5000"} | headers).get)


def test_a_facade_at_all_addresses_answers_browsers_for_any_address_but_no_name():
    """DNS rebinding needs a name."""
    everywhere = Origins((), any_address=True)
    check(everywhere, "GET", "198.51.100.1:5000")
    with pytest.raises(MisdirectedError):
        check(everywhere, "GET", "attacker.example")


@pytest.mark.parametrize("origins", [Origins(None), Origins(("*",))])
def test_every_host_can_be_allowed(origins):
    """With tokens, or with `*`."""
    check(origins, "GET", "attacker.example")


@pytest.mark.parametrize(
    ("origin", "site"),
    [
        (None, None),
        (f"http://{LOCAL}", None),
        (f"http://{LOCAL}", "same-origin"),
        ("https://public.example", "same-origin"),
        (None, "none"),
        ("https://app.example", "cross-site"),
        ("https://APP.example", None),
    ],
)
def test_requests_of_this_site_and_of_other_programs_are_taken(origin, site):
    """Curl sends neither header; behind a proxy the browser still says same-origin; allowed origins are taken."""
    check(HOME, "POST", LOCAL, origin, site)


@pytest.mark.parametrize(
    ("origin", "site"),
    [
        (OTHER, "cross-site"),
        (OTHER, "same-site"),
        (OTHER, None),
        (None, "cross-site"),
        ("null", None),
        ("http://localhost:5001", None),
        ("http://[", None),
        ("https://app.example.attacker.example", "cross-site"),
        ("https://app.example:8443", "cross-site"),
        ("http://app.example", "cross-site"),
        ("https://app.exam", "cross-site"),
        (f"http://not{LOCAL}", None),
        (f"http://{LOCAL}1", None),
    ],
)
def test_pages_of_other_sites_change_nothing(origin, site):
    """Whatever changes something is refused; reading is refused by the browser itself."""
    check(HOME, "GET", LOCAL, origin, site)
    for method in ("POST", "PUT", "DELETE"):
        with pytest.raises(CrossSiteError, match="cors_origins"):
            check(HOME, method, LOCAL, origin, site)


def test_a_page_of_another_site_opens_no_websocket():
    """It begins with a GET, but a browser lets any page read it."""
    headers = {"Host": LOCAL, "Upgrade": "WebSocket"}

    HOME.check("GET", (headers | {"Origin": f"http://{LOCAL}"}).get)
    with pytest.raises(CrossSiteError):
        HOME.check("GET", (headers | {"Origin": OTHER}).get)


def test_a_page_of_another_site_stores_nothing(system):
    """The request that a browser sends without asking is 403; nothing reaches a node."""
    http = system.http(origins=HOME)
    headers = {"Host": LOCAL, "Origin": OTHER, "Sec-Fetch-Site": "cross-site", "Content-Type": "text/plain"}
    refused = http.simulate_post("/v1/messages", body="x", headers=headers)

    assert 403 == refused.status_code
    assert "urn:problem-type:threefold:cross-site" == refused.json["type"]
    assert "www-authenticate" not in refused.headers
    rebound = {"Host": "attacker.example", "Accept-Language": "en"}
    assert 421 == http.simulate_get("/v1/messages", headers=rebound).status_code
    assert [] == system.attempts()


def test_a_page_of_an_allowed_site_may_read_and_write(system):
    """Its browser asks first, and every answer, also an error, lets the page read it."""
    http = system.http(origins=HOME)
    headers = {"Host": LOCAL, "Origin": "https://app.example", "Sec-Fetch-Site": "cross-site"}
    asked = http.simulate_options("/v1/messages", headers=headers | {"Access-Control-Request-Method": "POST"})
    posted = http.simulate_post("/v1/messages", json={"msg": "a"}, headers=headers)
    wrong = http.simulate_post("/v1/messages", json={"msg": 5}, headers=headers)
    other = http.simulate_get("/v1/messages", headers={"Host": LOCAL, "Origin": OTHER})

    assert 204 == asked.status_code
    assert "POST" in asked.headers["access-control-allow-methods"]
    assert "Idempotency-Key" in asked.headers["access-control-allow-headers"]
    assert [201, 400] == [posted.status_code, wrong.status_code]
    misled = http.simulate_get("/v1/messages", headers=headers | {"Host": "attacker.example"})
    assert 421 == misled.status_code
    for response in (asked, posted, wrong, misled):
        assert "https://app.example" == response.headers["access-control-allow-origin"]
    for response in (asked, posted, wrong, misled, other):
        assert "Origin" in response.headers["vary"]  # a shared cache keeps the answers of origins apart
    assert "access-control-allow-origin" not in other.headers


@pytest.mark.parametrize(
    "path", ["/v1/erasures", "/v1/erasures/ids", "/v1/alerts/payments/mute", "/v1/alerts/payments/test"]
)
def test_a_page_of_an_allowed_site_may_not_erase_or_manage_alerts(system, path):
    """These are POSTs, which the preflight allows. The facade's own page may send them."""
    post = partial(system.http(origins=HOME).simulate_post, path, json={"query": "user=ada", "confirm": True})
    refused = post(headers={"Host": LOCAL, "Origin": "https://app.example", "Sec-Fetch-Site": "cross-site"})

    assert 403 == refused.status_code
    assert "urn:problem-type:threefold:cross-site" == refused.json["type"]
    assert [] == system.attempts()
    assert 403 != post(headers={"Host": LOCAL, "Sec-Fetch-Site": "same-origin"}).status_code


PROXY = {"X-Proxy-Secret": "proxy", "Remote-User": "boss"}


def with_sso(file, rate=""):
    return Access(Tokens(file), rate, SingleSignOn(SsoSettings(secret_sha256=digest_of("proxy")), ()))


@pytest.mark.parametrize(("via", "ends"), [("token", False), ("cookie", True), ("proxy", True)])
def test_a_stream_ends_after_three_minutes_unless_a_token_was_sent(via, ends):
    clock = ManualClock()
    must_end = Access(clock=clock).limit_stream(Principal("ada", via, ()), lambda: False)
    clock.now_s += SIGNED_IN_STREAM_S - 1
    assert not must_end()
    clock.now_s += 1
    assert ends == must_end()


def test_the_stream_of_a_browser_still_ends_early_for_other_reasons():
    assert Access().limit_stream(Principal("ada", "cookie", ()), lambda: True)()


def test_a_token_precedes_the_cookie_and_the_cookie_precedes_the_proxy(file):
    access = with_sso(file)
    signed_in = PROXY | {"Cookie": f"{cookie.NAME}={access.sign_in('reader', '10.0.0.1')}"}

    def via(headers):
        return access.authenticate(headers.get, "10.0.0.1").via

    assert "token" == via(signed_in | {"Authorization": "Bearer writer"})
    assert "cookie" == via(signed_in | {"Authorization": "Bearer for-the-proxy"})
    assert "proxy" == via(PROXY | {"Authorization": "Bearer for-the-proxy"})


def test_a_user_and_a_token_with_one_name_have_their_own_rates(file):
    access = with_sso(file, "1/hour")
    access.authenticate(sent("Bearer boss"), "10.0.0.1")
    access.authenticate(PROXY.get, "10.0.0.1")
    with pytest.raises(RateError):
        access.authenticate(PROXY.get, "10.0.0.2")


def test_the_checks_of_a_running_stream_do_not_count_for_the_rate(file):
    access = Access(Tokens(file), "1/hour")
    assert access.is_allowed(Scope.READ, sent("Bearer boss"))
    access.check(Scope.READ, sent("Bearer boss"), "10.0.0.1")
    assert access.is_allowed(Scope.READ, sent("Bearer boss"))


def test_the_positions_of_a_limited_user_are_sealed_without_a_token_file():
    access = Access(sso=SingleSignOn(SsoSettings(secret_sha256=digest_of("proxy")), ()))
    assert access.seal(("web",)).key
    assert access.seal(("web",)).is_needed
    assert not access.seal(None).is_needed


def test_each_kind_of_credentials_is_noticed_before_it_is_checked():
    for headers in ({"Authorization": "x"}, {"X-Proxy-Secret": "x"}, {"Cookie": f"a=b; {cookie.NAME}=x"}):
        assert has_credentials(headers.get), headers
    assert not has_credentials({"Cookie": "theme=dark"}.get)


def test_the_password_of_basic_authentication_is_all_that_follows_the_first_colon(file):
    access = Access(Tokens(file))
    assert not access.is_allowed(Scope.READ, sent(f"Basic {base64.b64encode(b'any:more:boss').decode()}"))


def test_the_key_of_the_token_file_seals_positions_also_with_single_sign_on(file):
    """A saved position stays valid when single sign-on is turned on."""
    tokens.write(file, [Token("web", (Scope.READ,), digest_of("web"), ("web",))])
    assert Access(Tokens(file)).seal(("web",)).key == with_sso(file).seal(("web",)).key


def test_a_stream_is_not_allowed_any_more_when_its_token_gets_other_topics(file):
    """It was narrowed and sealed for the topics at its start."""
    assert not Access(Tokens(file)).is_allowed(Scope.READ, sent("Bearer reader"), ("web",))


def test_an_open_request_stays_allowed_without_a_token(file):
    assert Access(Tokens(file)).is_allowed(None, sent(None))


def test_a_cookie_admits_nobody_to_a_server_that_has_only_single_sign_on(file):
    signed_in = {"Cookie": f"{cookie.NAME}={Access(Tokens(file)).sign_in('boss', '10.0.0.1')}"}
    access = Access(sso=SingleSignOn(SsoSettings(secret_sha256=digest_of("proxy")), ()))
    assert not access.is_allowed(Scope.READ, signed_in.get)


def test_an_ipv6_address_does_not_lose_its_last_group_as_a_port():
    check(Origins(("2001:db8::7",)), "GET", "[2001:db8::7]:5000")
    with pytest.raises(MisdirectedError):
        check(Origins(("2001:db8::7",)), "GET", "[2001:db8::8]:5000")


def test_a_page_on_a_private_network_is_no_known_host():
    with pytest.raises(MisdirectedError):
        check(HOME, "GET", "10.0.0.1:5000")


def test_an_origin_without_a_host_header_is_another_site():
    with pytest.raises(CrossSiteError):
        check(HOME, "POST", None, f"http://{LOCAL}")
