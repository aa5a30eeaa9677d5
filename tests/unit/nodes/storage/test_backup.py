"""Tests of nodes.storage.recovery, and of the commands `backup` and `restore`."""

import asyncio
import os
import shutil
from contextlib import closing, suppress
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from common.cluster.cluster_ids import ClusterId
from common.errors import FatalError, StoreError
from common.protocol.cluster_identity import Certainty
from common.protocol.replication import InSyncSet, Member
from nodes.storage import recovery
from nodes.storage.db.connections import exclusive
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.recovery import copying_journal_files
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.segments.catalog import ending_of
from scripts.command_line import program
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.nodes.journals import (
    ORIGIN,
    check_journal,
    commit_own,
    execute,
    expire,
    messages_in,
    numbered_entries,
    opened,
    range_of,
    sealed_texts,
)
from tests.support.versions import unpack

ENTRIES = numbered_entries(200)


async def add(journal, begin, end, *, seal=True):
    """Commit some of ENTRIES, by default into a segment of their own."""
    await journal.commit([range_of(ENTRIES[begin:end], after=begin)], None)
    journal.maintenance.sealing = seal
    await journal.engine.sealer.seal()


async def restored(folder):
    """The messages of a journal that is made from a backup."""
    path = folder.parent / "restored.sqlite"
    recovery.remove(path)
    copying_journal_files.copy_to_journal(folder, path)
    with opened(path) as journal:
        await check_journal(journal)
        return await messages_in(journal)


@pytest.fixture
def paths(tmp_path):
    """Those of a journal and of its backup."""
    return tmp_path / "node.sqlite", tmp_path / "backup"


@pytest.mark.slow
async def test_a_backup_is_private_incremental_and_whole(paths):
    """Only new segments are copied, and those that have rotted in the backup."""
    path, folder = paths
    with opened(path) as journal:
        for begin in range(10):
            await add(journal, begin, begin + 1)
        assert 10 == incremental_file_updates.back_up(path, folder)[1]
        await add(journal, 10, 20)
        await add(journal, 20, 30, seal=False)
        assert 1 == incremental_file_updates.back_up(path, folder)[1]
        next(folder.rglob("*.parquet")).write_bytes(b"rot")
        assert 1 == incremental_file_updates.back_up(path, folder)[1]

    assert {0} == {file.stat().st_mode & 0o077 for file in (folder, *folder.rglob("*"))}
    assert ENTRIES[:30] == await restored(folder)


@pytest.mark.slow
async def test_erased_and_expired_messages_leave_the_backup(paths):
    """They are never restored, and their texts go with the first backup after the rewrite."""
    path, folder = paths
    kept = ENTRIES[12:29]
    with opened(path) as journal:
        for begin in (0, 10, 20):
            await add(journal, begin, begin + 10)
        incremental_file_updates.back_up(path, folder)
        await commit_own(journal, await journal.plan_erasure(ENTRIES[29].id))
        await expire(journal, ENTRIES[11].id)
        incremental_file_updates.back_up(path, folder)
        assert kept == await restored(folder)
        await journal.engine.compactor.compact()
        incremental_file_updates.back_up(path, folder)

    assert [entry.msg for entry in kept] == sealed_texts(folder / recovery.DATABASE)
    assert kept == await restored(folder)


@pytest.mark.slow
async def test_a_backup_is_consistent_while_segments_are_sealed_and_merged(paths):
    """Each backup is a prefix of the log, with all that was committed before it began."""
    path, folder = paths
    with opened(path) as journal:

        async def churn():
            for begin in range(0, 100, 10):
                await add(journal, begin, begin + 10)
                await journal.engine.compactor.merge(eager=True)

        churning = asyncio.create_task(churn())
        while not churning.done():
            committed = (await journal.size()).messages
            await asyncio.to_thread(incremental_file_updates.back_up, path, folder)
            messages = await restored(folder)
            assert ENTRIES[: max(committed, len(messages))] == messages
        await churning


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["missing", "damaged", "row", "wiped"])
async def test_a_faulty_journal_does_not_replace_a_good_backup(paths, fault):
    """The backup fails, and the previous one can be restored."""
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 10)
        incremental_file_updates.back_up(path, folder)
        await add(journal, 10, 20)
        await add(journal, 20, 30, seal=False)
    newest = max(segments_of(path).iterdir())
    match fault:
        case "missing":
            newest.unlink()
        case "damaged":
            newest.write_bytes(newest.read_bytes()[:-1])
        case "row":
            execute(path, "UPDATE messages SET msg = 'changed'")
        case "wiped":
            recovery.remove(path)
            opened(path).thing.close()

    with pytest.raises(StoreError, match={"row": "damaged", "wiped": "another folder"}.get(fault, fault)):
        incremental_file_updates.back_up(path, folder)
    assert ENTRIES[:10] == await restored(folder)


@pytest.mark.parametrize("name", ["50c0d90-embedded", "b5032b9-erasure"])
def test_the_journal_of_an_earlier_version_is_backed_up(paths, name):
    """Operators can change their scripts before they upgrade the nodes."""
    path, folder = paths
    unpack(name, path)
    manifest, _ = incremental_file_updates.back_up(path, folder)

    assert manifest.messages > 0
    assert manifest == copying_journal_files.copy_to_journal(folder, path.with_name("other.sqlite"))


@pytest.mark.slow
def test_the_commands_choose_a_journal_and_overwrite_nothing(tmp_path):
    """Of stopped nodes, the one with the most records is saved; a restore that cannot be whole leaves no journal."""
    write_config(config := tmp_path / "config.toml")
    folder = tmp_path / "backup"

    def run(command, *more):
        ended = CliRunner().invoke(program.main, [command, str(folder), "--config", str(config), *more])
        return str(ended.exception or ended.output)

    assert "there is no journal" in run("backup")
    assert "expected a folder made by" in run("restore")
    with closing(Cluster(config)) as cluster:
        for number in (1, 2):
            with closing(SqliteJournal(cluster.journal(number), cluster.settings.hazelcast.cluster_name, "a:1")) as one:
                asyncio.run(add(one, 0, 10 * number))
        cluster.journal(3).write_bytes(b"not a database")
        assert all(text in run("backup") for text in ("backed up 20 messages", "is not serving"))
        assert "another folder" in run("backup", "--node", "1")
        with exclusive(folder / recovery.DATABASE):
            assert "another backup" in run("backup")
        assert "cluster wipe" in run("restore")
        cluster.wipe([])
        assert ["last-backup.json"] == [file.name for file in cluster.folder.iterdir()]
        assert "restored 20 messages" in run("restore", "--node", "2")
        shutil.rmtree(segments_of(folder / recovery.DATABASE))
        assert "is missing" in run("restore")
        execute(folder / recovery.DATABASE, "UPDATE meta SET value = 'other' WHERE name = 'cluster'")
        assert "of cluster 'other'" in run("restore")
        assert [False, True] == [cluster.journal(number).exists() for number in (1, 2)]


@pytest.mark.slow
async def test_the_runs_of_a_large_backup_take_turns_to_verify_it(paths, monkeypatch):
    """Each run reads a fixed amount, so rot is repaired within one round. A changed size is noticed at once."""
    monkeypatch.setattr(incremental_file_updates, "VERIFIED_BYTES", 1)
    path, folder = paths
    with opened(path) as journal:
        for begin in range(4):
            await add(journal, begin, begin + 1)
    assert 4 == incremental_file_updates.back_up(path, folder)[1]
    *rotten, truncated = sorted(folder.rglob("*.parquet"))
    for file in (*rotten, truncated):
        file.write_bytes(bytes(file.stat().st_size - (file == truncated)))
        os.utime(file, (0, 0))

    assert [2, 1, 1, 0] == [incremental_file_updates.back_up(path, folder)[1] for _ in range(4)]
    assert ENTRIES[:4] == await restored(folder)


async def test_an_update_copies_new_and_overwritten_segments_and_deletes_merged_ones(paths, monkeypatch):
    """The overwritten one has its old size, and it is not its turn to be verified."""
    monkeypatch.setattr(incremental_file_updates, "VERIFIED_BYTES", 1)
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 1)
        await add(journal, 1, 2)
        incremental_file_updates.back_up(path, folder)
        overwritten = max(folder.rglob("*.parquet"))
        overwritten.write_bytes(bytes(overwritten.stat().st_size))
        later_s = (folder / recovery.DATABASE).stat().st_mtime + 10
        os.utime(overwritten, (later_s, later_s))
        _, copied = incremental_file_updates.back_up(path, folder)
        assert 1 == copied

        await journal.engine.compactor.merge(eager=True)
        manifest, _ = incremental_file_updates.back_up(path, folder)

    assert 1 == len(manifest.segments)
    assert manifest.segments == [file.name for file in folder.rglob("*.parquet")]
    assert {0} == {file.stat().st_mode & 0o077 for file in (folder, *folder.rglob("*"))}


async def test_a_backup_is_not_replaced_by_another_cluster_or_by_damaged_messages(paths):
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 2, seal=False)
        await journal.cluster.store_cluster_id(ClusterId("first", Certainty.COPIED))
        good, _ = incremental_file_updates.back_up(path, folder)
        await add(journal, 2, 3, seal=False)
        await journal.cluster.store_cluster_id(ClusterId("second", Certainty.COPIED))
        with pytest.raises(StoreError, match="another cluster"):
            incremental_file_updates.back_up(path, folder)
        await journal.cluster.store_cluster_id(good.cluster_id)
    execute(path, "UPDATE messages SET msg = 'rot'")
    with pytest.raises(StoreError, match="damaged"):
        incremental_file_updates.back_up(path, folder)

    assert good == recovery.manifest_of(folder / recovery.DATABASE)
    assert [] == list(folder.glob("*.draft"))


async def test_a_restored_journal_gets_a_new_name_and_keeps_only_an_in_sync_set_of_its_own(paths):
    path, folder = paths
    backed_up, latest = (InSyncSet(term, (Member("b:1", ORIGIN, 1, listed=True),)) for term in (1, 2))
    with opened(path) as journal:
        await journal.commit([range_of(ENTRIES[:1])], backed_up)
        incremental_file_updates.back_up(path, folder)
        await journal.commit([], latest)
    copying_journal_files.copy_to_journal(folder, folder.parent / "new.sqlite")
    copying_journal_files.copy_to_journal(folder, path)

    assert "b:1" not in recovery.nodes_of(folder.parent / "new.sqlite")
    assert "b:1" in recovery.nodes_of(path)
    with opened(path) as replaced:
        assert journal.name != replaced.name
        assert latest == replaced.opened.in_sync
        await add(replaced, 1, 2, seal=False)
    with pytest.raises(StoreError, match="lacks records that this journal has"):
        copying_journal_files.copy_to_journal(folder, path)


async def test_a_journal_with_a_provisional_id_has_forgotten_its_in_sync_set(path):
    with opened(path) as journal:
        await journal.commit([], InSyncSet(1, (Member("b:1", ORIGIN, 1, listed=True),)))
        await journal.cluster.store_cluster_id(ClusterId("first", Certainty.COPIED))
    assert {"a:1", "b:1"} == recovery.nodes_of(path)
    recovery.make_cluster_id_provisional(path)

    assert ClusterId("first", Certainty.PROVISIONAL) == recovery.cluster_id_of(path)
    assert {"a:1"} == recovery.nodes_of(path)


@pytest.mark.parametrize(("prefix", "data"), [("1", b"rot"), ("../1", b"data")])
def test_a_received_segment_must_match_its_hash_and_stay_in_its_folder(tmp_path, prefix, data):
    with pytest.raises(StoreError, match="damaged"):
        recovery.write_segment(tmp_path / "node.sqlite", prefix + ending_of(b"data", "", ""), data)


def test_removing_a_journal_takes_all_of_its_files_and_no_others(tmp_path):
    for name in ("node.sqlite", "node.sqlite-wal", "node.sqlite.outdated", "reserve-node", "other.sqlite"):
        (tmp_path / name).touch()
    recovery.write_segment(tmp_path / "node.sqlite", "1" + ending_of(b"data", "", ""), b"data")
    removed = recovery.remove(tmp_path / "node.sqlite")
    assert [f"node.sqlite{suffix}" for suffix in ("", "-wal", ".outdated", ".segments")] == [
        file.name for file in removed
    ]
    assert ["other.sqlite"] == [file.name for file in tmp_path.iterdir()]


@pytest.mark.parametrize(("cluster", "vector"), [("other", {1: 2}), ("test", {1: 1, 2: 9})])
def test_a_later_state_of_a_log_has_its_cluster_and_all_of_its_records(cluster, vector):
    earlier = recovery.Manifest("test", {1: 2}, 0, [])

    assert earlier.includes(earlier)
    assert not recovery.Manifest(cluster, vector, 0, []).includes(earlier)


def test_a_journal_that_was_found_damaged_is_neither_backed_up_nor_opened(paths):
    path, folder = paths
    with opened(path):
        pass
    execute(path, "INSERT INTO meta (name, value) VALUES ('damage', 'a page is torn')")

    with pytest.raises(StoreError, match="a page is torn"):
        incremental_file_updates.back_up(path, folder)
    with pytest.raises(FatalError, match="a page is torn"), opened(path):
        pass


@pytest.mark.slow
async def test_many_new_segments_are_copied_and_the_database_is_flushed_before_it_is_put_in_place(paths, monkeypatch):
    monkeypatch.setattr(copying_journal_files, "LATE_SEGMENTS", 0)
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 1)
    flushed = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: flushed.append(os.fstat(descriptor).st_ino))
    _, copied = incremental_file_updates.back_up(path, folder)

    assert 1 == copied
    assert [(folder / recovery.DATABASE).stat().st_ino, folder.stat().st_ino] == flushed[-2:]


@pytest.mark.slow
async def test_a_restore_removes_the_write_ahead_log_of_a_deleted_journal(paths):
    """SQLite would apply it to the new database."""
    path, folder = paths
    with opened(path):
        incremental_file_updates.back_up(path, folder)
    path.unlink()
    left = path.with_name(f"{path.name}-wal")
    left.write_bytes(b"old pages")
    copying_journal_files.copy_to_journal(folder, path)

    assert not left.exists()


@pytest.mark.parametrize(("cluster_id", "holder"), [("first", "own:1"), ("second", "source:1")])
def test_a_replaced_journal_keeps_the_holder_of_its_cluster_id_only_with_that_id(tmp_path, cluster_id, holder):
    path, draft = tmp_path / "node.sqlite", tmp_path / "draft.sqlite"
    for file, address, text in ((path, "own:1", "first"), (draft, "source:1", cluster_id)):
        with opened(file, address) as journal:
            asyncio.run(journal.cluster.store_cluster_id(ClusterId(text, Certainty.COPIED)))
    recovery.install(draft, path)

    assert {holder} == recovery.nodes_of(path)


def test_removing_a_journal_does_not_follow_a_link_to_a_folder(tmp_path):
    (elsewhere := tmp_path / "elsewhere").mkdir()
    (tmp_path / "node.sqlite.segments").symlink_to(elsewhere)
    recovery.remove(tmp_path / "node.sqlite")

    assert [elsewhere] == list(tmp_path.iterdir())


def test_a_draft_begins_empty_and_private_and_is_removed_after_a_failure(tmp_path):
    (left := tmp_path / "node.sqlite.draft").write_bytes(b"of a crash")
    with suppress(StoreError), recovery.drafted(tmp_path / "node.sqlite") as draft:
        assert b"" == draft.read_bytes()
        assert 0o600 == draft.stat().st_mode & 0o777
        raise StoreError("interrupted")

    assert not left.exists()


def test_a_received_segment_is_not_stored_in_a_subfolder(tmp_path):
    with pytest.raises(StoreError, match="damaged"):
        recovery.write_segment(tmp_path / "node.sqlite", "history/1" + ending_of(b"data", "", ""), b"data")


async def test_a_snapshot_links_its_segments_into_a_private_folder_if_the_database_fits_twice(paths, monkeypatch):
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 1)
    usage = SimpleNamespace(free=2 * path.stat().st_size - 1)
    monkeypatch.setattr(shutil, "disk_usage", lambda _folder: usage)
    with pytest.raises(StoreError, match="free space"):
        recovery.link(path, folder.with_name("refused"))

    usage.free += 1
    (name,) = recovery.link(path, folder).segments
    linked = recovery.segment_path(folder / recovery.DATABASE, name)
    assert linked.samefile(recovery.segment_path(path, name))
    assert 0o700 == linked.parent.stat().st_mode & 0o777


async def test_a_backup_is_one_file_that_is_restored_into_a_new_private_folder_unless_it_is_damaged(paths):
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 1, seal=False)
    incremental_file_updates.back_up(path, folder)
    target = folder.parent / "new" / "node.sqlite"
    assert 1 == copying_journal_files.copy_to_journal(folder, target).messages
    assert 0o700 == target.parent.stat().st_mode & 0o777
    assert [] == list(folder.glob("*-wal"))

    execute(folder / recovery.DATABASE, "UPDATE messages SET msg = 'rot'")
    with pytest.raises(StoreError, match="damaged"):
        copying_journal_files.copy_to_journal(folder, other := target.with_name("other.sqlite"))
    assert not other.exists()


@pytest.mark.slow
async def test_an_update_replaces_a_deleted_segment_before_its_turn_to_be_verified(paths, monkeypatch):
    monkeypatch.setattr(incremental_file_updates, "VERIFIED_BYTES", 0)
    path, folder = paths
    with opened(path) as journal:
        await add(journal, 0, 1)
    incremental_file_updates.back_up(path, folder)
    (file,) = folder.rglob("*.parquet")
    file.unlink()
    incremental_file_updates.back_up(path, folder)

    assert file.exists()
