"""The routes that redeem a code. tests/unit/scripts/installer has whole joins between imitated machines."""

import os
import socket
import time
from types import SimpleNamespace

import pytest

from common.cluster.host_roster import Roster, ports_of
from common.errors import ForbiddenError
from common.protocol.roster_exchange import HostEntry
from common.security.join_codes import FOLDER, LONGEST_S, Invitation, InvitationStore
from common.security.tokens import Scope, Token, Tokens, digest_of
from common.security.tokens import write as write_tokens
from facade.api.handler_dependencies import ClusterHttps
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens

ADDRESS = "10.0.0.1:5000"


class JoinServer:
    """The routes of an inviting host, without sockets. Its token file has the admin token `root`."""

    def __init__(self, system, folder):
        write_tokens(folder / "tokens.toml", [Token("root", (Scope.ADMIN,), digest_of("root"))])
        self.tokens = Tokens(folder / "tokens.toml")
        self.cluster = ClusterTokens(system.client, self.tokens, None, clock=lambda: system.now_s)
        self.store = InvitationStore(folder)
        self.hosts = SimpleNamespace(folder=folder, roster=Roster(ADDRESS).joined())
        https = ClusterHttps("", self.hosts)
        self.http = system.http(access=Access(self.tokens), cluster_tokens=self.cluster, cluster_https=https)

    def invite(self):
        return self.store.add(Invitation("collector", time.time() + 60), time.time())

    def post(self, secret, path="/v1/join", protocol="https", **members):
        body = {"secret": secret, "role": "collector", "machine": "k" * 32, "name": "web"} | members
        return self.http.simulate_post(path, json=body, protocol=protocol)

    def ask(self, token, method, path, **request):
        return self.http.simulate_request(method, path, headers={"Authorization": f"Bearer {token}"}, **request)


@pytest.fixture
def server(system, tmp_path, monkeypatch):
    monkeypatch.setattr("os.fsync", lambda _: None)
    return JoinServer(system, tmp_path)


def test_every_server_accepts_the_token_as_soon_as_the_join_returns_it(system, server, tmp_path):
    other = JoinServer(system, tmp_path / "other")
    other.cluster.poll()

    token = server.post(server.invite()).json["token"]

    assert other.ask(token, "POST", "/v1/messages", json={"msg": "hello"}).status_code == 201


@pytest.mark.parametrize("path", ["/v1/join/check", "/v1/join"])
def test_a_code_is_not_accepted_over_plain_http(server, path):
    assert server.post(server.invite(), path, protocol="http").status_code == 404


def test_a_check_leaves_the_code_to_any_machine_and_a_join_binds_it(server):
    secret = server.invite()

    assert server.post(secret, "/v1/join/check", machine="a" * 32).status_code == 200
    assert server.post(secret, machine="b" * 32).status_code == 200
    assert server.post(secret, machine="a" * 32).status_code == 403


def test_a_used_code_does_not_bring_back_its_revoked_token(server):
    secret = server.invite()
    token = server.post(secret, name="web 1/" * 40).json["token"]
    server.cluster.refresh()
    assert server.ask("root", "DELETE", f"/v1/tokens/{server.tokens.find(token).name}").status_code == 200

    assert server.post(secret).status_code == 403
    assert server.tokens.find(token) is None


def test_each_code_gives_a_token_of_its_own_and_a_retry_adds_none(server):
    first, second = server.invite(), server.invite()

    tokens = {
        server.post(secret, name=name).json["token"] for secret, name in ((first, "a"), (second, "a"), (first, "b"))
    }

    server.cluster.refresh()
    assert len(tokens) == 2
    assert len({token.name for token in server.tokens.current()} - {"root"}) == 2
    assert tokens.isdisjoint({first, second})


def test_the_code_of_a_collector_makes_the_server_try_no_port(server):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        offer = server.post(server.invite(), "/v1/join/check", ports=[closed.getsockname()[1]]).json

    assert offer["closed_ports"] == []


@pytest.mark.parametrize("members", [{"machine": "k" * 31}, {"ports": [1_023]}, {"ports": [8_100] * 9}])
def test_a_join_with_a_weak_key_or_unusual_ports_is_refused(server, members):
    assert server.post(server.invite(), **members).status_code == 400


def test_only_one_of_two_simultaneous_machines_binds_a_code(server):
    secret = server.invite()
    server.store.bind(secret, "collector", "first")

    with pytest.raises(ForbiddenError, match="another machine"):
        server.store.bind(secret, "collector", "second")
    assert server.store.find(secret, "collector", "first", time.time())


def test_a_code_is_valid_until_it_expires_even_if_others_are_made(server):
    now_s = time.time()
    expires_s = now_s + LONGEST_S
    secret = server.store.add(Invitation("collector", expires_s), now_s)
    server.store.add(Invitation("collector", expires_s), expires_s - 1)

    assert server.store.find(secret, "collector", "machine", expires_s - 1)
    with pytest.raises(ForbiddenError, match="expired"):
        server.store.find(secret, "collector", "machine", expires_s)


def test_a_stored_invitation_is_private_and_opens_only_with_its_own_secret(server, tmp_path):
    server.invite()
    (file,) = (tmp_path / FOLDER).iterdir()
    assert file.stat().st_mode & 0o077 == 0

    file.rename(file.with_name(digest_of("s" * 43)))

    assert server.post("s" * 43).status_code == 403


def test_a_draft_that_a_kill_has_left_does_not_change_the_binding_of_another_code(server, tmp_path):
    used, unused = server.invite(), server.invite()
    server.store.bind(used, "collector", "first")
    (binding,) = (tmp_path / FOLDER).glob("*.machine")
    (tmp_path / FOLDER / f"draft-{os.getpid()}").hardlink_to(binding)

    server.store.bind(unused, "collector", "second")

    with pytest.raises(ForbiddenError, match="another machine"):
        server.store.find(used, "collector", "second", time.time())


def test_a_check_offers_each_running_host_once_and_no_dead_one(system, server, monkeypatch):
    running, dead = "10.0.0.2:5000", "10.0.0.3:5000"
    server.hosts.roster = server.hosts.roster.merged(map(HostEntry, (running, dead)))
    nodes = [ports_of(host).node for host in (ADDRESS, running)]
    monkeypatch.setattr(system.client.connection, "addresses", lambda _: nodes)

    assert server.post(server.invite(), "/v1/join/check").json["hosts"] == [ADDRESS, running]
