"""What a backup keeps and a restore brings back, with later erasures, lost files and a bucket that has moved on."""

import asyncio
import os
import shutil
import sqlite3
from unittest.mock import Mock

import pytest

from common.errors import DamagedError
from nodes.storage.db.locking_and_opening import STAGING
from nodes.storage.recovery import database_inspection, preserving_erasures, wiping
from nodes.storage.recovery.backups import incremental_file_updates, restoring, saving
from nodes.storage.recovery.backups.combine_backup_and_bucket import ArchiveError
from nodes.storage.write.retention import record_of
from tests.support.storage.backups import restore, served
from tests.support.storage.bucket_repair import archived
from tests.unit.nodes.storage.archive.nodes import objects
from tests.unit.nodes.storage.recovery.journals import A, B, C, D, erasure, on_disk, written
from tests.unit.nodes.storage.segments.journals import files
from tests.unit.nodes.storage.tiers import holding, sent


async def save(path, folder, url="", **options):
    return await asyncio.to_thread(saving.save, path, folder, url, **options)


async def test_a_replacing_restore_applies_later_erasures_and_sets_the_journal_aside(tmp_path):
    backup = await on_disk(tmp_path / "backup", sent(11, A, B))
    path = await on_disk(tmp_path / "data", sent(11, A, B, C, D), sent(12, erasure(A), erasure(C)))
    outcome = await restore(backup, path, replace=True)

    assert [B] == await served(path)
    assert {"": 1} == outcome.erased
    assert 1 == outcome.manifest.messages
    assert outcome.knows_erasures
    assert 2 == database_inspection.manifest_of(outcome.aside / path.name).messages


async def test_a_plain_restore_names_the_erasures_that_it_undoes_and_they_stay_undone(tmp_path):
    backup = await on_disk(tmp_path / "backup", sent(11, A, B))
    path = await on_disk(tmp_path / "data", sent(12, erasure(A)))
    wiping.keep_erasures(path)
    wiping.remove(path)
    assert {"": 1} == (await restore(backup, path)).erased

    shutil.copy(path, backup)
    (path.parent / preserving_erasures.FOLDER / "damaged.jsonl.gz").touch()
    outcome = await restore(backup, path, replace=True)
    assert 2 == outcome.manifest.messages
    assert not outcome.erased
    assert not outcome.knows_erasures


async def test_a_partial_backup_keeps_the_whole_one_and_is_restored_only_on_request(tmp_path):
    whole = await on_disk(tmp_path / "backup", sent(11, A))
    path = await on_disk(tmp_path / "data", sent(11, A), files=[sent(12, B, C)])
    files(path)[0].unlink()
    (gap,) = (await save(path, whole.parent)).gaps
    partial = whole.with_name(database_inspection.PARTIAL)
    assert ("", 2, B.id, C.id) == gap[1:]
    assert {11: 1} == database_inspection.manifest_of(whole).vector
    assert database_inspection.label_of(partial).is_partial

    target = tmp_path / "new.sqlite"
    with pytest.raises(restoring.IncompleteError):
        await restore(partial, target)
    assert not target.exists()
    assert [2] == [gap.messages for gap in (await restore(partial, target, partial=True)).gaps]


@pytest.mark.parametrize("tier", ["rows", "blocks", pytest.param("files", marks=pytest.mark.slow)])
async def test_an_update_may_lack_only_messages_that_were_erased_or_have_expired(tmp_path, tier):
    """The first journal has the same version vector and count as the backup, but D in place of C."""
    backup = written(await holding(tier, sent(11, A, B, C)), tmp_path / "backup")
    with pytest.raises(incremental_file_updates.OccupiedError, match="messages that this journal lacks"):
        await save(await on_disk(tmp_path / "lossy", sent(11, A, B, D)), backup.parent)

    path = await on_disk(tmp_path / "data", sent(11, A, B, C), sent(12, record_of(0, 11, 1, A.id), erasure(B)))
    assert 1 == (await save(path, backup.parent)).manifest.messages
    assert [] == files(backup)


@pytest.mark.parametrize("name", [database_inspection.DATABASE, database_inspection.PARTIAL])
async def test_an_earlier_state_of_the_log_replaces_no_backup(tmp_path, name):
    backup = await on_disk(tmp_path / "backup", sent(11, A, erasure(B)))
    backup.rename(backup.with_name(name))
    with pytest.raises(incremental_file_updates.OccupiedError, match="records that this journal lacks"):
        await save(await on_disk(tmp_path / "data", sent(11, A)), backup.parent)


async def test_a_restore_joins_a_backup_with_the_messages_and_erasures_of_a_newer_bucket(tmp_path):
    backup = await on_disk(tmp_path / "backup", sent(11, A, B, C))
    host = await archived(tmp_path, sent(11, A, B), sent(12, D, erasure(A)))
    outcome = await restore(backup, host.path, archive_url=host.url)

    assert [B, C, D] == await served(host.path, host.url)
    assert outcome.archive_until_ms is not None


async def test_a_restore_follows_a_bucket_that_has_rewritten_the_objects_of_the_backup(tmp_path):
    host = await archived(tmp_path, sent(11, A, B), sent(12, erasure(A)))
    backup = written(host.journal, tmp_path / "backup")
    earlier = objects(tmp_path)
    await host.settle()
    assert set(earlier).isdisjoint(objects(tmp_path))
    await restore(backup, host.path, archive_url=host.url)

    assert [B] == await served(host.path, host.url)


async def test_only_a_full_backup_is_restored_without_its_objects(tmp_path):
    host = await archived(tmp_path, sent(11, A, B))
    path = written(host.journal, tmp_path / "data")
    await save(path, tmp_path / "full", host.url, full=True)
    with pytest.raises(ArchiveError, match="url is not set"):
        await restore(path, host.path)
    objects(tmp_path)[0].unlink()
    for source in (path, host.url):
        with pytest.raises(restoring.IncompleteError, match="missing"):
            await restore(source, host.path, archive_url=host.url)
    shutil.rmtree(tmp_path / "bucket")
    with pytest.raises(restoring.IncompleteError, match="emptied"):
        await restore(path, host.path, archive_url=host.url)
    await restore(tmp_path / "full" / database_inspection.DATABASE, host.path)

    assert [A, B] == await served(host.path)


async def test_a_backup_keeps_the_copy_of_a_lost_object_until_it_sees_the_object_again(tmp_path):
    host = await archived(tmp_path, sent(11, A, B), local_bytes=10**9)
    path = written(host.journal, tmp_path / "data")
    backup = tmp_path / "backup" / database_inspection.DATABASE
    (file,) = objects(tmp_path)
    away = file.rename(tmp_path / "away")
    assert (await save(path, backup.parent, host.url)).gaps
    assert "url is not set" in (await save(path, backup.parent)).archive_problem
    await restore(backup, host.path, archive_url=host.url, partial=True)
    assert {f"history/{file.name}"} == database_inspection.segment_names(host.path)

    away.rename(file)
    assert not (await save(path, backup.parent, host.url)).archive_problem
    assert not database_inspection.segment_names(backup)


async def test_a_journal_counts_as_empty_only_if_none_of_its_files_can_have_a_record(tmp_path):
    assert not database_inspection.may_have_messages(tmp_path / database_inspection.DATABASE)
    assert not database_inspection.may_have_messages(await on_disk(tmp_path))
    path = await on_disk(tmp_path, sent(11, A))
    assert database_inspection.may_have_messages(path)
    path.write_bytes(b"not a database")
    assert database_inspection.may_have_messages(path)
    path = await on_disk(tmp_path / "sealed", files=[sent(11, A)])
    path.unlink()
    assert database_inspection.may_have_messages(path)


async def test_an_unchecked_restore_copies_all_files_and_keeps_the_erasures_of_the_present_journal(tmp_path):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A)])
    path = await on_disk(tmp_path / "data", sent(12, erasure(A)))
    restoring.restore_unchecked(backup, path)

    assert backup.read_bytes() == path.read_bytes()
    assert database_inspection.segment_names(backup) == database_inspection.segment_names(path)
    assert [A.id] == [record.id for record in preserving_erasures.read(path.parent)]


async def test_an_update_verifies_the_segments_after_those_of_the_last_update_and_then_starts_over(
    tmp_path, monkeypatch
):
    """The rot changes neither the size nor the time of a file."""
    path = await on_disk(tmp_path / "data", files=[sent(11, A), sent(12, B)])
    backup = shutil.copytree(path.parent, tmp_path / "backup") / path.name
    first, second = sorted(files(backup))
    monkeypatch.setattr(incremental_file_updates, "VERIFIED_BYTES", min(first.stat().st_size, second.stat().st_size))
    backup.with_name(incremental_file_updates.VERIFIED).write_text(first.name)
    for healed in (second, first):
        for file in (first, second):
            file.write_bytes(bytes(file.stat().st_size))
            os.utime(file, (0, 0))
        incremental_file_updates.back_up(path, backup.parent)

        assert [healed] == [file for file in (first, second) if any(file.read_bytes())]


@pytest.mark.parametrize("folder", ["", "journal.sqlite.segments/backup", f"journal.sqlite{STAGING}"])
def test_a_backup_is_not_saved_among_the_files_of_its_journal(tmp_path, folder):
    with pytest.raises(incremental_file_updates.OccupiedError, match="files of this journal"):
        incremental_file_updates.back_up(tmp_path / database_inspection.DATABASE, tmp_path / folder)


async def test_a_restore_refuses_a_backup_in_its_own_working_folder(tmp_path):
    path = tmp_path / database_inspection.DATABASE
    with pytest.raises(OSError, match="move the backup"):
        await restore(tmp_path / f"{path.name}{STAGING}" / "backup" / path.name, path)


async def test_a_partial_backup_is_verified_and_restored_with_the_segments_of_its_folder(tmp_path):
    whole = await on_disk(tmp_path / "backup", files=[sent(11, A)])
    partial = whole.rename(whole.with_name(database_inspection.PARTIAL))
    assert [] == restoring.verify(partial, restoring.RestoreOptions("test")).gaps
    await restore(partial, checked := tmp_path / "checked.sqlite")
    restoring.restore_unchecked(partial, unchecked := tmp_path / "unchecked.sqlite")

    assert (
        database_inspection.segment_names(whole)
        == database_inspection.segment_names(checked)
        == database_inspection.segment_names(unchecked)
    )


async def test_a_failed_update_removes_only_the_files_that_it_has_copied(tmp_path):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A)])
    path = await on_disk(tmp_path / "data", files=[sent(11, A), sent(12, B)])
    earlier = files(backup)
    for folder in (backup.parent, tmp_path / "new"):
        with pytest.raises(OSError, match="no room"):
            incremental_file_updates.back_up(path, folder, finish=Mock(side_effect=OSError("no room")))

    assert earlier == files(backup)
    assert not (tmp_path / "new").exists()


async def test_a_backup_reports_a_bucket_that_has_lost_its_manifests_or_an_object(tmp_path):
    host = await archived(tmp_path, sent(11, A))
    path = written(host.journal, tmp_path / "data")
    (file,) = objects(tmp_path)
    for other in (tmp_path / "bucket").rglob("*"):
        if other.is_file() and other != file:
            other.unlink()
    saved = await save(path, tmp_path / "backup", host.url)
    assert saved.archive_problem
    assert saved.is_archive_damaged

    file.write_bytes(b"rot")
    (gap,) = (await save(path, tmp_path / "full", host.url, full=True)).gaps
    assert gap.reason.endswith("is damaged")


async def test_a_write_ahead_log_with_commits_is_neither_discarded_nor_applied_to_another_database(tmp_path):
    path = await on_disk(tmp_path, sent(11, A))
    log = path.with_name(f"{path.name}-wal")
    with database_inspection.connected(path, "rw") as connection:
        connection.execute("PRAGMA journal_mode = WAL").fetchone()
        connection.execute("VACUUM")  # This writes every page to the log.
        commits = log.read_bytes()
    await on_disk(tmp_path, sent(11, A, B))
    log.write_bytes(commits)
    with pytest.raises(DamagedError, match="older than the file"):
        database_inspection.check_log(path)
    with pytest.raises(incremental_file_updates.OccupiedError, match="write-ahead log"):
        incremental_file_updates.back_up(tmp_path / "other.sqlite", tmp_path)

    path.write_bytes(b"")
    with pytest.raises(DamagedError, match="log has messages"):
        database_inspection.check_log(path)
    with pytest.raises(sqlite3.DatabaseError, match="log has messages"):
        database_inspection.manifest_of(path)
    assert commits == log.read_bytes()
