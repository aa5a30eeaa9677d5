"""An operator's slip with `backup`, `restore`, `repair` or `cluster wipe` costs no message and no erasure."""

import errno
import re
import shlex
import shutil
import subprocess

import pytest

from common.cluster.host_roster import Roster, write_roster
from common.data_folder import last_backup_record, set_aside_old_data
from common.errors import StoreError
from common.protocol.replication import InSyncSet
from common.protocol.roster_exchange import HostEntry
from nodes.storage import recovery
from nodes.storage.archive import Bucket
from nodes.storage.db.disk_reserve import reserve_of
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery import copying_journal_files, database_inspection, preserving_erasures
from nodes.storage.recovery.backups import incremental_file_updates
from tests.support.disks import unreadable
from tests.support.nodes.journals import execute, packed_range, range_of
from tests.support.scripts import backup_host
from tests.support.scripts.backup_host import ENTRIES, Host, files_in, flip
from tests.support.versions import unpack

host = backup_host.host
slow = pytest.mark.slow


def compact(host):
    host.work(lambda journal: journal.maintenance.compact())


def saved_files(host):
    return sorted(host.backup.rglob("*.parquet"))


def kill_with_empty_database(host):
    """Leave the only copy of some messages in the write-ahead log, beside an empty SQLite file."""

    async def store_until_killed(journal):
        await journal.commit([range_of(ENTRIES[:3], origin=journal.opened.incarnation)], None)
        return files_in(host.data)

    recovery.remove(host.journal)
    for file, content in host.work(store_until_killed).items():
        file.write_bytes(content)
    host.journal.write_bytes(b"")
    return next(host.data.glob("*-wal"))


# Updates of a backup


@pytest.mark.parametrize("slip", ["missing", pytest.param("older", marks=slow)])
def test_an_update_keeps_unlisted_segments_until_the_log_has_their_messages(host, slip):
    database = host.backup / recovery.DATABASE
    host.run("backup", host.backup)
    older_backup = database.read_bytes()
    older_data = shutil.copytree(host.data, host.data.with_name("older"))
    host.store(ENTRIES[10:20])
    host.run("backup", host.backup)
    shutil.rmtree(host.data)
    older_data.rename(host.data)
    if slip == "missing":
        database.unlink()
    else:
        database.write_bytes(older_backup)
        assert "keeps 1 unlisted file" in host.run("restore", host.backup, "--replace")

    said = host.run("backup", host.backup)
    assert 2 == len(saved_files(host))
    subprocess.run(shlex.split(re.search("`(install .*?)`", said)[1]), check=True)
    host.paste(said.replace("threefold repair", "threefold repair --yes"), "repair")
    assert ENTRIES[:20] == host.read()

    compact(host)
    assert "unlisted" not in host.run("backup", host.backup).replace(str(host.config.parent), "")
    assert 1 == len(saved_files(host))


@slow
def test_an_update_changes_nothing_in_a_backup_whose_database_is_empty(host):
    host.run("backup", host.backup)
    (host.backup / recovery.DATABASE).write_bytes(b"")
    host.store(ENTRIES[10:20])
    compact(host)
    before = files_in(host.backup)

    assert "use another folder" in host.run("backup", host.backup, code=1)
    assert before == files_in(host.backup)


@slow
def test_an_update_keeps_a_damaged_unlisted_file_and_deletes_a_half_written_one(host):
    host.run("backup", host.backup)
    folder = segments_of(host.backup / recovery.DATABASE)
    damaged, half_written = folder / "1-0123456789abcdef.parquet", folder / "2-0123456789abcdef.parquet.partial"
    for file in (damaged, half_written):
        file.write_bytes(b"rot")

    assert damaged.name in host.run("backup", host.backup)
    assert damaged.exists()
    assert not half_written.exists()


@pytest.mark.parametrize("place", ["segment", pytest.param("rows", marks=slow), pytest.param("block", marks=slow)])
def test_an_update_does_not_drop_the_messages_that_a_repair_has_given_up(host, place):
    host.store(ENTRIES[10:], seal=place == "segment", as_range=packed_range if place == "block" else range_of)
    host.run("backup", host.backup)
    (host.data / last_backup_record.FILE).unlink()
    host.work(lambda journal: journal.engine.sealer.seal_all())
    max(segments_of(host.journal).iterdir()).unlink()
    assert "lost: " in host.run("repair", "--yes")
    before = files_in(host.backup)

    said = host.run("backup", host.backup, code=1)
    assert "`threefold repair`" in said
    assert before == files_in(host.backup)
    assert f"backed up {len(host.read())} messages" in host.paste(said, "nightly-2")


@slow
@pytest.mark.parametrize("is_lost", [False, True])
def test_an_update_without_access_to_the_bucket_deletes_archived_files_unless_messages_are_missing(
    host, monkeypatch, is_lost
):
    def refuse(bucket, *_arguments, **_options):
        bucket.failure = "access denied"
        raise StoreError(bucket.failure)

    host.store(ENTRIES[10:20])
    host.run("backup", host.backup)
    if is_lost:
        (host.data / last_backup_record.FILE).unlink()
        max(segments_of(host.journal).iterdir()).unlink()
        host.run("repair", "--yes")
    host.store(ENTRIES[20:21])
    host.erase(*ENTRIES[:3])
    host.upload()
    for name in ("names", "size", "get", "get_ranges"):
        monkeypatch.setattr(Bucket, name, refuse)

    host.run("backup", host.backup, code=int(is_lost))
    assert (2 if is_lost else 0) == len(saved_files(host))


@slow
def test_a_partial_backup_is_not_replaced_by_one_that_has_lost_more(host):
    flip(next(segments_of(host.journal).iterdir()))
    host.run("backup", host.backup, code=1)
    host.store(ENTRIES[10:20], seal=False)
    host.run("backup", host.backup, code=1)
    host.work(lambda journal: journal.engine.sealer.seal_all())
    flip(max(segments_of(host.journal).iterdir()))
    before = files_in(host.backup)

    said = host.run("backup", host.backup, code=1)
    assert before == files_in(host.backup)
    host.paste(said.replace("threefold repair", "threefold repair --yes"), "repair")
    assert ENTRIES[10:20] == host.read()[-10:]
    host.run("backup", host.backup)


@slow
@pytest.mark.parametrize("name", ["50c0d90-embedded", "b5032b9-erasure"])
def test_the_backup_of_an_earlier_release_is_updated_in_its_own_format(tmp_path, name):
    journal, folder = tmp_path / "node.sqlite", tmp_path / "backup"
    unpack(name, journal)
    first, _ = incremental_file_updates.back_up(journal, folder)
    first_format = database_inspection.meta_of(folder / recovery.DATABASE).get("format")

    assert first == incremental_file_updates.back_up(journal, folder)[0]
    assert first_format == database_inspection.meta_of(folder / recovery.DATABASE).get("format")
    assert ["journal.sqlite", "journal.sqlite.lock"] == sorted(file.name for file in folder.iterdir())


def test_a_journal_that_is_older_than_its_segments_is_not_backed_up(host):
    older = host.journal.read_bytes()
    host.store(ENTRIES[10:20])
    host.journal.write_bytes(older)

    said = host.run("backup", host.backup, code=1)
    assert "`threefold repair" in said
    assert not host.backup.exists()


@slow
@pytest.mark.parametrize("place", ["its own database", "its segments", "another node's database"])
def test_a_backup_does_not_replace_the_files_of_a_node(host, place):
    host.backup.mkdir()
    folder, database = host.backup, host.backup / recovery.DATABASE
    if place == "its own database":
        segments_of(host.journal).rename(segments_of(database))
        host.journal.symlink_to(host.journal.rename(database))
    elif place == "its segments":
        folder = segments_of(host.journal)
    else:
        kill_with_empty_database(host).rename(f"{database}-wal")
        recovery.remove(host.journal)
        host.store(ENTRIES[:10])
    before = files_in(folder)

    assert "use another folder" in host.run("backup", folder, code=1)
    assert before.items() <= files_in(folder).items()


@slow
def test_a_failed_backup_leaves_the_other_files_of_its_folder(host):
    for name in ("notes.txt", "journal.sqlite.segments/notes.txt", "journal.sqlite.segments/history/1-a.parquet"):
        (host.backup / name).parent.mkdir(parents=True, exist_ok=True)
        (host.backup / name).write_text("mine")
    before = files_in(host.backup)
    host.store(ENTRIES[10:20], seal=False)
    execute(host.journal, "UPDATE messages SET msg = 'rot'")

    host.run("backup", host.backup, code=1)
    assert before == files_in(host.backup)


# Restores and wipes


@pytest.mark.parametrize("database", ["empty", pytest.param("missing", marks=slow)])
def test_no_command_deletes_a_write_ahead_log_that_has_lost_its_database(host, database):
    host.run("backup", host.backup)
    log = kill_with_empty_database(host)
    content = log.read_bytes()
    if database == "missing":
        host.journal.unlink()

    host.run("backup", host.backup, code=1)
    with pytest.raises(StoreError, match="threefold repair"):
        copying_journal_files.copy_to_journal(host.backup, host.journal)
    shutil.rmtree(segments_of(host.journal))
    said = host.run("restore", host.backup, code=1)
    assert "`threefold repair" in said
    assert content == log.read_bytes()

    assert "erasures of the previous log cannot be read" in host.paste(said, "--replace")
    (aside,) = set_aside_old_data.folders(host.data)
    assert content == (aside / log.name).read_bytes()


@slow
def test_a_plain_restore_refuses_a_new_journal_beside_segments(host, tmp_path):
    host.run("backup", host.backup)
    other = Host(tmp_path / "other")
    other.read()
    shutil.copy(other.journal, host.journal)

    assert "`threefold repair" in host.run("restore", host.backup, code=1)


@slow
def test_a_restore_does_not_delete_its_source(host):
    host.run("backup", host.backup)
    source = host.backup.rename(f"{host.journal}{recovery.STAGING}")

    assert "move the backup" in host.run("restore", source, "--replace", code=1)
    assert (source / recovery.DATABASE).exists()


@pytest.mark.parametrize(("flags", "in_sync"), [([], InSyncSet(1, ())), (["--merge"], None)])
def test_a_joined_host_is_no_newcomer_after_a_restore_unless_it_merges(host, flags, in_sync):
    """A newcomer, which has never been in a set, does not serve until all other hosts answer."""

    async def stored_set(journal):
        return journal.opened.in_sync

    host.run("backup", host.backup)
    write_roster(host.data, Roster("127.0.0.1:5000").merged([HostEntry("127.0.0.2:5000")]).joined())

    host.run("restore", host.backup, "--replace", *flags)

    assert in_sync == host.work(stored_set)


def test_a_wipe_that_cannot_save_the_erasures_removes_nothing(host, monkeypatch):
    def fail(*_arguments):
        raise OSError(errno.ENOSPC, "No space left on device")

    host.erase(ENTRIES[0])
    reserve_of(host.journal).touch()
    monkeypatch.setattr(preserving_erasures, "write_flushed", fail)

    assert "free some space" in host.run("cluster", "wipe", "-y", code=1)
    assert reserve_of(host.journal).exists()
    assert ENTRIES[1:10] == host.read()


@slow
def test_a_command_that_destroys_names_the_real_folder(host):
    host.run("backup", host.backup)
    host.data.symlink_to(real := host.data.rename(host.data.with_name("real")))

    assert f"replaces the log in {real}\n" in host.run("restore", host.backup, "--replace")
    assert f"in {real}?" in host.run("cluster", "wipe", code=1)
    assert re.search(f"^removed \\d files from {real}$", host.run("cluster", "wipe", "-y"), re.MULTILINE)


# Unreadable files


@pytest.mark.parametrize("pattern", ["erasures", pytest.param("erasures/*", marks=slow)])
def test_unreadable_erasures_stop_a_restore(host, pattern):
    host.run("backup", host.backup)
    host.erase(ENTRIES[0])
    host.run("cluster", "wipe", "-y")
    (victim,) = host.data.glob(pattern)
    with unreadable(victim):
        said = host.run("restore", host.backup, "--replace", code=1)
    assert f"u+rwX '{victim}'`" in said

    host.paste(said, "restore")
    assert ENTRIES[1:10] == host.read()


@slow
@pytest.mark.parametrize(
    ("command", "victim"),
    [
        ("cluster wipe -y", "data/erasures"),
        ("restore NIGHTLY", "data/journal-5002.sqlite.segments"),
        ("restore NIGHTLY --replace", "nightly"),
        ("restore NIGHTLY --replace --partial", "nightly/journal.sqlite"),
        ("restore NIGHTLY --replace --partial", "nightly/journal.sqlite.segments"),
        ("backup --verify NIGHTLY", "nightly/journal.sqlite"),
        ("backup NIGHTLY", "nightly/journal.sqlite.segments"),
        ("backup NIGHTLY", "data/journal-5002.sqlite"),
        ("repair --yes", "data/journal-5002.sqlite.segments"),
    ],
)
def test_a_command_names_the_file_that_it_cannot_read_and_changes_nothing(host, command, victim):
    host.erase(ENTRIES[0])
    host.run("backup", host.backup)
    (host.data / preserving_erasures.FOLDER).mkdir()
    path = host.config.parent / victim
    before = files_in(host.config.parent)
    with unreadable(path):
        said = host.run(*(host.backup if word == "NIGHTLY" else word for word in command.split()), code=1)

    assert f"u+rwX '{path}'`" in said
    assert before.items() <= files_in(host.config.parent).items()


@slow
@pytest.mark.parametrize("victim", ["nightly", "data/last-backup.json"])
def test_a_repair_gives_up_no_message_while_it_may_not_read_the_last_backup(host, victim):
    host.run("backup", host.backup)
    with unreadable(host.config.parent / victim):
        assert "needs no repair" in host.run("repair", "--yes")
        next(segments_of(host.journal).iterdir()).unlink()
        assert "u+rwX" in host.run("repair", "--yes", code=1)

    host.run("repair", "--yes")
    assert ENTRIES[:10] == host.read()


@slow
def test_a_backup_does_not_overwrite_a_note_that_it_cannot_read(host):
    host.run("backup", full := host.backup.with_name("full"), "--full")
    with unreadable(host.data / last_backup_record.FILE):
        assert "u+rwX" in host.run("backup", host.backup)

    assert str(full) == last_backup_record.read(host.data).full_folder


# The backup of another log


@pytest.mark.parametrize("victim", ["database", "segment"])
def test_a_repair_takes_nothing_from_the_backup_of_another_log(host, tmp_path, victim):
    """Its ids lie between those of this log, and its sequence numbers are the same."""
    recovery.remove(host.journal)
    host.store(ENTRIES[0:20:2])
    other = Host(tmp_path / "other")
    other.store(ENTRIES[1:19:2])
    incremental_file_updates.back_up(other.journal, other.backup)
    if victim == "database":
        host.journal.write_bytes(b"rot" * 1_000)
    else:
        next(segments_of(host.journal).iterdir()).unlink()

    host.run("repair", "--yes", "--from", other.backup)
    assert (ENTRIES[0:20:2] if victim == "database" else []) == host.read()
