"""An update of a backup, a restore and a wipe delete or replace only what is proven to be unneeded."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from common import ids
from common.cluster.cluster_ids import ClusterId
from common.data_folder import set_aside_old_data
from common.errors import FatalError, StoreError
from common.protocol.cluster_identity import Certainty
from common.protocol.log_message import Message
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db import metadata_tables
from nodes.storage.db.connections import exclusive
from nodes.storage.db.locking_and_opening import STAGING, segments_of
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery import copying_journal_files, database_inspection, wiping
from nodes.storage.recovery.backups import incremental_file_updates, loss_check, restoring, saving
from nodes.storage.value_types import HOUR_MS
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import execute
from tests.support.storage.backups import archive_of_cluster, content_of, restore, served
from tests.support.storage.bucket_repair import archived
from tests.unit.nodes.storage.archive.nodes import objects
from tests.unit.nodes.storage.recovery.journals import START_MS, A, B, C, D, E, erasure, on_disk, written
from tests.unit.nodes.storage.segments.journals import files
from tests.unit.nodes.storage.tiers import holding, sent

FIRST_OF_HOUR = Message(ids.first_id(START_MS + HOUR_MS), "first")
LAST_OF_HOUR = Message(ids.last_id(START_MS + HOUR_MS - 1), "last")
GIVEN_UP = erasure(E)  # It takes the sequence number of a lost message, so that the version vector stays.


def with_cluster_id(path, cluster_id):
    with database_inspection.connected(path, "rw") as connection:
        metadata_tables.set_cluster_id(connection, ClusterId(cluster_id, Certainty.FINAL), "a:1")
    return path


def assert_refused(path, backup, reason, error=incremental_file_updates.OccupiedError):
    before = content_of(backup.parent)
    with pytest.raises(error, match=reason):
        incremental_file_updates.back_up(path, backup.parent)
    assert before == content_of(backup.parent)


# Updates of a backup


@pytest.mark.parametrize(
    ("tier", "last"), [("rows", C), ("rows", FIRST_OF_HOUR), ("files", LAST_OF_HOUR), ("files", FIRST_OF_HOUR)]
)
async def test_an_update_misses_no_lost_message_in_a_later_batch_or_hour(tmp_path, monkeypatch, tier, last):
    monkeypatch.setattr(safe_to_delete_check, "BATCH_MESSAGES", 2)
    backup = written(await holding(tier, sent(11, A, B, last)), tmp_path / "backup")
    path = await on_disk(tmp_path / "data", sent(11, A, B, D))

    assert_refused(path, backup, "messages that this journal lacks")


@pytest.mark.parametrize(
    "removal",
    [erasure(A), record_of(0, 11, 2, A.id), record_of(0, 11, 1, B.id), record_of(0, 13, 2, B.id)],
    ids=["erasure", "earlier id", "earlier number", "other origin"],
)
async def test_the_removal_of_one_message_does_not_excuse_the_loss_of_another(tmp_path, removal):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A, B)])
    path = await on_disk(tmp_path / "data", sent(11, A, GIVEN_UP), sent(12, removal))

    assert_refused(path, backup, "messages that this journal lacks")


@pytest.mark.parametrize(("first", "second"), [(A, GIVEN_UP), (GIVEN_UP, B)], ids=["second", "first"])
async def test_an_update_checks_each_file(tmp_path, first, second):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A), sent(12, B)])
    path = await on_disk(tmp_path / "data", sent(11, first), sent(12, second))

    assert_refused(path, backup, "messages that this journal lacks")


async def test_a_partial_backup_beside_a_whole_one_is_deleted_only_if_the_update_has_all_of_it(tmp_path):
    backup = await on_disk(tmp_path / "backup", sent(11, A))
    partial = (await on_disk(tmp_path, sent(11, A, B))).rename(backup.with_name(database_inspection.PARTIAL))
    assert_refused(await on_disk(tmp_path, sent(11, A)), backup, "records that this journal lacks")
    assert_refused(await on_disk(tmp_path, sent(11, A, GIVEN_UP)), backup, "messages that this journal lacks")

    incremental_file_updates.back_up(await on_disk(tmp_path, sent(11, A, B)), backup.parent)
    assert not partial.exists()


async def test_a_partial_update_deletes_no_file_and_replaces_no_better_partial_one(tmp_path):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A)])
    path = await on_disk(tmp_path / "data", sent(11, A), files=[sent(12, B)])
    files(path)[0].unlink()
    before = content_of(backup.parent)
    with pytest.raises(incremental_file_updates.PartialError):
        incremental_file_updates.back_up(path, backup.parent)
    assert before.items() <= content_of(backup.parent).items()

    (await on_disk(tmp_path, sent(11, A), sent(12, B))).replace(backup.with_name(database_inspection.PARTIAL))
    assert_refused(path, backup, "damaged or missing", loss_check.UnprovenError)


async def test_an_unlisted_file_is_deleted_only_if_it_is_readable_and_the_log_has_all_of_it(tmp_path, monkeypatch):
    monkeypatch.setattr(safe_to_delete_check, "BATCH_MESSAGES", 1)
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A, B)])
    (segments_of(backup) / "1-0123456789abcdef.parquet").write_bytes(b"rot")
    needed = set(files(backup))
    await on_disk(backup.parent, files=[sent(11, A)])
    backup.unlink()
    assert needed < set(files(backup))

    incremental_file_updates.back_up(await on_disk(tmp_path / "data", sent(11, A)), backup.parent)
    assert needed == set(files(backup))


async def test_a_damaged_file_that_may_have_a_lost_message_stays(tmp_path):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A, B)])
    (file,) = files(backup)
    file.write_bytes(b"rot")
    incremental_file_updates.back_up(await on_disk(tmp_path / "data", sent(11, A, GIVEN_UP)), backup.parent)

    assert file.exists()


async def test_without_the_bucket_a_file_is_deleted_only_if_the_counts_show_no_loss(tmp_path):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A, B, C)])
    lossy = await archived(tmp_path / "lossy", sent(11, A, GIVEN_UP, C))
    assert_refused(written(lossy.journal, tmp_path / "lossy"), backup, None, loss_check.UnprovenError)

    unlisted = files(await on_disk(tmp_path, files=[sent(12, B)]))[0]
    unlisted = unlisted.rename(segments_of(backup) / unlisted.name)
    whole = await archived(tmp_path / "whole", sent(11, A, B, C, D))
    incremental_file_updates.back_up(written(whole.journal, tmp_path / "whole"), backup.parent)
    assert [unlisted] == files(backup)


async def test_the_copy_of_a_lost_object_stays_while_the_bucket_cannot_be_reached(tmp_path, monkeypatch):
    host = await archived(tmp_path, sent(11, A), local_bytes=10**9)
    path = written(host.journal, tmp_path / "data")
    backup = written(host.journal, tmp_path / "backup")
    (lost,) = objects(tmp_path)
    lost.unlink()
    monkeypatch.setattr(Bucket, "names", Mock(side_effect=StoreError("access denied")))
    saving.save(path, backup.parent, host.url)

    assert {f"history/{lost.name}"} == database_inspection.segment_names(backup)


@pytest.mark.parametrize("content", [b"", b"rot" * 100], ids=["empty", "damaged"])
async def test_an_unreadable_backup_is_not_replaced(tmp_path, content):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A)])
    backup.write_bytes(content)

    assert_refused(await on_disk(tmp_path / "data", sent(11, A)), backup, "cannot be read")


async def test_a_damaged_journal_replaces_no_backup(tmp_path):
    backup = await on_disk(tmp_path / "backup", sent(11, A))
    path = await on_disk(tmp_path / "data", sent(11, A))
    execute(path, "UPDATE messages SET msg = 'rot'")

    assert_refused(path, backup, None, StoreError)
    assert_refused(path, tmp_path / "new" / backup.name, None, StoreError)


async def test_the_backup_of_another_cluster_is_not_replaced(tmp_path):
    path = with_cluster_id(await on_disk(tmp_path / "data", sent(11, A)), "c1")
    backup = with_cluster_id(await on_disk(tmp_path / "backup", sent(11, A)), "c2")
    assert_refused(path, backup, "belongs to another cluster")

    with database_inspection.connected(backup, "rw") as connection:
        metadata_tables.set_meta(connection, {"cluster": "other"})
    assert_refused(path, backup, "records that this journal lacks")


async def test_files_are_deleted_only_after_the_new_database_is_in_place(tmp_path, monkeypatch):
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A)])
    path = await on_disk(tmp_path / "data", sent(11, A))
    backup.with_name(database_inspection.PARTIAL).write_bytes(path.read_bytes())
    with exclusive(backup):
        assert_refused(path, backup, None, FatalError)
    with monkeypatch.context() as patch:
        patch.setattr(incremental_file_updates, "put_in_place", Mock(side_effect=OSError("no room")))
        assert_refused(path, backup, "no room", OSError)

    incremental_file_updates.back_up(path, backup.parent)
    assert [] == files(backup)


def test_a_link_does_not_hide_that_a_backup_would_replace_its_journal(tmp_path):
    (link := tmp_path / "link").symlink_to(tmp_path)
    for data, folder in ((link, tmp_path), (tmp_path, link)):
        with pytest.raises(incremental_file_updates.OccupiedError, match="files of this journal"):
            incremental_file_updates.back_up(data / database_inspection.DATABASE, folder)


# Restores and wipes


@pytest.mark.parametrize("ranges", [[sent(11, A, B, C)], [sent(11, A), sent(12, C)]], ids=["later", "other origin"])
async def test_a_copy_replaces_no_journal_that_has_more(tmp_path, ranges):
    backup = await on_disk(tmp_path / "backup", sent(11, A, B))
    path = await on_disk(tmp_path / "data", *ranges)
    with pytest.raises(StoreError, match="lacks records"):
        await restore(backup, path)
    assert C in await served(path)

    path = await on_disk(tmp_path / "behind", sent(11, A))
    copying_journal_files.copy_to_journal(backup.parent, path)
    assert [A, B] == await served(path)


@pytest.mark.parametrize("fault", ["missing segment", "damaged segment", "damaged row"])
async def test_a_faulty_backup_replaces_no_journal(tmp_path, fault):
    backup = await on_disk(tmp_path / "backup", sent(12, B), files=[sent(11, A)])
    path = await on_disk(tmp_path / "data", sent(11, A))
    before = path.read_bytes()
    if fault == "missing segment":
        files(backup)[0].unlink()
    elif fault == "damaged segment":
        files(backup)[0].write_bytes(b"rot")
    else:
        execute(backup, "UPDATE messages SET msg = 'rot'")

    with pytest.raises(StoreError):
        await restore(backup, path, replace=True)
    with pytest.raises(StoreError):
        copying_journal_files.copy_to_journal(backup.parent, path)
    assert before == path.read_bytes()


@pytest.mark.parametrize("is_checked", [True, False])
async def test_a_restore_refuses_a_journal_in_use_and_sets_all_files_of_a_closed_one_aside(tmp_path, is_checked):
    backup = await on_disk(tmp_path / "backup", sent(11, A))
    path = await on_disk(tmp_path / "data", sent(12, C), files=[sent(11, A, B)])

    async def replace():
        if is_checked:
            await restore(backup, path, replace=True)
        else:
            restoring.restore_unchecked(backup, path)

    with exclusive(path), pytest.raises(FatalError):
        await replace()
    await replace()

    (aside,) = set_aside_old_data.folders(path.parent)
    assert [A, B, C] == await served(aside / path.name)
    assert [A] == await served(path)


async def test_a_restore_does_not_adopt_the_archive_of_another_cluster(tmp_path):
    backup = with_cluster_id(await on_disk(tmp_path / "backup", sent(11, A)), "c1")
    host = await archive_of_cluster(tmp_path, "c2")

    with pytest.raises(StoreError, match="another cluster"):
        await restore(backup, host.path, archive_url=host.url)


async def test_a_link_does_not_hide_that_a_restore_would_delete_its_source(tmp_path):
    backup = await on_disk(tmp_path / f"{database_inspection.DATABASE}{STAGING}", sent(11, A))
    (link := tmp_path / "link").symlink_to(backup.parent)
    with pytest.raises(OSError, match="move the backup"):
        await restore(link / backup.name, tmp_path / backup.name)

    assert backup.exists()


async def test_a_segment_is_not_overwritten_with_damaged_bytes(tmp_path):
    path = await on_disk(tmp_path, files=[sent(11, A)])
    (file,) = files(path)
    for name, data in ((file.name, b"rot"), (f"../{file.name}", file.read_bytes())):
        with pytest.raises(StoreError, match="damaged"):
            copying_journal_files.write_segment(path, name, data)

    assert [A] == await served(path)


async def test_a_new_database_beside_segments_does_not_count_as_empty(tmp_path):
    await on_disk(tmp_path, files=[sent(11, A)])

    assert database_inspection.may_have_messages(await on_disk(tmp_path))


def test_a_wipe_removes_a_link_to_a_folder_but_not_what_is_in_that_folder(tmp_path):
    path = tmp_path / database_inspection.DATABASE
    (kept := tmp_path / "disk/other").mkdir(parents=True)
    (link := Path(f"{path}.snapshots")).symlink_to(kept.parent)
    wiping.remove(path)

    assert not os.path.lexists(link)
    assert kept.exists()


def test_a_link_does_not_hide_from_a_wipe_that_a_journal_is_in_use(tmp_path):
    (path := tmp_path / database_inspection.DATABASE).touch()
    (link := tmp_path / "link").symlink_to(path)
    with exclusive(path), pytest.raises(FatalError), wiping.locked_for_removal(link):
        pass
