"""Signing in with a real browser: directly, and behind a real nginx that has passwords of its own."""

import socket

import pytest
import urllib3

from common.hostport import split
from common.security.tokens import LINK_DIGEST, Scope, Token, digest_of
from scripts.command_line.admin import tokens
from scripts.launcher.free_ports import free_addresses
from tests.support.host import running_host
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, texts, url
from tests.support.shippers.daemons import daemon
from tests.support.waiting import eventually

SETTINGS = f"""
[security]
tokens = "tokens.toml"
[topics.audit]
[sso]
secret_sha256 = "{digest_of("of the proxy")}"
[roles.audit]
groups = ["Prüfer"]
scopes = ["read"]
topics = ["audit"]
"""
pytestmark = pytest.mark.needs(CHROMIUM)
needs_nginx = pytest.mark.needs("shippers/usr/sbin/nginx")


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    """A host with a token for each scope, and a message in each topic."""
    folder = tmp_path_factory.mktemp("signin")
    tokens.write(
        folder / "tokens.toml", [Token(scope.value, (scope,), digest_of(f"{scope} sesame")) for scope in Scope]
    )
    with running_host(folder, SETTINGS) as host:
        for topic in ("default", "audit"):
            target, headers = url(host, "/v1/messages", topic=topic), {"Authorization": "Bearer write sesame"}
            assert 201 == urllib3.request("POST", target, json={"msg": f"in {topic}"}, headers=headers).status
        yield host


@pytest.fixture
def proxied(browser, guarded, tmp_path):
    """A tab that knows the password of an nginx. /plain/ only forwards, and /sso/ also names the user."""
    (address,) = free_addresses(1)
    folders = "".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    forward = f"proxy_pass http://{guarded.settings.facade.address}/; proxy_set_header Host $http_host;"
    (tmp_path / "users").write_text("ada:{PLAIN}lovelace\n")
    (tmp_path / "conf").write_text(f"""
        daemon off; master_process off; pid pid; events {{}}
        http {{ {folders} access_log off; proxy_http_version 1.1; proxy_buffering off;
            server {{ listen {address}; auth_basic logs; auth_basic_user_file users;
                location /plain/ {{ {forward} }}
                location /sso/ {{ {forward}
                    proxy_set_header X-Proxy-Secret "of the proxy";
                    proxy_set_header Remote-User $remote_user;
                    proxy_set_header Remote-Groups "staff,Prüfer"; }} }} }}""")

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(split(address)) == 0

    password = {"username": "ada", "password": "lovelace"}
    with (
        daemon("nginx", "-p", tmp_path, "-c", "conf", "-e", "error.log"),
        browser.new_context(base_url=f"http://{address}", http_credentials=password) as context,
    ):
        eventually(is_listening)
        yield context.new_page()


def sign_in(page, token):
    page.get_by_label("Token", exact=True).fill(token)
    page.get_by_role("button", name="Sign in").click()


def test_signing_in_and_out_applies_to_all_tabs(page, guarded):
    """The link that was opened is kept, and a view that needs more rights asks for another token."""
    page.goto(url(guarded, q="audit"))
    expect(page.get_by_label("Token", exact=True)).to_be_focused()
    expect(page.locator(".wrong")).to_have_count(0)
    sign_in(page, "wrong")
    expect(page.get_by_role("alert")).to_contain_text("not known")
    assert_accessible_and_fits(page)
    sign_in(page, "read sesame")
    expect(texts(page)).to_have_text(["in audit"])
    assert [(True, "Strict")] == [(cookie["httpOnly"], cookie["sameSite"]) for cookie in page.context.cookies()]
    assert "sesame" not in page.evaluate("JSON.stringify([document.cookie, localStorage, sessionStorage])")

    tab = page.context.new_page()
    tab.goto(url(guarded, "/cluster"))
    expect(tab.locator(".signin")).to_contain_text("needs the scope admin")
    sign_in(tab, "admin sesame")
    expect(tab.locator(".banner")).to_contain_text("1/1 nodes ready")
    expect(page.locator(".account")).to_contain_text("admin")
    tab.get_by_role("button", name="More").click()
    tab.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    assert [] == page.context.cookies()


@pytest.mark.parametrize("path", ["/?view=errors", "/?view=error&kind=in+audit", "/alerts"])
def test_signing_out_takes_no_row_on_a_phone(page, guarded, path):
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(url(guarded, path))
    sign_in(page, "read sesame")
    more = page.get_by_role("button", name="More", exact=True)
    assert more.bounding_box()["y"] < 20
    more.click()
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_role("heading", name="Sign in", exact=True)).to_be_visible()


def test_the_link_to_an_error_survives_the_sign_in_and_a_reader_gets_no_buttons_to_mark_it(page, guarded):
    page.goto(url(guarded, view="error", kind="in audit"))
    sign_in(page, "read sesame")

    expect(page.get_by_role("heading", level=1)).to_contain_text("in audit")
    expect(page.locator(".error-actions").get_by_role("button")).to_have_text(["Copy as Markdown"])


@needs_nginx
def test_the_page_works_behind_a_proxy_with_a_password(proxied):
    """User headers without the proxy's secret count for nothing."""
    proxied.set_extra_http_headers({"Remote-User": "eve"})
    proxied.goto("/plain/")
    expect(proxied.get_by_role("heading", name="Sign in", exact=True)).to_be_visible()
    sign_in(proxied, "read sesame")

    expect(texts(proxied)).to_have_count(2)


@needs_nginx
def test_a_proxy_signs_its_user_in_with_the_topics_of_their_groups(proxied):
    proxied.set_extra_http_headers({"Remote-User": "eve"})
    proxied.goto("/sso/")

    expect(texts(proxied)).to_have_text(["in audit"])
    expect(proxied.locator(".account")).to_have_text("ada")


@pytest.mark.parametrize(
    "refusal",
    [
        {"status": 403, "content_type": "text/html", "body": "Sign in"},
        {"status": 200, "content_type": "text/html", "body": "Sign in"},
        {"status": 302, "headers": {"Location": "https://sign-in.invalid/"}},
    ],
    ids=lambda refusal: str(refusal["status"]),
)
def test_the_page_reloads_once_when_any_proxy_ends_the_sign_in(page, guarded, refusal):
    """A reload that does not lead to a sign-in is not repeated."""
    loads = []
    page.on("request", lambda request: request.is_navigation_request() and loads.append(request.url))
    page.set_extra_http_headers({"Authorization": "Bearer admin sesame"})
    page.goto(link := url(guarded, "/cluster", a="b"))
    expect(page.locator(".banner")).to_contain_text("1/1 nodes ready")

    page.route("**/v1/**", lambda route: route.fulfill(**refusal))

    expect(page.locator(".banner")).to_contain_text("A proxy wants you to sign in")
    assert [link, link] == loads


def test_the_link_of_a_host_without_tokens_signs_in_through_a_proxy_and_leaves_no_trace(page, tmp_path, monkeypatch):
    monkeypatch.setenv(LINK_DIGEST, digest_of("sesame"))
    sent = []
    page.on("request", lambda request: sent.append(f"{request.url.partition('#')[0]} {request.headers}"))
    with running_host(tmp_path) as host:
        page.goto(f"{url(host)}#FACADE_TOKEN=sesame")
        expect(page.get_by_role("searchbox").or_(page.get_by_role("combobox")).first).to_be_visible()
        assert [] == page.context.cookies()  # The owner's browser needs none.

        page.set_extra_http_headers({"X-Forwarded-For": "192.0.2.1"})
        page.reload()
        expect(page.get_by_role("alert")).to_contain_text("a proxy has forwarded")
        page.goto(f"{url(host)}#FACADE_TOKEN=sesame")
        expect(page.locator(".account")).to_contain_text("sign-in-link")
        assert "sesame" not in page.url
        assert [] == [request for request in sent if "sesame" in request]
        page.goto("about:blank")
