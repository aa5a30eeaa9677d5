"""Tests of who owns a saved search when tokens are replaced."""

import json
from unittest.mock import Mock

import pytest

from common import ids
from common.errors import UnavailableError
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append
from common.query.protocol.saved_searches import TOPIC
from common.security.tokens import Scope, Token, Tokens, digest_of
from facade.auth.access import Access
from facade.auth.cluster_token_sync import ClusterTokens
from facade.query.migrations.search_owners import OwnerBinder
from scripts.command_line.admin import tokens


class Server:
    """A facade with the admin token `root`, and at first the reader `ci` with the secret `first`."""

    def __init__(self, system, file):
        self.system, self.file = system, file
        self.write_tokens(ci="first")
        cluster = ClusterTokens(system.client, Tokens(file, clock=self.clock), None, clock=self.clock)
        self.binder = OwnerBinder(system.client, cluster)
        self.http = system.http(access=Access(cluster.tokens), cluster_tokens=cluster)

    def clock(self):
        return self.system.now_s

    def write_tokens(self, **secrets):
        readers = [Token(name, (Scope.READ,), digest_of(secret)) for name, secret in secrets.items()]
        tokens.write(self.file, [Token("root", (Scope.ADMIN,), digest_of("root")), *readers])
        self.system.advance(1)

    def ask(self, secret, method, path, body=None):
        return self.http.simulate_request(method, path, json=body, headers={"Authorization": f"Bearer {secret}"})

    def save(self, secret, name="errors"):
        return self.ask(secret, "PUT", f"/v1/searches/{name}", {"query": "disk"}).status_code

    def hand_over(self, previous, name, secret="root"):  # noqa: S107
        return self.ask(secret, "POST", f"/v1/tokens/{name}/searches", {"previous": previous})

    def save_as_0_4_0(self, name, owner):
        search = {"query": "disk", "topics": None, "view": {}, "pinned": False, "owner": owner}
        entry = {"type": "search", "name": name, "version": ids.new_id(), "search": search}
        self.system.store([Message(ids.new_id(), json.dumps(entry, separators=(",", ":")), topic=TOPIC)])


@pytest.fixture
def server(system, tmp_path):
    return Server(system, tmp_path / "tokens.toml")


def test_a_reused_name_owns_only_its_own_searches(server):
    assert [201, 200, 200] == [server.save(secret) for secret in ("first", "root", "first")]

    server.write_tokens(ci="second")

    assert [403, 201, 200] == [server.save("second", name) for name in ("errors", "own", "own")]
    assert "an earlier token ci" in server.ask("second", "DELETE", "/v1/searches/errors").text
    assert ["errors", "own"] == server.hand_over("ci", "ci").json["searches"]
    assert 200 == server.save("second")


def test_a_rotation_hands_over_the_searches_of_that_token_and_no_others(server):
    server.save("first", "inherited")
    server.save("root", "foreign")
    server.write_tokens(ci="second", next="third")
    server.save("second")

    assert 403 == server.hand_over("ci", "next", "third").status_code
    assert 404 == server.hand_over("ci", "typo").status_code
    assert ["errors"] == server.hand_over("ci", "next").json["searches"]
    assert [200, 403, 403] == [server.save("third", name) for name in ("errors", "inherited", "foreign")]


def test_searches_of_0_4_0_stay_with_the_tokens_that_have_their_names_at_the_upgrade(server):
    server.save_as_0_4_0("errors", "token ci")
    server.save_as_0_4_0("orphan", "token gone")
    assert 200 == server.save("first")
    server.binder.poll()
    assert 200 == server.save("first")

    server.write_tokens(ci="second", gone="third")
    server.binder.poll()

    assert [403, 403] == [server.save("second"), server.save("third", "orphan")]


def test_a_search_of_0_4_0_keeps_a_token_of_the_cluster_that_the_facade_learns_of_late(system, server):
    other = Server(system, server.file)
    other.ask("root", "PUT", "/v1/tokens/app", {"scopes": ["read"], "sha256": digest_of("app")})
    server.save_as_0_4_0("errors", "token app")

    server.binder.poll()

    assert 200 == server.save("app")


def test_a_hand_over_spares_similar_names_and_removed_searches(server):
    server.write_tokens(ci="first", ci2="second", next="third")
    server.save("first", "removed")
    server.ask("first", "DELETE", "/v1/searches/removed")
    server.save_as_0_4_0("similar", "token ci2")
    server.save_as_0_4_0("of-a-user", "user ci")
    server.save_as_0_4_0("old", "token ci")
    assert ["old"] == server.hand_over("ci", "next").json["searches"]


def test_the_search_of_a_user_is_not_bound_to_a_token(system, server):
    server.save_as_0_4_0("of-a-user", "user ci")
    server.save_as_0_4_0("anonymous", None)
    server.binder.poll()
    assert not any(isinstance(request, Append) for _, request in system.transport.called)


def test_searches_are_read_only_once(system, server):
    server.binder.poll()
    system.transport.called.clear()
    server.binder.poll()
    assert [] == system.attempts()


def test_searches_of_0_4_0_are_bound_at_the_next_poll_after_an_outage(server, monkeypatch):
    server.save_as_0_4_0("errors", "token ci")
    server.save("first", "removed")
    server.ask("first", "DELETE", "/v1/searches/removed")
    with monkeypatch.context() as patched:
        patched.setattr(
            "facade.query.saved_searches.owners.replicated_objects.read",
            Mock(side_effect=UnavailableError("logging-service", "down")),
        )
        server.binder.poll()
    server.binder.poll()
    server.write_tokens(ci="second")
    assert server.save("second") == 403


def test_only_an_admin_may_change_a_search_without_an_owner(server):
    server.save_as_0_4_0("errors", None)
    assert "only an admin" in server.ask("first", "DELETE", "/v1/searches/errors").json["message"]
    assert server.ask("root", "DELETE", "/v1/searches/errors").status_code == 204
