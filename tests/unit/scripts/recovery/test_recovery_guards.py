"""When `repair`, `restore`, `backup` and `cluster wipe` refuse to remove or replace anything."""

import fcntl
import shutil
from contextlib import contextmanager, nullcontext
from unittest.mock import Mock

import click
import pytest

from common.config import data_folder_lookup
from common.data_folder import copy_detection, last_backup_record, set_aside_old_data
from common.errors import FatalError
from nodes.storage import recovery
from nodes.storage.db.connections import exclusive
from nodes.storage.recovery import backups
from nodes.storage.recovery.repair import Loss, RepairReport
from scripts.launcher.local_cluster import Cluster
from scripts.recovery import repairing
from scripts.serve.data_folder_choice import choose_folder
from tests.support.disks import unreadable
from tests.support.scripts import backup_host
from tests.support.scripts.backup_host import ENTRIES

host = backup_host.host
LOSS = Loss("", 0, 1, 1, is_exact=True)
incomplete = pytest.mark.parametrize(("kind", "finding"), [("losses", LOSS), ("doubts", "erasures may be lost")])


@pytest.fixture
def plan(monkeypatch):
    """The plan of each repair. It loses nothing, and changes only local files."""
    plan = Mock(report=RepairReport(damage=["a file is damaged"]), changes_bucket=False, drops_objects=False)
    plan.put_back_objects.return_value = 0
    monkeypatch.setattr(repairing, "planned", lambda *_: nullcontext(plan))
    return plan


@contextmanager
def serving(host):
    with (host.data / data_folder_lookup.LOCK).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def add_peer(host):
    return shutil.copy(host.journal, host.journal.with_name("journal-5003.sqlite"))


def assert_no_repair(host, plan, reason, *options):
    assert reason in host.run("repair", *options, code=1)
    plan.apply.assert_not_called()


def assert_repair(host, plan, *options):
    host.run("repair", "--yes", "--node", "1", *options)
    plan.apply.assert_called_once()


def test_a_repair_needs_consent_and_a_stopped_node(host, plan, monkeypatch):
    assert_no_repair(host, plan, "nothing was changed", "--yes", "--dry-run")
    assert_no_repair(host, plan, "expected a folder made by", "--yes", "--from", host.backup)
    monkeypatch.setattr(click, "confirm", Mock(side_effect=[False, click.Abort]))
    for _ in range(2):
        assert_no_repair(host, plan, "without this question")
    with serving(host):
        assert_no_repair(host, plan, "is running", "--yes")
    with monkeypatch.context() as patch:
        patch.setattr("scripts.launcher.free_ports.is_free", lambda _address: False)
        assert_no_repair(host, plan, "are running", "--yes")

    assert_repair(host, plan)


@pytest.mark.parametrize("is_archived", [False, True])
def test_a_repair_gives_up_nothing_that_a_peer_may_have(host, plan, is_archived):
    add_peer(host)
    plan.drops_objects = is_archived
    plan.report.losses = [] if is_archived else [LOSS]
    assert_no_repair(host, plan, "other hosts may have", "--yes", "--dry-run")
    plan.put_back_objects.assert_not_called()
    assert_no_repair(host, plan, "other hosts may have", "--yes")

    assert_repair(host, plan, "--without-peers")


def test_a_peer_on_another_machine_counts_although_it_has_no_journal_here(host, plan, monkeypatch):
    logging_nodes = Cluster.logging_nodes
    monkeypatch.setattr(Cluster, "logging_nodes", lambda cluster: (*logging_nodes(cluster), "127.0.0.2:6002"))
    plan.report.losses = [LOSS]

    assert_no_repair(host, plan, "other hosts may have", "--yes")


@incomplete
def test_a_repair_gives_up_nothing_if_the_list_of_hosts_is_lost(host, plan, kind, finding):
    getattr(plan.report, kind).append(finding)
    (host.data / data_folder_lookup.LOCK).touch()
    assert_no_repair(host, plan, "other hosts may have", "--yes")

    assert_repair(host, plan, "--without-peers")


@incomplete
def test_a_repair_gives_up_nothing_while_it_may_not_read_a_backup(host, plan, kind, finding):
    getattr(plan.report, kind).append(finding)
    full = host.backup.with_name("full")
    for folder in (host.backup, full):
        folder.mkdir()
        (folder / recovery.DATABASE).touch()
    last_backup_record.write(host.data, last_backup_record.LastBackup(str(host.backup), 1, str(full)))
    for path in (host.backup, full, host.data / last_backup_record.FILE):
        with unreadable(path):
            assert_no_repair(host, plan, "a backup may have more", "--yes")

    assert_repair(host, plan)


def test_the_repair_of_a_copy_does_not_change_the_archive_of_an_original(host, plan, monkeypatch):
    url = host.bucket.as_uri()
    host.configure(f'[archive]\nurl = "{url}/"\n')
    plan.changes_bucket = True
    with monkeypatch.context() as patch:
        patch.setattr(
            Cluster,
            "originals",
            lambda _cluster: [copy_detection.Original("first"), copy_detection.Original("second", url)],
        )
        assert_no_repair(host, plan, "is a copy of second", "--yes")
    with monkeypatch.context() as patch:
        patch.setattr(copy_detection, "why_archive_is_read_only", lambda *_: "it may be a copy")
        assert_no_repair(host, plan, "it may be a copy", "--yes")

    assert_repair(host, plan)


def test_a_restore_replaces_only_a_stopped_log_of_the_same_cluster_and_only_on_request(host):
    host.run("backup", host.backup)
    for flags in ((), ("--partial", "--merge")):
        assert "has messages" in host.run("restore", host.backup, *flags, code=1)
    with serving(host):
        assert "is running" in host.run("restore", host.backup, "--replace", code=1)
    settings = host.config.read_text()
    host.config.write_text(settings.replace('"test"', '"other"'))
    assert "is a backup of cluster" in host.run("restore", host.backup, "--replace", code=1)
    assert not set_aside_old_data.folders(host.data)

    host.config.write_text(settings)
    host.run("restore", host.backup, "--replace")
    assert set_aside_old_data.folders(host.data)


def test_a_damaged_backup_replaces_a_log_only_with_both_flags(host):
    host.backup.mkdir()
    (host.backup / recovery.DATABASE).write_bytes(b"rot" * 1_000)
    for flag in ("--partial", "--replace"):
        host.run("restore", host.backup, flag, code=1)
        assert not set_aside_old_data.folders(host.data)

    host.run("restore", host.backup, "--partial", "--replace", code=1)
    assert set_aside_old_data.folders(host.data)


@pytest.mark.parametrize("name", [recovery.DATABASE, recovery.PARTIAL])
def test_a_forgotten_flag_does_not_delete_the_history_of_a_full_backup(host, name):
    full = host.backup.with_name("full")
    host.run("backup", full, "--full")
    host.run("backup", host.backup)
    assert str(full) == last_backup_record.read(host.data).full_folder
    (full / recovery.DATABASE).replace(host.backup / name)
    host.run("backup", host.backup)

    assert backups.label_of(host.backup / recovery.DATABASE).is_full


def test_a_wipe_removes_no_journal_unless_it_may_remove_all(host, monkeypatch):
    second = add_peer(host)
    aside = set_aside_old_data.make(host.data, "restore")
    with exclusive(second):
        host.run("cluster", "wipe", "-y", code=1)
    for owner, name, obstacle, reason in (
        (Cluster, "is_in_use", lambda _cluster, number: number == 2, "is running"),
        (Cluster, "process", lambda _cluster, spec: spec.name == "logging-2", "is running"),
        (recovery, "keep_erasures", Mock(side_effect=[True, OSError("read-only")]), "nothing was removed"),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, obstacle)
            assert reason in host.run("cluster", "wipe", "-y", code=1)
    for unknown in ("0", "4"):
        host.run("cluster", "wipe", "-y", "1", unknown, code=1)
    assert ENTRIES[:10] == host.read()
    assert second.exists()

    host.run("cluster", "wipe", "-y")
    assert not list(host.data.glob("journal-*"))
    assert aside.exists()


def test_a_host_does_not_start_empty_beside_an_unfinished_restore(host):
    (staging := host.journal.with_name(host.journal.name + recovery.STAGING)).mkdir()
    assert host.data == choose_folder(host.config, host.data, host.journal.name)
    host.journal.rename(staging / recovery.DATABASE)

    with pytest.raises(FatalError, match="has not finished"):
        choose_folder(host.config, host.data, host.journal.name)
