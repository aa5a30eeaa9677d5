"""`--data` means the folder that it names. A moved folder keeps working, and a copy leaves its original alone."""

import os
import shutil
from dataclasses import replace
from unittest.mock import patch

import pytest

from common import config
from common.cluster.host_roster import read_roster, write_roster
from common.data_folder import copy_detection
from common.security.tokens import Scope
from nodes.storage.journal import SqliteJournal
from nodes.storage.recovery.database_inspection import label_of
from scripts.command_line.admin.tokens import append
from tests.unit.scripts.hosts import Peers, founded

A, B = "127.0.0.1:5000", "127.0.0.2:5000"
JOURNAL = "journal-5002.sqlite"
REFUSAL = "is a copy of"


@pytest.fixture(autouse=True)
def own_environment():
    """Commands select a folder through the environment."""
    with patch.dict(os.environ):
        yield


def use_archive(host, name="bucket"):
    text = f'[storage]\nengine = "embedded"\n[archive]\nurl = "file://{host.folder / name}"'
    (host.folder / "config.toml").write_text(text)


def found_log(host, *options, cluster_id="0123456789abcdef"):
    """Start and stop a host, and leave what its node and its registry would have written."""
    host.start(*options)
    SqliteJournal(host.data / JOURNAL, "microservice", "127.0.0.1:5002").close()
    write_roster(host.data, replace(read_roster(host.data), cluster_id=cluster_id))
    return host.data


def switch_to_copy(host, name="copy"):
    host.data = shutil.copytree(host.data, host.folder / name, symlinks=True)


def content_of(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


@pytest.mark.parametrize("command", ["cluster wipe -y", "tokens add ci --scope write"])
def test_a_command_on_a_copy_changes_only_the_copy(host, command):
    original = found_log(host, "--require-token")
    switch_to_copy(host)
    before, copied = content_of(original), content_of(host.data)

    host.run(*command.split())

    assert before == content_of(original)
    assert copied != content_of(host.data)


def test_the_paths_in_the_settings_of_a_moved_folder_lead_into_it(host):
    use_archive(host, "data/bucket")
    found_log(host, "--require-token")
    moved = host.data.rename(host.folder / "moved")

    settings = config.load(moved / "serve.toml")

    assert str(moved) == settings.storage.directory
    assert str(moved / "serve-tokens.toml") == settings.security.tokens
    assert f"file://{moved}/bucket" == settings.archive.url


def test_a_path_that_only_begins_like_the_folder_stays(host):
    use_archive(host, "data-bucket")
    moved = found_log(host).rename(host.folder / "moved")

    assert f"file://{host.folder}/data-bucket" == config.load(moved / "serve.toml").archive.url


@pytest.mark.slow
@pytest.mark.parametrize("is_of_earlier_release", [False, True])
def test_a_copy_starts_only_without_the_archive_of_its_original(host, is_of_earlier_release):
    use_archive(host)
    original = found_log(host)
    if is_of_earlier_release:
        (original / copy_detection.FILE).unlink()
    switch_to_copy(host)
    assert f"{REFUSAL} {original}" in host.run("serve")

    use_archive(host, "copied-bucket")
    assert REFUSAL not in host.run("serve")

    use_archive(host)
    assert REFUSAL in host.run("serve")


def test_a_copy_does_not_join_the_peers_of_its_original_nor_commands_them(host):
    host.peers = Peers(A, B)
    write_roster(host.data, founded(A, A, B))
    found_log(host)
    switch_to_copy(host)
    host.peers.shared.clear()

    assert REFUSAL in host.run("serve")
    assert "stopped copy" in host.run("cluster", "remove", B, "--force")
    assert [] == host.peers.shared


def test_a_copy_of_a_single_host_restarts_after_other_hosts_have_joined_it(host):
    """The log was brought to a larger disk with `cp -a`, and the old folder is still there."""
    found_log(host)
    switch_to_copy(host)
    host.start()
    host.peers = Peers(A, B)
    write_roster(host.data, replace(founded(A, A, B), cluster_id=read_roster(host.data).cluster_id))

    assert REFUSAL not in host.run("serve")


def test_a_copy_takes_over_for_good_when_it_is_asked_to(host):
    use_archive(host)
    original = found_log(host)
    switch_to_copy(host)

    assert REFUSAL not in host.run("serve", "--take-over")
    assert REFUSAL not in host.run("serve")

    copy, host.data = host.data, original
    assert f"{REFUSAL} {copy}" in host.run("serve")
    assert REFUSAL not in host.run("serve", "--take-over")


@pytest.mark.slow
def test_a_moved_folder_starts_also_if_a_new_log_has_begun_at_its_old_path(host):
    use_archive(host)
    moved = found_log(host).rename(host.folder / "moved")
    found_log(host, cluster_id="fedcba9876543210")
    host.data = moved

    assert REFUSAL not in host.run("serve")


def test_a_copy_is_recognised_after_its_original_has_moved(host):
    use_archive(host)
    original = found_log(host)
    switch_to_copy(host)
    copy, host.data = host.data, original.rename(host.folder / "moved")
    host.start()
    host.data = copy

    assert f"{REFUSAL} {host.folder / 'moved'}" in host.run("serve")


@pytest.mark.parametrize("command", ["serve", "cluster wipe -y", "repair"])
def test_a_copy_that_links_to_the_journal_of_its_original_is_refused(host, command):
    """`cp -a` copies the symbolic link to a journal on another disk."""
    journal = found_log(host) / JOURNAL
    target = journal.rename(host.folder / "on-another-disk.sqlite")
    journal.symlink_to(target)
    switch_to_copy(host)

    assert "cp -aL" in host.run(*command.split())
    assert target.exists()


@pytest.mark.parametrize("content", [None, "", "# a comment", "\0\0\0"], ids=repr)
def test_the_commands_for_files_need_no_serve_toml(host, content):
    host.start("--port", 6000)
    SqliteJournal(journal := host.data / "journal-6002.sqlite", "microservice", "127.0.0.1:6002").close()
    (host.data / "serve.toml").unlink()
    if content is not None:
        (host.data / "serve.toml").write_text(content)

    assert f"{journal} needs no repair" in host.run("repair")


@pytest.mark.slow
def test_a_copy_of_a_copy_uses_the_archive_of_neither(host):
    use_archive(host)
    original = found_log(host)
    switch_to_copy(host, "first")
    use_archive(host, "copied-bucket")
    host.start()
    switch_to_copy(host, "second")
    assert f"{REFUSAL} {host.folder / 'first'}" in host.run("serve")

    use_archive(host)
    assert f"{REFUSAL} {original}" in host.run("serve")


@pytest.mark.slow
def test_a_copy_that_has_lost_its_notes_is_recognised_by_its_log(host):
    use_archive(host)
    found_log(host)
    switch_to_copy(host)
    for name in (copy_detection.FILE, "serve.toml"):
        (host.data / name).write_text("")

    assert REFUSAL in host.run("serve")


def test_a_new_address_does_not_make_a_copy_replace_its_original(host):
    write_roster(host.data, founded(A, A, B))
    found_log(host)
    switch_to_copy(host)

    assert REFUSAL in host.run("serve", "--host", "127.0.0.3", "--moved-from", A)


def test_a_copy_does_not_edit_the_token_file_that_it_shares_with_its_original(host):
    append(tokens := host.folder / "tokens.toml", "admin", [Scope.ADMIN])
    (host.folder / "config.toml").write_text('[storage]\nengine = "embedded"\n[security]\ntokens = "tokens.toml"')
    found_log(host)
    switch_to_copy(host)
    before = tokens.read_text()

    assert REFUSAL in host.run("tokens", "add", "ci", "--scope", "write")
    assert before == tokens.read_text()


def test_the_commands_for_the_files_of_a_copy_use_the_archive_that_it_was_given(host):
    use_archive(host)
    found_log(host)
    switch_to_copy(host)
    use_archive(host, "copied-bucket")

    host.run("backup", host.folder / "backup")

    assert f"file://{host.folder}/copied-bucket" == label_of(host.folder / "backup/journal.sqlite").archive_url


def test_a_repair_that_cannot_know_the_peers_gives_up_nothing_unasked(host):
    """The host would count as in sync without those messages."""
    found_log(host)
    for name in ("serve.toml", "hosts.json", JOURNAL):
        (host.data / name).write_text("")

    assert "--without-peers`" in host.run("repair", "--yes")
    assert "repaired" in host.run("repair", "--yes", "--without-peers")
