"""Tests of signing out, with several facades in front of nodes in memory."""

import time

from common import ids
from common.errors import Cause
from common.protocol.requests_and_replies import Append, Code, failure
from common.security.tokens import Scope, Token, TokenFile, Tokens, digest_of
from common.telemetry.metrics import Timing
from common.topics import URGENT_TOPICS
from facade.auth import cookie, sign_outs
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from facade.auth.sign_outs import SIGN_OUTS, SignOut, SignOuts
from facade.client import replicated_objects
from tests.support.facade import NODES, MemorySystem
from tests.support.facades.faulty_nodes import ForgettingNode
from tests.support.stored_objects import texts_in

ADA, BOB = (Token(name, (Scope.ADMIN,), digest_of(name)) for name in ("ada", "bob"))


def new_cookie(token=ADA):
    return f"{cookie.NAME}={cookie.issue(token, token.name, time.time())}"


class Server:
    """A facade with the tokens of ada and bob. `copy` is its file of sign-outs."""

    def __init__(self, system, copy=None):
        tokens = Tokens(TokenFile((ADA, BOB)))
        self.sign_outs = SignOuts(system.client, copy, clock=lambda: system.now_s)
        self.http = system.http(
            access=Access(tokens, has_ended=self.sign_outs.has_ended),
            cluster_tokens=ClusterTokens(system.client, tokens, None, clock=lambda: system.now_s),
            sign_outs=self.sign_outs,
        )

    def sign_out(self, value):
        assert 204 == self.http.simulate_delete("/v1/session", headers={"Cookie": value}).status_code

    def statuses(self, *cookies, path="/v1/messages"):
        return [self.http.simulate_get(path, headers={"Cookie": value}).status_code for value in cookies]


def stored(system):
    return texts_in(system.client, SIGN_OUTS.topic)


def test_a_copy_of_the_cookie_is_refused_everywhere_and_other_sign_ins_go_on(system):
    first, second = Server(system), Server(system)
    ended, kept = new_cookie(), new_cookie()
    assert [200, 200] == second.statuses(ended, kept)

    first.sign_out(ended)

    for server in (first, second, Server(system)):
        assert [401, 401, 200] == server.statuses(ended, f"{ended}==", kept)


def test_only_a_valid_cookie_stores_anything_and_only_once(system):
    server, value = Server(system), new_cookie()
    for sent in ("", f"{cookie.NAME}=ada:forged", value, value):
        server.sign_out(sent)

    assert 1 == len(stored(system))


def test_a_sign_out_during_an_outage_outlives_a_restart_and_spreads_later(system, tmp_path):
    value = new_cookie()
    for node in NODES:
        system.transport.kill(node)
    Server(system, tmp_path / "copy").sign_out(value)
    restarted = Server(system, tmp_path / "copy")
    assert [401] == restarted.statuses(value, path="/v1/cluster")

    for node in NODES:
        system.transport.revive(node)
    restarted.sign_outs.poll()

    assert [401] == Server(system).statuses(value)


class FullNode(ForgettingNode):
    """A node on a full disk, which stores only the messages of urgent topics."""

    async def handle(self, request):
        if isinstance(request, Append) and any(entry.topic not in URGENT_TOPICS for entry in request.messages):
            return failure(Code.STARTING, "disk full", Cause.DISK_FULL)
        return await super().handle(request)


def test_a_sign_out_reaches_every_host_on_a_full_disk(request):
    system = MemorySystem(FullNode)
    request.addfinalizer(system.scheduler.close)
    value = new_cookie()

    Server(system).sign_out(value)

    assert [401] == Server(system).statuses(value)


def test_at_the_limit_a_sign_out_ends_all_sign_ins_of_that_token(system, monkeypatch):
    monkeypatch.setattr(sign_outs, "MAX_PER_TOKEN", 2)
    server = Server(system)
    cookies = [new_cookie() for _ in range(6)]
    for value in cookies[:5]:
        server.sign_out(value)

    assert 3 == len(server.sign_outs.entries)
    assert [401] * 6 == server.statuses(*cookies)
    later = f"{cookie.NAME}={cookie.issue(ADA, 'ada', time.time() + 2)}"
    assert [200, 200] == server.statuses(later, new_cookie(BOB))


def test_sign_outs_of_expired_cookies_leave_the_log_and_the_memory(request):
    system = MemorySystem(ForgettingNode)
    request.addfinalizer(system.scheduler.close)
    long_ago = ids.id_at((ids.now_ms() - SIGN_OUTS.keep_ms - 1) * 1_000_000, 0)
    for number in range(400):
        expired = SignOut("ada", ADA.fingerprint, long_ago, str(number))
        replicated_objects.append(system.client, SIGN_OUTS.topic, expired, Timing())
    server, value = Server(system), new_cookie()

    server.sign_out(value)

    assert 1 == len(stored(system))
    assert 1 == len(server.sign_outs.entries)
    assert [401] == Server(system).statuses(value)
