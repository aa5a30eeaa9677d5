"""The manual's recipe for single sign-on, with a real nginx, oauth2-proxy and browser."""

import base64
import hashlib
import socket
import subprocess
from urllib.parse import urlencode

import pytest
import urllib3

from common.hostport import split
from common.security.tokens import Scope, Token, digest_of
from scripts.command_line.admin import tokens
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.host import running_host
from tests.support.manual import blocks
from tests.support.page import CHROMIUM, expect, live, texts
from tests.support.shippers.daemons import daemon
from tests.support.waiting import eventually

OAUTH2_PROXY = "oauth2-proxy/bin/oauth2-proxy"  # below build/, where .ci/oauth2-proxy puts it
SECRET = "ab" * 32
TOKEN = {"Authorization": "Bearer sesame"}
FORGED = {"X-Proxy-Secret": SECRET, "Remote-User": "eve", "Remote-Groups": "sre", "X-Auth-Request-User": "eve"}
SEARCH = urlencode({"q": '"a&b" -"https://x/../y"', "range": "1h"})

pytestmark = pytest.mark.needs(CHROMIUM, "shippers/usr/sbin/nginx", OAUTH2_PROXY)


def recipe(language):
    (block,) = blocks("docs/operate/single-sign-on.md", "# Set up single sign-on", language)
    return block.replace("THE HASH", digest_of(SECRET)).replace("THE SECRET", SECRET)


def is_listening(address):
    with socket.socket() as probe:
        return probe.connect_ex(split(address)) == 0


@pytest.fixture
def site(tmp_path):
    """The URL of nginx, and the process of oauth2-proxy, whose user ada has many groups and no e-mail address."""
    front, back = free_addresses(2)
    tokens.write(tmp_path / "tokens.toml", [Token("shop", (Scope.READ, Scope.WRITE), digest_of("sesame"))])
    digest = base64.b64encode(hashlib.sha1(b"lovelace", usedforsecurity=False).digest()).decode()
    (tmp_path / "users").write_text(f"ada:{{SHA}}{digest}\n")
    options = f"""--http-address={back} --reverse-proxy --set-xauthrequest --htpasswd-file=users --email-domain=*
        --cookie-secure=false --cookie-secret={"c" * 32} --client-id=logs --client-secret=none"""
    options += "".join(f" --htpasswd-user-group={digest_of(str(number))[:36]}" for number in range(200))
    folders = "".join(f"{kind}_temp_path tmp;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    forward = f"proxy_pass http://{back}; proxy_set_header Host $http_host;"

    with running_host(tmp_path, f'[security]\ntokens = "tokens.toml"\n{recipe("ini")}') as host:
        (tmp_path / "conf").write_text(f"""
            daemon off; master_process off; pid pid; events {{}}
            http {{ {folders} access_log off; server {{ listen {front};
                location /oauth2/ {{ {forward} proxy_set_header X-Auth-Request-Redirect $request_uri; }}
                location = /oauth2/auth {{ {forward} proxy_set_header Content-Length ""; proxy_pass_request_body off; }}
                {recipe("nginx").replace("127.0.0.1:5000", host.settings.facade.address)} }} }}""")
        with (
            daemon("nginx", "-p", tmp_path, "-c", "conf", "-e", "error.log"),
            subprocess.Popen([ROOT / "build" / OAUTH2_PROXY, *options.split()], cwd=tmp_path) as oauth2_proxy,
        ):
            try:
                eventually(lambda: is_listening(front) and is_listening(back))
                yield f"http://{front}", oauth2_proxy
            finally:
                oauth2_proxy.kill()


def sign_in(page):
    page.locator("[name=username]").fill("ada")
    page.locator("[name=password]").fill("lovelace")
    page.keyboard.press("Enter")


@pytest.mark.usefixtures("private_context")
def test_people_and_programs_share_one_address(site, page):
    """People sign in at the proxy, again after a sign-out, and keep their search. Programs need a valid token."""
    url, oauth2_proxy = site

    def status(path, headers=None):
        return urllib3.request("GET", url + path, headers=headers, timeout=30).status

    def post(*lines):
        batch = [{"msg": line} for line in lines]
        assert 200 == urllib3.request("POST", f"{url}/v1/messages", json=batch, headers=TOKEN, timeout=30).status

    assert 200 == status("/readyz")
    for refused in ({}, {"Authorization": "Bearer wrong"}, FORGED, FORGED | {"Cookie": "_oauth2_proxy=x"}):
        assert 401 == status("/v1/messages", refused)
    assert 200 == status("/v1/messages", urllib3.make_headers(basic_auth="ada:lovelace"))  # meant for oauth2-proxy
    post("a&b 1", *["x" * 60_000] * 20)  # over the default limit of nginx

    page.clock.install()
    page.set_extra_http_headers(FORGED)
    page.goto(f"{url}/?{SEARCH}")
    sign_in(page)
    expect(page.locator(".account")).to_have_text("ada")
    expect(live(page)).to_have_text("Live")
    assert ["read"] == page.request.get(f"{url}/v1/session", headers=FORGED).json()["scopes"]

    post("a&b 2")
    expect(texts(page)).to_have_count(2)
    with page.expect_request(lambda request: request.headers.get("accept") == "text/event-stream"):
        page.clock.fast_forward("02:00")
    post("a&b 3")
    expect(texts(page)).to_have_text(["a&b 3", "a&b 2", "a&b 1"])

    page.request.get(f"{url}/oauth2/sign_out?rd=/")
    page.clock.fast_forward("02:00")
    sign_in(page)
    expect(texts(page)).to_have_count(3)
    assert f"{url}/?{SEARCH}" == page.url

    oauth2_proxy.kill()
    oauth2_proxy.wait()
    assert [200, 200, 401] == [status("/readyz"), status("/v1/messages", TOKEN), status("/v1/messages", FORGED)]
    assert 502 == page.request.get(f"{url}/v1/session").status  # which the page does not take for a sign-out
