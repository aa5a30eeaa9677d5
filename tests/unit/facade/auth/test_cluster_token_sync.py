"""Tests of the tokens of a whole cluster, with several facades in front of nodes in memory."""

import json
from unittest.mock import Mock

import pytest

from common import ids
from common.client import token_cache_file
from common.protocol.read_position import BEGINNING
from common.protocol.requests_and_replies import Arrived, Code, ReadSince, failure
from common.protocol.token_files import FileTokens, ReadTokenFile
from common.security.tokens import Scope, Token, TokenEntry, Tokens, digest_of
from facade.api import tokens as token_routes
from facade.auth.access import Access
from facade.auth.cluster_token_sync import MAX_AGE_S, ClusterTokens
from scripts.command_line.admin import tokens
from tests.support.facade import NODES, OTHER_REGISTRY, MemorySystem
from tests.support.memory_node import MemoryNode


class Server:
    """A facade whose file has the admin tokens `root` and `leaked`."""

    def __init__(self, system, folder):
        file = folder / "tokens.toml"
        tokens.write(file, [Token(name, (Scope.ADMIN,), digest_of(name)) for name in ("root", "leaked")])
        self.cluster = ClusterTokens(system.client, Tokens(file), folder / "copy", clock=lambda: system.now_s)
        self.http = system.http(access=Access(self.cluster.tokens), cluster_tokens=self.cluster, topics=("audit",))

    def ask(self, method, path, user="root", body=None):
        return self.http.simulate_request(method, path, json=body, headers={"Authorization": f"Bearer {user}"})

    def add(self, name, secret, **more):
        body = {"scopes": ["admin"], "sha256": digest_of(secret)} | more
        return self.ask("PUT", f"/v1/tokens/{name}", body=body).status_code

    def revoke(self, name):
        return self.ask("DELETE", f"/v1/tokens/{name}").status_code

    def statuses(self, *secrets, path="/v1/messages"):
        return [self.ask("GET", path, secret).status_code for secret in secrets]


class NodeWithoutArchive(MemoryNode):
    """Is ready, but cannot read old messages by position."""

    async def handle(self, request):
        if isinstance(request, ReadSince):
            return failure(Code.STARTING, "the archive is unreachable")
        return await super().handle(request)


@pytest.fixture
def server(system, tmp_path):
    return Server(system, tmp_path / "first")


@pytest.fixture
def other_log(request):
    yield (system := MemorySystem(getattr(request, "param", MemoryNode)))
    system.scheduler.close()


def test_a_change_applies_at_every_server_when_it_is_answered(system, server, tmp_path):
    other = Server(system, tmp_path)
    assert [401, 200] == other.statuses("secret", "leaked")
    assert 201 == server.add("app", "secret")
    assert 200 == server.add("app", "secret")
    assert [200] == other.statuses("secret")

    assert [200, 200, 200, 404] == [*map(server.revoke, ["app", "app", "leaked", "missing"])]

    assert [401, 401, 200] == other.statuses("secret", "leaked", "root")
    listed = [(row["name"], row["state"], row["changed_by"]) for row in other.ask("GET", "/v1/tokens").json["tokens"]]
    assert [("app", "revoked", "root"), ("leaked", "revoked", "root"), ("root", "file", None)] == listed


def test_a_revoked_name_can_be_used_again_but_not_its_secret(server):
    assert 400 == server.add("leaked", "new")
    server.revoke("leaked")

    assert 400 == server.add("again", "leaked")
    assert 201 == server.add("leaked", "new")
    assert [401, 200] == server.statuses("leaked", "new")


def test_tokens_with_one_name_are_all_valid_and_revoked_together(server):
    server.cluster.store(TokenEntry(Token("leaked", (Scope.READ,), digest_of("second")), ids.new_id(), "root"))
    assert [200, 200] == server.statuses("leaked", "second")

    server.revoke("leaked")

    assert [401, 401] == server.statuses("leaked", "second")


def test_a_revocation_warns_of_absent_hosts_added_tokens_and_the_last_admin(system, server):
    assert "admin" not in server.ask("DELETE", "/v1/tokens/leaked").json.get("warning", "")
    server.add("sensor", "secret", scopes=["write"])
    system.transport.kill(NODES[0])

    *_, absent, added, last_admin = server.ask("DELETE", "/v1/tokens/root").json["warning"].split("; ")

    assert [NODES[0]] == [node for node in NODES if node in absent]
    assert "sensor" in added
    assert "--scope admin" in last_admin
    assert [401, 401] == server.statuses("root", "")


def test_the_list_warns_while_a_node_is_absent(system, server):
    assert "warning" not in server.ask("GET", "/v1/tokens").json
    system.transport.kill(NODES[0])
    server.revoke("leaked")

    assert NODES[0] in server.ask("GET", "/v1/tokens").json["warning"]


def test_a_limited_token_has_sealed_positions_and_cannot_manage_tokens(server):
    assert 400 == server.add("a", "secret", topics=["typo"])
    assert 201 == server.add("a", "secret", topics=["audit"])

    assert 2 == len({server.ask("GET", "/v1/messages?position=now", "secret").text for _ in range(2)})
    assert 403 == server.ask("DELETE", "/v1/tokens/root", "secret").status_code


def test_without_nodes_only_the_status_answers_and_by_the_saved_tokens(system, server, tmp_path):
    server.add("app", "secret")
    server.revoke("leaked")
    for node in NODES:
        system.transport.kill(node)

    assert [200, 200, 401] == Server(system, tmp_path / "first").statuses(
        "root", "secret", "leaked", path="/v1/cluster"
    )
    assert [503] * 4 == Server(system, tmp_path / "returning").statuses(*["secret", "leaked"] * 2)
    assert 401 == Server(system, tmp_path / "returning").http.simulate_get("/v1/messages").status_code


def test_one_surviving_server_repeats_the_revocations_that_a_restore_has_lost(server, other_log, tmp_path):
    server.revoke("leaked")
    survivor = Server(other_log, tmp_path / "first")
    assert [401] == survivor.statuses("leaked")

    survivor.cluster.poll()

    assert [401, 200] == Server(other_log, tmp_path / "new").statuses("leaked", "root")


@pytest.mark.parametrize("other_log", [NodeWithoutArchive], indirect=True)
def test_unreadable_entries_cause_a_warning_and_no_lockout(server, other_log, tmp_path):
    server.revoke("leaked")
    restarted = Server(other_log, tmp_path / "first")
    for _ in range(2):
        restarted.cluster.poll()

    assert [401, 200] == restarted.statuses("leaked", "root")
    assert "cannot read" in restarted.cluster.warnings()[0]


def test_a_request_waits_for_a_revocation_that_is_two_seconds_old(system, server):
    assert [200] == server.statuses("leaked")
    leaked = Token("leaked", (Scope.ADMIN,), digest_of("leaked"))
    server.cluster.store(TokenEntry(leaked, ids.new_id(), "root", is_revoked=True))
    system.advance(MAX_AGE_S)
    assert [401] == server.statuses("leaked")


def test_an_added_token_stays_valid_when_later_entries_are_read(server):
    for name in ("first", "second"):
        server.cluster.store(TokenEntry(Token(name, (Scope.READ,), digest_of(name)), ids.new_id(), "root"))
        server.cluster.refresh()
    assert [200, 200] == server.statuses("first", "second")


def test_a_restore_does_not_bring_back_the_added_tokens_that_it_has_lost(server, other_log, tmp_path):
    server.add("app", "secret")
    assert [401] == Server(other_log, tmp_path / "first").statuses("secret")


def test_a_copy_that_cannot_be_written_is_a_warning_until_it_is_written(server, tmp_path):
    copy = tmp_path / "first" / "copy"
    copy.mkdir()
    server.revoke("leaked")
    (warning,) = server.cluster.warnings()
    assert str(copy) in warning
    copy.rmdir()
    server.cluster.refresh()
    assert [] == server.cluster.warnings()
    assert copy.is_file()


def test_a_token_cannot_be_added_again_with_other_scopes_or_under_another_name(server):
    assert 201 == server.add("app", "secret", scopes=["read"])
    assert 400 == server.add("app", "secret", scopes=["admin"])
    assert 400 == server.add("other", "secret", scopes=["read"])
    assert 400 == server.add("other", "root")


def test_a_change_is_answered_with_only_that_token_and_when_all_servers_must_know_it(system, server):
    began_s = system.now_s
    answer = server.ask("PUT", "/v1/tokens/app", body={"scopes": ["read"], "sha256": digest_of("secret")}).json
    assert system.now_s - began_s >= MAX_AGE_S
    (token,) = answer["tokens"]
    assert "cluster" == token["state"]
    assert "warning" not in answer


def test_a_repeated_revocation_keeps_its_first_author(server):
    server.add("app", "secret")
    server.revoke("app")
    (token,) = server.ask("DELETE", "/v1/tokens/app", "leaked").json["tokens"]
    assert "root" == token["changed_by"]


def test_a_limited_admin_does_not_count_as_the_last_admin(server):
    server.add("auditor", "secret", topics=["audit"])
    server.revoke("leaked")
    assert "--scope admin" in server.ask("DELETE", "/v1/tokens/root").json["warning"]


@pytest.mark.parametrize("name", ["leak", "leaked2", "LEAKED"])
def test_a_revocation_needs_the_exact_name(server, name):
    assert 404 == server.revoke(name)


@pytest.mark.parametrize("name", ["a%20b", "a" * 65])
def test_a_token_with_an_invalid_name_is_not_added(server, name):
    """A name with a space could pass for `user ada`."""
    assert 400 == server.add(name, "secret")


def test_a_token_of_the_file_cannot_be_added_to_the_cluster(server):
    assert 400 == server.add("root", "root")


def test_the_number_of_valid_tokens_is_limited(server, monkeypatch):
    monkeypatch.setattr(token_routes, "MAX_TOKENS", 3)
    assert 201 == server.add("third", "third")
    assert 400 == server.add("fourth", "fourth")


def test_a_server_without_tokens_does_not_pretend_to_revoke_one(http):
    assert 404 == http.simulate_delete("/v1/tokens/leaked").status_code
    assert "checks no tokens" in http.simulate_get("/v1/tokens").json["warning"]


@pytest.mark.parametrize("scope", ["read", "write", "edit"])
def test_only_an_admin_lists_adds_or_revokes_tokens(server, scope):
    server.add("app", "secret", scopes=[scope])
    assert [scope] == server.ask("GET", "/v1/tokens").json["tokens"][0]["scopes"]
    body = {"scopes": ["admin"], "sha256": digest_of("new")}

    assert 403 == server.ask("GET", "/v1/tokens", "secret").status_code
    assert 403 == server.ask("PUT", "/v1/tokens/new", "secret", body).status_code
    assert 403 == server.ask("DELETE", "/v1/tokens/root", "secret").status_code


def test_a_name_that_was_revoked_and_then_added_to_the_file_is_listed_twice(server):
    server.cluster.store(TokenEntry(Token("root", (Scope.READ,), digest_of("old")), ids.new_id(), "a", is_revoked=True))

    listed = server.ask("GET", "/v1/tokens").json["tokens"]

    assert ["file", "revoked"] == [token["state"] for token in listed if token["name"] == "root"]


def test_a_misspelled_or_empty_list_of_topics_does_not_add_an_unlimited_token(server):
    assert 400 == server.add("app", "secret", topic=["audit"])
    assert 400 == server.add("app", "secret", topics=[])


def test_a_hash_with_a_line_break_does_not_bring_back_a_revoked_token(server):
    server.revoke("leaked")

    assert 400 == server.add("again", "", sha256=digest_of("leaked") + "\n")


def test_a_token_is_still_listed_as_revoked_after_later_changes(server):
    server.add("app", "secret")
    server.revoke("app")
    server.add("later", "another")
    assert "revoked" == server.ask("GET", "/v1/tokens").json["tokens"][0]["state"]


def test_a_revocation_names_only_its_token_and_those_that_it_has_added(server):
    server.add("of-root", "one", scopes=["read"])
    body = {"scopes": ["read"], "sha256": digest_of("two")}
    server.ask("PUT", "/v1/tokens/of-leaked", "leaked", body)

    answer = server.ask("DELETE", "/v1/tokens/leaked").json

    assert [token["name"] for token in answer["tokens"]] == ["leaked"]
    assert answer["warning"].endswith(": of-leaked")
    assert "warning" not in server.ask("DELETE", "/v1/tokens/of-root").json
    assert server.add("of-root", "one", scopes=["read"]) == 400, "a revoked token is no repeated one"
    assert "warning" not in server.ask("PUT", "/v1/tokens/leaked", body=body | {"sha256": digest_of("new")}).json


def test_the_list_has_a_change_of_another_server_at_once_and_takes_no_parameter(server):
    assert server.ask("GET", "/v1/tokens?name=app").status_code == 400
    version = ids.first_id(1_000)
    server.cluster.store(TokenEntry(Token("app", (Scope.READ,), digest_of("app"), ("audit",)), version, "ada"))
    assert server.ask("GET", "/v1/tokens").json["tokens"][0] == {
        "name": "app",
        "scopes": ["read"],
        "topics": ["audit"],
        "state": "cluster",
        "changed": "1970-01-01T00:00:01.000Z",
        "changed_by": "ada",
    }


@pytest.mark.parametrize(
    ("scopes", "stored_scopes"),
    [(["edit"], ["edit"]), (["read", "write", "edit", "admin"], ["edit", "write", "admin"])],
)
def test_the_scope_edit_is_stored_without_the_scope_read_that_it_includes(server, tmp_path, scopes, stored_scopes):
    assert 201 == server.add("ada", "secret", scopes=scopes)
    assert 200 == server.add("ada", "secret", scopes=scopes)
    assert "edit" in server.ask("GET", "/v1/tokens").json["tokens"][0]["scopes"]
    server.revoke("ada")

    assert [401] == server.statuses("secret")
    stored = [json.loads(line)["token"] for line in (tmp_path / "first/copy").read_text().splitlines()]
    expected = {"name": "ada", "scopes": stored_scopes, "sha256": digest_of("secret"), "topics": None}
    assert [expected, expected] == stored


def test_a_copy_that_was_unreadable_is_brought_up_to_date(system, server, tmp_path, monkeypatch):
    server.revoke("leaked")
    with monkeypatch.context() as patches:
        patches.setattr(token_cache_file, "load_entries", Mock(side_effect=PermissionError(13, "Permission denied")))
        other = Server(system, tmp_path / "other")
        other.cluster.refresh()
        assert "Permission denied" in other.cluster.warnings()[0]

    other.cluster.refresh()

    assert [entry.token.name for entry in token_cache_file.load(tmp_path / "other" / "copy").values()] == ["leaked"]


def test_a_revocation_outlasts_a_restore_while_the_copy_is_unreadable(system, tmp_path, monkeypatch):
    monkeypatch.setattr(token_cache_file, "load_entries", Mock(side_effect=PermissionError(13, "Permission denied")))
    server = Server(system, tmp_path)
    server.revoke("leaked")

    restored = Arrived(entries=(), positions=(), next=BEGINNING, more=False, node="")  # That log has no entries.
    monkeypatch.setattr(server.cluster, "_read", lambda: (restored, {}))
    server.cluster.refresh()

    assert [401, 200] == server.statuses("leaked", "root")


def test_a_revocation_names_the_host_whose_token_file_is_invalid(system, server, monkeypatch):
    call = system.transport.call

    def answer(address, request, **options):
        if isinstance(request, ReadTokenFile):
            elsewhere = FileTokens(tokens=(Token("ci", (Scope.READ,), digest_of("ci")),))
            return failure(Code.INVALID, "the token file is invalid") if address == OTHER_REGISTRY else elsewhere
        return call(address, request, **options)

    monkeypatch.setattr(system.transport, "call", answer)
    response = server.ask("DELETE", "/v1/tokens/ci").json

    assert ["revoked"] == [token["state"] for token in response["tokens"]]
    assert [OTHER_REGISTRY] == response["unconfirmed"]
