"""Tests of common.security.tokens: the file of tokens."""

import subprocess
import sys
import tomllib

import msgspec
import pytest

from common.cluster.token_file_digest import UNREADABLE, TokenDigest
from common.errors import ConfigError
from common.security import tokens as token_files
from common.security.tokens import Scope, Token, TokenEntry, Tokens, digest_of
from scripts.command_line.admin import tokens
from tests.support.tokens import token_named
from tests.support.versions import PREVIOUS, checkout_of
from tests.support.waiting import ManualClock

RELOAD_S = 1.0  # within which a changed file counts


def test_tokens_change_while_the_facade_runs(tmp_path, logged):
    """A new token is known within a second, a removed one is not; a broken file is logged and changes nothing."""
    clock, file = ManualClock(), tmp_path / "tokens.toml"
    tokens.write(file, [Token("old", (Scope.ADMIN,), digest_of("old"))])
    loaded = Tokens(file, clock=clock)
    tokens.write(file, [Token("new", (Scope.READ,), digest_of("new"))])
    assert loaded.find("new") is None
    clock.now_s += RELOAD_S
    assert "new" == getattr(loaded.find("new"), "name", None)
    assert loaded.find("old") is None

    file.write_text("nonsense")
    clock.now_s += RELOAD_S
    assert loaded.find("new") is not None
    file.unlink()
    clock.now_s += RELOAD_S
    assert loaded.find("new") is not None
    assert ["info", "error", "error"] == [line["log_level"] for line in logged]
    assert "tokens changed" == logged[0]["event"]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"nonsense", "is not a valid token file"),
        (b'[[token]]\nname = "a"\nscopes = []\nsha256 = "%s"' % (b"0" * 64), "is not a valid token file"),
        (b'[[token]]\nname = "a"\nscopes = ["root"]\nsha256 = "%s"' % (b"0" * 64), "root"),
        (b'[[token]]\nname = "a"\nscopes = ["read"]\nsha256 = "secret"', "sha256"),
        (2 * b'[[token]]\nname = "a"\nscopes = ["read"]\nsha256 = "%s"\n' % (b"0" * 64, b"1" * 64), "the same name"),
        (b"\xff", "UTF-8"),
        (None, "No such file"),
    ],
)
def test_a_facade_does_not_start_with_an_invalid_file(tmp_path, content, message):
    """The error says what is wrong with the file."""
    file = tmp_path / "tokens.toml"
    if content is not None:
        file.write_bytes(content)

    with pytest.raises(ConfigError, match=message):
        Tokens(file)


def test_the_entries_of_the_cluster_outlast_a_change_of_the_file(tmp_path):
    clock, file = ManualClock(), tmp_path / "tokens.toml"
    tokens.write(file, [token_named("revoked")])
    loaded = Tokens(file, clock=clock)
    loaded.apply(
        [TokenEntry(token_named("added"), "1", "me"), TokenEntry(token_named("revoked"), "2", "me", is_revoked=True)]
    )
    tokens.write(file, [token_named("revoked"), token_named("new")])
    clock.now_s += RELOAD_S

    assert {"new", "added"} == {token.name for token in loaded.current()}
    assert loaded.find("revoked") is None


def test_positions_are_sealed_by_the_key_of_the_file_or_else_the_oldest_of_the_cluster(tmp_path):
    file = tmp_path / "tokens.toml"
    entries = [
        TokenEntry(token_named(version), version, "me", key=key)
        for version, key in (("3", "33"), ("1", ""), ("2", "22"))
    ]
    for file_key, expected in (("", "22"), ("ab" * 32, "ab" * 32)):
        token_files.write(file, [token_named("a")], file_key)
        loaded = Tokens(file)
        loaded.apply(entries)
        assert expected == loaded.position_key.hex()


def test_a_limited_token_gets_a_position_key_and_keeps_it(tmp_path):
    file, limited = tmp_path / "tokens.toml", token_named("a", topics=("default", "audit"))
    token_files.write(file, [limited])
    key = token_files.load(file).position_key
    assert key
    token_files.write(file, [limited], key)
    assert key == token_files.load(file).position_key
    assert ("", "audit") == token_files.read(file)[0].stored_topics


def test_a_printed_token_is_masked_without_moving_the_text():
    secret = token_files.new_secret().encode()
    masked = token_files.mask_printed(b"FACADE_TOKEN=%s\nFACADE_TOKEN=yours\n" % secret)
    assert b"FACADE_TOKEN=%s\nFACADE_TOKEN=yours\n" % (b"*" * len(secret)) == masked


def test_the_digest_of_a_file_depends_on_what_its_tokens_allow(tmp_path):
    file = tmp_path / "tokens.toml"

    def digest(*written, key="a"):
        token_files.write(file, written, key * 64)
        return TokenDigest(file, is_required=True).current()

    both, other = token_named("a", (Scope.READ, Scope.WRITE)), token_named("b")
    limited = token_named("b", topics=("audit",))
    assert digest(both, other) == digest(other, token_named("a", (Scope.WRITE, Scope.READ)), key="b")
    assert digest(both) != digest(token_named("a"))
    assert digest(limited) != digest(token_named("b", topics=("debug",)))
    assert digest(limited) != digest(limited, key="b")


def test_a_missing_file_is_unreadable_only_where_a_facade_needs_it(tmp_path):
    file = tmp_path / "tokens.toml"
    optional = TokenDigest(file, is_required=False)
    assert "" == optional.current()
    assert UNREADABLE == TokenDigest(file, is_required=True).current()
    file.write_text("nonsense")
    assert UNREADABLE == optional.current()


def test_one_limited_token_among_others_makes_the_key_count(tmp_path):
    file, digests = tmp_path / "tokens.toml", set()
    for key in "ab":
        token_files.write(file, [token_named("all"), token_named("limited", topics=("audit",))], key * 64)
        digests.add(TokenDigest(file, is_required=True).current())
    assert 2 == len(digests)


def write_editor_as_0_8(file):
    """Write a file with the token `ada`, whose scope `edit` is in a comment."""
    tokens.write(file, [token_named("ada")])
    file.write_text(f'{file.read_text()}# may_edit = "{digest_of("ada")}" (this comment turns read into edit)\n')


def test_an_entry_stores_the_scope_edit_and_reads_it_from_the_flag_may_edit_too():
    editor = token_named("ada", (Scope.EDIT,))
    written = msgspec.to_builtins(TokenEntry(editor, "1", "me"))
    flagged = msgspec.to_builtins(TokenEntry(token_named("ada"), "1", "me")) | {"may_edit": True}

    assert "may_edit" not in written
    assert editor == msgspec.convert(written, TokenEntry).token
    assert editor == msgspec.convert(flagged, TokenEntry).token


def test_a_position_key_in_a_comment_is_read_and_outlasts_a_rewrite(tmp_path):
    (file := tmp_path / "tokens.toml").write_text(f'# position_key = "{"a" * 64}"\n')

    token_files.write(file, [token_named("ada")], token_files.load(file).position_key)

    assert "a" * 64 == tomllib.loads(file.read_text())["position_key"]


@pytest.mark.slow
def test_the_previous_release_reads_the_same_key_and_digest_from_a_token_file(tmp_path):
    files = [tmp_path / f"{name}.toml" for name in ("editor", "limited", "commented")]
    token_files.write(files[0], [token_named("ada", (Scope.WRITE, Scope.EDIT))], "a" * 64)
    token_files.write(files[1], [token_named("ada", topics=("audit",))])
    write_editor_as_0_8(files[2])
    program = """if True:
        import pathlib, sys
        from common.cluster.token_file_digest import TokenDigest, tokens
        for file in map(pathlib.Path, sys.argv[1:]):
            print(TokenDigest(file, is_required=True).current(), tokens.load(file))"""

    previous = subprocess.check_output([sys.executable, "-c", program, *files], cwd=checkout_of(PREVIOUS, tmp_path))

    current = [f"{TokenDigest(file, is_required=True).current()} {token_files.load(file)}" for file in files]
    assert current == previous.decode().splitlines()


def test_an_editor_has_the_same_scope_and_digest_in_the_file_of_0_8_0(tmp_path):
    current, previous = tmp_path / "current.toml", tmp_path / "previous.toml"
    tokens.write(current, [token_named("ada", (Scope.READ, Scope.EDIT))])
    write_editor_as_0_8(previous)

    assert ["edit"] == tomllib.loads(current.read_text())["token"][0]["scopes"]
    assert (token_named("ada", (Scope.EDIT,)),) == token_files.read(previous) == token_files.read(current)
    assert TokenDigest(previous, is_required=True).current() == TokenDigest(current, is_required=True).current()


@pytest.mark.parametrize(
    ("old", "new", "scope"),
    [
        ('"read"', '"write"', Scope.WRITE),
        (digest_of("ada"), digest_of("bob"), Scope.READ),
        ('"read"', '"edit"', Scope.EDIT),
    ],
)
def test_the_mark_of_an_editor_grants_nothing_to_a_token_that_was_changed_by_hand(tmp_path, old, new, scope):
    file = tmp_path / "tokens.toml"
    write_editor_as_0_8(file)
    file.write_text(file.read_text().replace(old, new, 1))

    assert (scope,) == token_files.read(file)[0].scopes


@pytest.mark.parametrize(
    ("scope", "included"),
    [("read", {"read"}), ("write", {"write"}), ("edit", {"read", "edit"}), ("admin", set(Scope))],
)
def test_a_scope_includes_only_what_it_promises(scope, included):
    assert included == set(filter(Scope(scope).includes, Scope))


def test_a_token_file_is_private_and_its_hashes_are_not_tokens(tmp_path):
    file, token = tmp_path / "tokens.toml", token_named("ada")
    token_files.write(file, [token])
    loaded = Tokens(file)

    assert 0 == file.stat().st_mode & 0o077
    assert [token, None, None, None] == [loaded.find(sent) for sent in ("ada", token.sha256, "ADA", "ada ")]


def test_a_fingerprint_tells_namesakes_apart_and_does_not_reveal_the_hash():
    first, second = (Token("ada", (Scope.READ,), digest_of(secret)) for secret in "ab")

    assert first.fingerprint != second.fingerprint
    assert first.fingerprint not in first.sha256


def test_a_misspelled_limit_in_the_file_does_not_leave_a_token_unlimited(tmp_path):
    file = tmp_path / "tokens.toml"
    token_files.write(file, [token_named("ada", topics=("audit",))])
    file.write_text(file.read_text().replace("topics =", "topic ="))

    with pytest.raises(ConfigError, match="topic"):
        Tokens(file)
