"""Tests of `threefold tokens`: the command that adds, lists and removes tokens."""

import io
import json
import os
import stat
import tomllib
from unittest.mock import Mock

import pytest
import urllib3
from click.testing import CliRunner

from common.client import token_cache_file
from common.errors import FatalError
from common.security.tokens import Scope, Token, TokenEntry, Tokens, digest_of
from scripts.client import Client
from scripts.command_line import program
from scripts.command_line.admin import tokens
from scripts.command_line.commands.shared_options import Terminal
from scripts.launcher.free_ports import write_config
from tests.support.incomplete_log import ISOLATED_HOST
from tests.unit.scripts.fakes import run_scripted


def run(*arguments, config):
    """The exit code, and the output or error, of a command of `threefold tokens`."""
    result = CliRunner().invoke(tokens.main, [*arguments, "--config", str(config)])
    return (1, str(result.exception)) if isinstance(result.exception, FatalError) else (result.exit_code, result.stdout)


def test_tokens_are_added_listed_and_removed(tmp_path):
    """The token is printed once; the file has only its digest, and only its owner may read it."""
    config, file = tmp_path / "config.toml", tmp_path / "tokens.toml"
    write_config(config)
    code, secret = run("add", "ci", "--scope", "read", "--scope", "write", config=config)

    assert 0 == code
    assert 0o600 == file.stat().st_mode & 0o777
    assert secret.strip() not in file.read_text()
    found = Tokens(file).find(secret.strip())
    assert "ci" == getattr(found, "name", "")
    assert (Scope.READ, Scope.WRITE) == getattr(found, "scopes", ())
    assert "read,write" in run("list", config=config)[1]
    assert "has a token ci already" in run("add", "ci", "--scope", "read", config=config)[1]
    assert 0 == run("remove", "ci", config=config)[0]
    assert "has no token ci" in run("remove", "ci", config=config)[1]
    assert Tokens(file).find(secret.strip()) is None


def test_the_list_marks_a_token_that_the_cluster_has_revoked(tmp_path):
    (config := tmp_path / "config.toml").write_text('[storage]\ndirectory = "data"\n')
    kept, leaked = (Token(name, (Scope.READ,), digest_of(name)) for name in ("kept", "leaked"))
    tokens.write(tmp_path / "tokens.toml", [kept, leaked])
    token_cache_file.save(
        tmp_path / "data" / token_cache_file.FILE,
        [TokenEntry(kept, "1", "root"), TokenEntry(leaked, "1", "root", is_revoked=True)],
    )

    (marked,) = [line for line in run("list", config=config)[1].splitlines() if "revoked" in line]

    assert "leaked" in marked


def test_an_invalid_name_is_refused(tmp_path):
    """The error says so, and no file is written."""
    config = tmp_path / "config.toml"
    write_config(config)

    assert "use letters, digits" in run("add", 'a"b', "--scope", "read", config=config)[1]
    assert not (tmp_path / "tokens.toml").exists()


def test_a_rewritten_file_keeps_its_owner(tmp_path):
    """A facade with a user of its own must be able to read a file that root has changed."""
    file, owner = tmp_path / "tokens.toml", 1_234 if os.geteuid() == 0 else os.geteuid()
    tokens.write(file, [])
    os.chown(file, owner, -1)
    tokens.write(file, [Token("new", (Scope.READ,), digest_of("new"))])

    assert owner == file.stat().st_uid
    assert 0o600 == stat.S_IMODE(file.stat().st_mode)


def test_a_token_is_limited_to_topics_in_their_order(tmp_path):
    """The list shows them. Internal topics and lists with commas are refused."""
    config, file = tmp_path / "config.toml", tmp_path / "tokens.toml"
    write_config(config)
    secret = run("add", "ci", "--scope", "read", "--topic", "audit", "--topic", "default", config=config)[1]

    assert ("audit", "") == Tokens(file).find(secret.strip()).stored_topics
    assert "audit,default" in run("list", config=config)[1]
    for topic in ("_erasures", "a,b", ""):
        assert "not a valid topic" in run("add", "other", "--scope", "read", "--topic", topic, config=config)[1]


def test_the_position_key_outlives_limited_tokens(tmp_path):
    """So saved positions survive a replacement."""
    file = tmp_path / "tokens.toml"
    tokens.append(file, "all", [Scope.READ])
    before = tomllib.loads(file.read_text())
    tokens.append(file, "auditor", [Scope.READ], ["audit"])
    key = Tokens(file).position_key
    assert 0 == CliRunner().invoke(tokens.main, ["remove", "auditor", "--secrets", str(tmp_path)]).exit_code

    assert before | {"position_key": key.hex()} == tomllib.loads(file.read_text())
    assert {"name", "scopes", "sha256"} == set(before["token"][0])
    assert ["token"] == list(before)
    tokens.append(file, "auditor", [Scope.READ], ["audit"])
    assert 32 == len(key)
    assert key == Tokens(file).position_key


def test_a_token_for_the_cluster_is_printed_and_only_its_hash_is_sent():
    arguments = ["add", "ci", "--cluster", "--scope", "read", "--scope", "read", "--topic", "audit"]
    ended = run_scripted(tokens.main, arguments, {"warning": "a host is down"})
    expected = {"scopes": ["read"], "topics": ["audit"], "sha256": digest_of(ended.stdout.strip())}
    assert expected == json.loads(ended.requests[0].body)
    assert "a host is down" in ended.stderr


def test_a_revocation_and_the_list_of_the_cluster_pass_on_its_warning():
    token = {
        "name": "ci",
        "scopes": ["read", "write"],
        "topics": None,
        "state": "valid",
        "changed": None,
        "changed_by": "root",
    }
    revoked = run_scripted(tokens.main, ["remove", "ci", "--cluster"], {"warning": "a host is down"})
    listed = run_scripted(tokens.main, ["list", "--cluster"], {"tokens": [token], "warning": "a host is down"})
    assert "DELETE" == revoked.requests[0].method
    assert "ci\tread,write\t(all)\tvalid\t-\troot" in listed.stdout
    assert "warning: a host is down\n" == revoked.stderr == listed.stderr


def test_a_token_that_was_added_to_an_incomplete_log_is_a_success(monkeypatch):
    def respond(*_, **_options):
        return urllib3.HTTPResponse(io.BytesIO(b'{"tokens": []}'), {"X-Incomplete": "a host is missing"}, 201)

    monkeypatch.setattr(urllib3.PoolManager, "request", respond)
    url = ["--url", "http://127.0.0.1:1"]
    added = CliRunner().invoke(program.main, ["tokens", "add", "ci", "--scope", "read", *url])
    listed = CliRunner().invoke(program.main, ["tokens", "list", *url])

    assert (0, 3) == (added.exit_code, listed.exit_code)
    assert added.stdout.strip()
    assert "a host is missing" in added.stderr


def test_searches_are_handed_from_the_first_token_to_the_second():
    ended = run_scripted(tokens.main, ["hand-over", "old", "new"], {"searches": []})
    assert "/v1/tokens/new/searches" == ended.requests[0].path
    assert {"previous": "old"} == json.loads(ended.requests[0].body)
    assert "old owns no saved search" in ended.stderr


def test_a_server_and_a_token_file_are_never_both_selected(tmp_path):
    for options in (["--url", "http://127.0.0.1:1"], ["--cluster"]):
        assert 2 == run_scripted(tokens.main, ["remove", "ci", "--secrets", tmp_path, *options]).exit_code


def test_only_the_token_with_exactly_that_name_is_removed(tmp_path):
    names = ("ci", "ci-2", "CI", "c")
    tokens.write(tmp_path / "tokens.toml", [Token(name, (Scope.READ,), digest_of(name)) for name in names])
    CliRunner().invoke(tokens.main, ["remove", "ci", "--secrets", str(tmp_path)])
    assert ["ci-2", "CI", "c"] == [token.name for token in Tokens(tmp_path / "tokens.toml").current()]


def test_a_removal_fails_if_a_host_has_not_confirmed_it():
    ended = run_scripted(tokens.main, ["remove", "ci", "--cluster"], {"unconfirmed": ["10.0.0.3:5000"]})
    assert "10.0.0.3:5000" in str(ended.exception)
    assert "" == ended.stdout


def test_a_token_of_the_cluster_is_listed_but_not_removed_without_a_host(tmp_path):
    (config := tmp_path / "config.toml").write_text('[storage]\ndirectory = "data"\n')
    in_file, in_cluster = (Token("ci", (Scope.READ,), digest_of(secret)) for secret in ("one", "two"))
    tokens.write(tmp_path / "tokens.toml", [in_file])
    token_cache_file.save(tmp_path / "data" / token_cache_file.FILE, [TokenEntry(in_cluster, "1", "root")])

    assert "was not removed" in run("remove", "ci", config=config)[1]
    assert ["file", "cluster"] == [line.split("\t")[3] for line in run("list", config=config)[1].splitlines()[1:]]


def refused_connection():
    error = urllib3.exceptions.NewConnectionError(None, "refused")
    error.__cause__ = ConnectionRefusedError()
    return error


def run_at_failing_host(monkeypatch, tmp_path, failure, *arguments):
    """Run a command whose requests all fail, beside a token file that has the token `old`."""
    (config := tmp_path / "config.toml").write_text('[security]\ntokens = "tokens.toml"\n')
    tokens.append(tmp_path / "tokens.toml", "old", [Scope.READ])
    monkeypatch.setattr(urllib3.PoolManager, "request", Mock(side_effect=failure))
    terminal = Terminal(lambda _retry_s: Client("http://127.0.0.1:1", retry_s=0), "table")
    ended = CliRunner().invoke(tokens.main, [*arguments, "--config", str(config)], obj=terminal)
    return ended, [token.name for token in Tokens(tmp_path / "tokens.toml").current()]


@pytest.mark.parametrize("arguments", [("add", "ci", "--scope", "read"), ("remove", "old")])
def test_a_change_fails_after_a_timeout_and_leaves_the_file_alone(monkeypatch, tmp_path, arguments):
    timeout = urllib3.exceptions.ReadTimeoutError(None, "/", "timed out")

    ended, names = run_at_failing_host(monkeypatch, tmp_path, timeout, *arguments)

    assert "no answer within the timeout" in str(ended.exception)
    assert ended.stdout == ""
    assert names == ["old"]


def test_a_token_goes_into_the_file_if_the_host_is_stopped(monkeypatch, tmp_path):
    ended, names = run_at_failing_host(monkeypatch, tmp_path, refused_connection(), "add", "ci", "--scope", "read")

    assert 0 == ended.exit_code
    assert ["old", "ci"] == names


@pytest.mark.parametrize(("url", "expected"), [("", ["old", "rescue"]), ("http://127.0.0.1:1", ["old"])])
def test_a_host_that_has_restarted_alone_gets_a_token_in_its_file(monkeypatch, tmp_path, url, expected):
    """Its refusal names this command. With FACADE_URL, the file on this machine may not be that host's."""
    (config := tmp_path / "config.toml").write_text('[security]\ntokens = "tokens.toml"\n')
    tokens.append(tmp_path / "tokens.toml", "old", [Scope.READ])
    monkeypatch.setattr(Client, "add_token", Mock(side_effect=ISOLATED_HOST))

    arguments = ["tokens", "add", "rescue", "--scope", "admin", "--config", str(config)]
    ended = CliRunner().invoke(program.main, arguments, env={"FACADE_URL": url})

    assert bool(url) == bool(ended.exit_code)
    assert expected == [token.name for token in Tokens(tmp_path / "tokens.toml").current()]
    assert "did not confirm" not in f"{ended.output} {ended.exception}"
