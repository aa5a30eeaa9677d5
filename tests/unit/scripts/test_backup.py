"""Which journal `threefold backup` chooses, and what `restore` refuses and marks. The copying is a stand-in."""

import sys
from contextlib import closing
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from common.cluster.ids import ClusterId
from common.cluster.roster import Roster, write_roster
from common.errors import StoreError
from common.protocol.identity import Certainty
from common.protocol.notifications import RESTORE_MARKER
from nodes.storage.maintenance import backup as storage
from scripts import backup, restore
from scripts.launcher.cluster import Cluster
from scripts.launcher.ports import write_config


@pytest.fixture
def host(tmp_path, monkeypatch):
    """Three nodes. A file that stands for a journal or a backup has its number of records and its cluster's name."""

    def manifest_of(file):
        records, name = file.read_text().split()
        return storage.Manifest(name, {1: int(records)} if int(records) else {}, int(records), [])

    def back_up(journal, _folder):
        if journal in host.damaged:
            raise StoreError("damaged")
        return manifest_of(journal), 0

    def run(command, *arguments):
        return CliRunner().invoke(
            command.main, [str(tmp_path / "backup"), "--config", str(tmp_path / "config.toml"), *arguments]
        )

    write_config(tmp_path / "config.toml")
    for name in ("data", "backup"):
        (tmp_path / name).mkdir()
    monkeypatch.setattr("scripts.launcher.processes.running", list)
    with closing(Cluster(tmp_path / "config.toml")) as cluster:
        journals = {number: cluster.journal(number) for number in (1, 2, 3)}
    host = SimpleNamespace(
        config=tmp_path / "config.toml", run=run, journals=journals, ready=set(), damaged=set(), provisional=[]
    )
    host.database, host.name = tmp_path / "backup" / storage.DATABASE, cluster.settings.hazelcast.cluster_name
    monkeypatch.setattr(Cluster, "is_ready", lambda _cluster, number: number in host.ready)
    monkeypatch.setattr(storage, "manifest_of", manifest_of)
    monkeypatch.setattr(storage, "back_up", back_up)
    monkeypatch.setattr(storage, "restore", lambda _folder, _journal: manifest_of(host.database))
    monkeypatch.setattr(storage, "cluster_id_of", lambda _journal: ClusterId("a" * 24, Certainty.COPIED))
    monkeypatch.setattr(storage, "make_cluster_id_provisional", host.provisional.append)
    return host


@pytest.mark.parametrize(
    ("ready", "damaged", "options", "chosen", "warnings"),
    [({3}, [], [], 3, 0), (set(), [], [], 2, 1), ({1, 3}, [1], [], 3, 1), ({3}, [], ["--node", "1"], 1, 1)],
)
def test_a_backup_prefers_a_serving_node_then_the_fullest_journal(host, ready, damaged, options, chosen, warnings):
    for number, records in {1: 5, 2: 9, 3: 7}.items():
        host.journals[number].write_text(f"{records} logs")
    host.ready, host.damaged = ready, {host.journals[number] for number in damaged}
    ended = host.run(backup, *options)
    assert f"from {host.journals[chosen]} " in ended.stdout
    assert warnings == ended.stderr.count("warning")


def test_a_backup_without_a_usable_journal_fails(host):
    assert "there is no journal" in str(host.run(backup).exception)
    host.journals[1].write_text("1 logs")
    host.damaged = {host.journals[1]}
    assert "damaged" in str(host.run(backup).exception)


def test_a_restore_needs_a_backup_of_this_cluster_and_an_empty_journal(host):
    assert "expected a folder made by" in str(host.run(restore).exception)
    host.database.write_text("5 another")
    assert "of cluster 'another'" in str(host.run(restore).exception)
    host.database.write_text(f"5 {host.name}")
    host.journals[2].write_text("1 logs")
    assert "has messages" in str(host.run(restore, "--node", "2").exception)
    host.journals[2].write_text("0 logs")
    assert f"restored 5 messages to {host.journals[2]}" in host.run(restore, "--node", "2").stdout


@pytest.mark.parametrize("merges", [False, True])
def test_a_merged_backup_gives_up_its_cluster_id_and_is_not_marked_as_a_restore(host, merges):
    host.database.write_text(f"5 {host.name}")
    ended = host.run(restore, *(["--merge"] if merges else []))
    assert merges == bool(host.provisional)
    assert merges != (host.journals[1].parent / RESTORE_MARKER).exists()
    assert "may be valid again" in ended.stderr


@pytest.mark.parametrize(("source", "is_own"), [("s3://logs/a/", True), ("s3://logs/ab", False)])
def test_only_the_configured_archive_takes_the_id_of_the_cluster_that_restores_it(host, monkeypatch, source, is_own):
    async def restore_journal(*_):
        return storage.Manifest(host.name, {}, 5, []), SimpleNamespace(until_ms=0)

    archive = SimpleNamespace(Bucket=str, restore_journal=restore_journal)
    monkeypatch.setitem(sys.modules, "nodes.storage.archive", archive)
    host.config.write_text(host.config.read_text() + '[archive]\nurl = "s3://logs/a"')
    ended = CliRunner().invoke(restore.main, [source, "--config", str(host.config)])
    assert "never had the whole log" in ended.stdout
    assert is_own == bool(host.provisional)
    assert is_own != ("set [archive] url" in ended.stderr)


@pytest.mark.parametrize(("cluster_id", "tokens"), [("a" * 24, "tokens.toml"), ("b" * 24, "")])
def test_a_restore_at_a_host_warns_of_another_cluster_and_of_revoked_tokens(host, cluster_id, tokens):
    host.database.write_text(f"5 {host.name}")
    host.config.write_text(host.config.read_text() + f'[serve]\nhost = "a:5000"\n[security]\ntokens = "{tokens}"')
    write_roster(host.journals[1].parent, Roster("a:5000", cluster_id=cluster_id).joined())
    warnings = host.run(restore).stderr
    assert cluster_id.startswith("b") == ("is of another cluster" in warnings)
    assert bool(tokens) == ("may be valid again" in warnings)
