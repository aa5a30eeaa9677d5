"""The admin token of `threefold serve`. Its processes are stand-ins."""

import json
from datetime import UTC, datetime

import msgspec
import pytest
from structlog.testing import capture_logs

from common import config
from common.errors import FatalError
from common.runtime import process_setup
from common.security.tokens import Scope
from scripts.client.idempotency_keys import new_key
from scripts.command_line.admin.tokens import append
from scripts.launcher import admin_token
from tests.support.facade import MemorySystem

SUPPLIED, ROTATED = "0123456789abcdef", "fedcba9876543210"


def test_the_first_start_prints_a_token_and_later_ones_require_it(host):
    """Also without the option, until the operator opts out."""
    (secret,) = host.start("--require-token")
    assert not host.has_on_disk(secret)

    for options in (["--require-token"], []):
        assert [] == host.start(*options)
        assert ("admin",) == host.tokens().find(secret).scopes

    host.start("--no-require-token", require_token=True)
    assert host.tokens() is None


def test_a_host_whose_token_file_was_deleted_makes_a_new_token(host):
    """It does not become open, even without the option."""
    host.start("--require-token")
    (host.data / admin_token.FILE).unlink()

    (secret,) = host.start()
    assert ("admin",) == host.tokens().find(secret).scopes


def test_a_host_without_its_last_token_stays_closed_until_one_is_added(host):
    """That is also the way out if the token is lost."""
    host.start(require_token=True)
    host.run("tokens", "remove", "admin")
    assert [] == host.start(require_token=True)
    assert () == host.tokens().current()

    secret = host.run("tokens", "add", "admin-2", "--scope", "admin").strip()
    assert host.tokens().find(secret)


def test_a_token_is_stored_only_after_it_was_shown(host, monkeypatch):
    """The next start makes another one."""

    def fail(_text):
        raise BrokenPipeError(32, "Broken pipe")

    with monkeypatch.context() as patch:
        patch.setattr(admin_token.click, "echo", fail)
        assert "cannot print the new admin token" in host.run("serve", "--require-token")

    (secret,) = host.start("--require-token")
    assert host.tokens().find(secret)


def test_a_supplied_token_replaces_the_admin_token_and_keeps_the_others(host):
    """From a variable or from a file."""
    (made,) = host.start(admin_token="")
    app = host.run("tokens", "add", "app", "--scope", "write").strip()
    assert [] == host.start(admin_token=SUPPLIED)
    assert host.tokens().find(SUPPLIED)
    assert not host.has_on_disk(SUPPLIED)
    (host.folder / "token").write_text(f"{ROTATED}\n")
    host.start(admin_token_file=host.folder / "token")

    assert [ROTATED, app] == [secret for secret in (made, SUPPLIED, ROTATED, app) if host.tokens().find(secret)]


@pytest.mark.parametrize(
    ("options", "security", "text"),
    [
        ("", {"admin_token": "hunter2"}, "16 to 256 ASCII characters"),
        ("", {"admin_token_file": "hunter2"}, "cannot read the file"),
        ("", {"admin_token_file": "empty"}, "must have one token"),
        ("", {"admin_token": SUPPLIED, "admin_token_file": "empty"}, "both set"),
        ("", {"admin_token": SUPPLIED, "tokens": "empty"}, "the admin token is not in"),
        ("--require-token --host 127.0.0.1 --peers 127.0.0.2", {}, "need the same admin token"),
    ],
)
def test_a_token_that_would_not_work_prevents_the_start(host, options, security, text):
    """The error does not show it."""
    (host.folder / "empty").touch()
    error = host.run("serve", *options.split(), **security)

    assert text in error
    assert "hunter2" not in error


def test_another_server_does_not_ignore_the_setting(tmp_path):
    """It would be open."""
    with pytest.raises(FatalError, match="work only with `threefold serve`"):
        process_setup.tokens_of(config.check({"security": {"require_token": True}}), tmp_path)


def test_a_collector_gets_a_token_that_only_writes_and_keeps_it(host):
    """The admin token is made nevertheless. A lost file is replaced, and its token ends."""
    file = host.folder / "shared" / "token"
    (admin,) = host.start("--require-token", "--collector-token", file)
    first = file.read_text().strip()
    host.start("--collector-token", file)
    assert ("write",) == host.tokens().find(first).scopes

    file.unlink()
    host.start("--collector-token", file)
    assert not host.tokens().find(first)
    assert host.tokens().find(file.read_text().strip())
    assert host.tokens().find(admin)


def test_the_printed_token_is_not_stored_when_the_output_is_collected(host):
    """Every reader of the log would become an admin. The chunks come from a file, Docker, a kubelet and journald."""
    output = host.run("serve", "--require-token")
    line, now = output.splitlines()[0], f"{datetime.now(UTC):%FT%T.%fZ}"
    files = [output, json.dumps({"log": f"{line}\n", "stream": "stdout"}) + "\n", f"{now} stdout F {line}\n"]
    chunks = [{"data": text.encode()} for text in files] + [{"entries": [json.dumps({"MESSAGE": line}).encode()]}]
    http = MemorySystem().http()

    answer = http.simulate_post("/v1/collect", body=msgspec.json.encode({"key": new_key(), "chunks": chunks})).json

    assert [*map(len, files), 0] == [chunk["taken"] for chunk in answer["chunks"]]
    stored = http.simulate_get("/v1/messages").text
    assert len(chunks) == stored.count("FACADE_TOKEN=")
    assert line.partition("=")[2] not in stored


def test_tokens_that_a_file_of_the_operator_locks_out_are_named(tmp_path):
    append(tmp_path / admin_token.FILE, "copied", [Scope.READ])
    (tmp_path / "theirs.toml").touch(0o600)
    (tmp_path / "theirs.toml").write_text((tmp_path / admin_token.FILE).read_text())
    append(tmp_path / admin_token.FILE, "forgotten", [Scope.READ])
    with capture_logs() as warnings:
        admin_token.AdminToken(
            config.Config(), tmp_path / "config.toml", tmp_path, tmp_path / "theirs.toml", require=True
        )
    assert [["forgotten"]] == [warning["names"] for warning in warnings]
