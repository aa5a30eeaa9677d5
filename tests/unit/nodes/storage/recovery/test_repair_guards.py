"""A repair gives up only what is really lost, and keeps what it replaces."""

import json
import shutil
from unittest.mock import Mock

import pytest

from common.cluster.cluster_ids import ClusterId
from common.errors import DamagedError, FatalError, StoreError
from common.protocol.cluster_identity import Certainty
from common.runtime.memory_budget import ROOMY
from nodes.storage.archive import local_segment_copies, manifest
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db import metadata_tables
from nodes.storage.db.connections import exclusive
from nodes.storage.db.segment_folder import Folder
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery import database_inspection
from nodes.storage.recovery.repair import RepairReport, RepairSources, planned
from nodes.storage.recovery.repair.records_from_newer_backup import CatchUp
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.value_types import Stored
from tests.support.storage.backups import archive_of_cluster, content_of, served
from tests.support.storage.bucket_repair import archived, repair_of
from tests.unit.nodes.storage.archive.nodes import objects
from tests.unit.nodes.storage.recovery.journals import A, B, C, erasure, on_disk
from tests.unit.nodes.storage.segments.journals import everything, files
from tests.unit.nodes.storage.tiers import holding, sent


async def examined(host):
    repair, _ = repair_of(host)
    await repair.examine([], downloads=True)
    return repair


def damaged_stray(folder):
    listed = objects(folder)[0]
    stray = listed.with_name(f"{listed.name[:14]}-0123456789abcdef.parquet")
    stray.write_bytes(b"rot")
    return stray


async def test_a_repair_changes_nothing_until_it_is_applied_and_then_keeps_the_replaced_files(tmp_path):
    path = await on_disk(tmp_path / "data", files=[sent(11, A), sent(12, B)])
    sources = RepairSources([shutil.copytree(path.parent, tmp_path / "backup") / path.name])
    files(path)[0].write_bytes(b"rot")
    before = content_of(path.parent)
    with exclusive(path), pytest.raises(FatalError):
        async with planned(path, "test", "a:1", sources):
            pass
    async with planned(path, "test", "a:1", sources) as plan:
        assert before.items() <= content_of(path.parent).items()
        aside = plan.apply()

    assert {before[path], b"rot"} == set(content_of(aside).values())
    assert [A, B] == await served(path)


async def test_a_draft_looks_for_lacking_messages_in_every_batch(tmp_path, monkeypatch):
    monkeypatch.setattr(DraftJournal, "in_batches", lambda _draft, messages: ([stored] for stored in messages))
    draft = DraftJournal(tmp_path, await holding("rows", sent(11, A)))
    messages = [Stored(record, 11, record.sequence) for record in sent(11, A, B, C).records]
    assert await draft.lacks_any(messages)
    await draft.absorb(messages)

    assert not await draft.lacks_any(messages)
    assert [A, B, C] == await everything(draft.journal)


async def test_only_a_damaged_object_leaves_the_bucket_and_only_after_it_is_saved(tmp_path, monkeypatch):
    """The intact one cannot be compared with the log, and the last one is not Threefold's."""
    host = await archived(tmp_path, sent(11, A))
    await archived(tmp_path / "other", sent(12, B))
    damaged = damaged_stray(tmp_path)
    shutil.copy(objects(tmp_path / "other")[0], damaged.parent)
    damaged.with_name("notes.parquet").write_bytes(b"mine")
    before = set(damaged.parent.iterdir())
    repair = await examined(host)
    with monkeypatch.context() as patch:
        patch.setattr(safe_to_delete_check, "lacking", Mock(side_effect=DamagedError("a segment is damaged")))
        await repair.add_strays(has_peers=False)
        patch.setattr(Folder, "write", Mock(side_effect=OSError("no room")))
        with pytest.raises(OSError, match="no room"):
            repair.move_damaged_strays(tmp_path)
    assert damaged.exists()

    repair.move_damaged_strays(tmp_path)
    assert before - {damaged} == set(damaged.parent.iterdir())


@pytest.mark.parametrize("doubt", ["", "a peer has uploaded since", "the journal has never used the bucket"])
async def test_no_object_counts_as_unlisted_unless_all_manifests_are_known(tmp_path, doubt):
    host = await archived(tmp_path, sent(11, A))
    if doubt == "the journal has never used the bucket":
        host.journal = await holding("rows")
        (tmp_path / "bucket" / manifest.name_of(1)).unlink()
    repair = await examined(host)
    if doubt == "a peer has uploaded since":
        await host.journal.commit([sent(12, B)], None)
        await host.settle()
    stray = damaged_stray(tmp_path)
    await repair.add_strays(has_peers=False)
    repair.move_damaged_strays(tmp_path)

    assert bool(doubt) == stray.exists()


async def test_an_object_that_was_uploaded_again_is_not_taken_for_a_damaged_stray(tmp_path):
    host = await archived(tmp_path, sent(11, A), local_bytes=10**9)
    (file,) = objects(tmp_path)
    intact = file.read_bytes()
    file.write_bytes(b"rot")
    repair = await examined(host)
    await repair.add_strays(has_peers=False)
    repair.put_back()
    repair.move_damaged_strays(tmp_path)

    assert intact == file.read_bytes()


async def test_an_object_that_a_peer_replaces_during_the_check_is_not_given_up(tmp_path, monkeypatch):
    host = await archived(tmp_path, sent(11, A, B), sent(12, erasure(A)))
    earlier = objects(tmp_path)
    read_sum = local_segment_copies.read_sum

    async def read_and_be_overtaken(*arguments):
        monkeypatch.setattr(local_segment_copies, "read_sum", read_sum)
        archive = await read_sum(*arguments)
        await host.settle()
        return archive

    monkeypatch.setattr(local_segment_copies, "read_sum", read_and_be_overtaken)
    repair = await examined(host)

    assert set(earlier).isdisjoint(objects(tmp_path))
    assert not repair.changes_bucket


async def test_an_outage_of_the_bucket_is_no_reason_to_overwrite_manifests(tmp_path, monkeypatch):
    host = await archived(tmp_path, sent(11, A))

    def fail(*_arguments):
        host.bucket.failure = "timed out"
        raise StoreError(host.bucket.failure)

    monkeypatch.setattr(local_segment_copies, "read_sum", fail)
    with pytest.raises(StoreError, match="timed out"):
        await examined(host)


async def test_the_shorter_archive_of_another_log_is_not_overwritten(tmp_path):
    host = await archived(tmp_path, sent(11, A), sent(12, B))
    host.journal.engine.cluster_id = ClusterId("c1", Certainty.FINAL)
    host.bucket = (await archive_of_cluster(tmp_path / "other", "c2")).bucket

    with pytest.raises(StoreError, match="another"):
        await examined(host)


@pytest.mark.parametrize(("lost", "intact"), [(1, 2), (2, 1)])
async def test_an_intact_manifest_is_not_overwritten(tmp_path, lost, intact):
    host = await archived(tmp_path, sent(11, A), sent(12, B))
    before = host.bucket.get(manifest.name_of(intact))
    host.bucket.delete(manifest.name_of(lost))
    (await examined(host)).write_manifests()

    assert host.bucket.get(manifest.name_of(lost))
    assert before == host.bucket.get(manifest.name_of(intact))


@pytest.mark.parametrize("difference", ["", "data_folder", "copy_id", "archive_url"])
async def test_the_backup_of_a_copy_erases_nothing_in_its_original(tmp_path, difference):
    bucket = Bucket((tmp_path / "bucket").as_uri())
    label = {"data_folder": tmp_path.as_uri(), "archive_url": f"{bucket.url}/"}
    if difference:
        label[difference] = "other"
    backup = await on_disk(tmp_path / "backup", sent(11, A, erasure(A)))
    with database_inspection.connected(backup, "rw") as connection:
        metadata_tables.set_meta(connection, {database_inspection.LABEL: json.dumps(label)})
    draft = DraftJournal(tmp_path / database_inspection.DATABASE, await holding("rows", sent(11, A)))
    draft.folder.path = tmp_path / "segments"  # The backup is opened in a copy beside this folder.
    await CatchUp(draft, Salvage(backup), bucket, ROOMY, RepairReport()).run({11: 1})

    assert ([A] if difference else []) == await everything(draft.journal)
