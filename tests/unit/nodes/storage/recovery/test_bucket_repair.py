"""What a repair finds in a bucket, and what a restore from that bucket gives afterwards."""

import shutil

import pytest
from msgspec.structs import replace

from common.errors import StoreError
from nodes.storage.archive import manifest
from nodes.storage.recovery import copying_journal_files, database_inspection
from nodes.storage.recovery.repair import RepairSources, planned
from nodes.storage.recovery.repair.archive import is_ahead
from nodes.storage.recovery.repair.salvage import Salvage
from tests.support.storage.bucket_repair import archived, repair_of
from tests.unit.nodes.storage.archive.nodes import objects, restored_journal
from tests.unit.nodes.storage.recovery.journals import A, B, C, on_disk, written
from tests.unit.nodes.storage.segments.journals import everything
from tests.unit.nodes.storage.tiers import sent


@pytest.mark.parametrize(("state", "source"), [("damaged", "copy"), ("missing", "full backup")])
async def test_a_lost_object_is_uploaded_again(tmp_path, state, source):
    host = await archived(tmp_path, sent(11, A, B), local_bytes=10**9 if source == "copy" else 0)
    (file,) = objects(tmp_path)
    intact = file.read_bytes()
    backups = []
    if source == "full backup":
        backups = [Salvage(await on_disk(tmp_path / name)) for name in ("empty", "full")]
        copying_journal_files.write_segment(
            backups[1].path, database_inspection.local_name(f"history/{file.name}"), intact
        )
    file.unlink()
    if state == "damaged":
        file.write_bytes(b"rot")
    repair, report = repair_of(host)

    assert [] == await repair.examine(backups, downloads=state == "damaged")
    assert report.damage[0].endswith(state)
    assert repair.changes_bucket
    assert 1 == repair.put_back()
    assert intact == file.read_bytes()


async def test_an_object_without_a_copy_is_reported_and_dropped_and_an_overlapping_one_stays(tmp_path):
    host = await archived(tmp_path, sent(11, A, C), sent(12, B))
    path = written(host.journal, tmp_path / "a")
    objects(tmp_path)[0].unlink()
    with pytest.raises(StoreError, match="is missing"):
        await restored_journal(tmp_path)
    with pytest.raises(StoreError, match="has archived messages"):
        async with planned(path, "test", "a:1", RepairSources()):
            pass
    async with planned(path, "test", "a:1", RepairSources(bucket=host.bucket)) as plan:
        plan.apply()

    assert plan.drops_objects
    assert plan.changes_bucket
    assert [2] == [loss.messages for loss in plan.report.losses]
    assert [B] == await everything(await restored_journal(tmp_path))


@pytest.mark.parametrize("lost", [[], [1], [2]])
async def test_damaged_manifests_are_written_again(tmp_path, lost):
    host = await archived(tmp_path, sent(11, A), sent(12, B))
    for number in lost:
        (tmp_path / "bucket" / manifest.name_of(number)).write_bytes(b"rot")
    repair, report = repair_of(host)
    assert [] == await repair.examine([], downloads=True)
    repair.write_manifests()

    assert bool(lost) == bool(report.damage) == repair.changes_bucket
    assert [1, 2] == [manifest.require(host.bucket, "test", number).head.number for number in (1, 2)]
    assert [A, B] == await everything(await restored_journal(tmp_path))


@pytest.mark.parametrize(("has_peers", "kept"), [(False, [A, B, C]), (True, [A, B])])
async def test_unlisted_objects_are_taken_in_unless_a_peer_may_be_uploading_them(tmp_path, has_peers, kept):
    host = await archived(tmp_path, sent(11, A))
    await archived(tmp_path / "other", sent(12, B), sent(13, C))
    (listed,) = objects(tmp_path)
    for file in objects(tmp_path / "other"):
        shutil.copy(file, listed.parent)
    intact = objects(tmp_path)
    damaged = listed.with_name(f"{listed.name[:14]}-0123456789abcdef.parquet")
    damaged.write_bytes(b"rot")
    repair, report = repair_of(host)
    await repair.examine([], downloads=True)
    await repair.add_strays(has_peers=has_peers)
    repair.move_damaged_strays(tmp_path)

    assert kept == await everything(host.journal)
    assert len(kept) == len(report.damage)
    assert repair.changes_bucket
    assert intact == objects(tmp_path)
    assert b"rot" == (tmp_path / "archive" / "history" / damaged.name).read_bytes()


async def test_only_the_archive_of_this_log_can_be_ahead_of_it_or_be_repaired(tmp_path):
    host = await archived(tmp_path, sent(11, A, B))
    head = await host.head()
    assert is_ahead(host.bucket, "test", head, {11: 1})
    assert is_ahead(host.bucket, "test", manifest.Head(), {11: 1})
    assert not is_ahead(host.bucket, "test", head, {11: 2})
    assert not is_ahead(host.bucket, "test", head, {12: 1})
    assert not is_ahead(host.bucket, "test", replace(head, token=""), {11: 1})

    host.bucket = (await archived(tmp_path / "other", sent(11, A, B))).bucket
    with pytest.raises(StoreError, match="not this journal's archive"):
        await repair_of(host)[0].examine([], downloads=False)


async def test_an_interrupted_repair_is_finished_and_overwrites_no_newer_manifest(tmp_path):
    host = await archived(tmp_path, sent(11, A))
    (file,) = objects(tmp_path)
    await host.journal.engine.in_transaction(lambda log: log.drop(f"history/{file.name}"))
    repair, report = repair_of(host)
    await repair.examine([], downloads=False)
    repair.write_manifests()

    assert "interrupted" in report.damage[0]
    assert [] == await everything(await restored_journal(tmp_path))
    with pytest.raises(StoreError, match="another node has changed"):
        repair.write_manifests()


async def test_a_lost_database_is_rebuilt_from_the_bucket(tmp_path):
    host = await archived(tmp_path, sent(11, A, B))
    host.path.parent.mkdir()
    async with planned(host.path, "test", "", RepairSources(bucket=host.bucket)) as plan:
        assert not plan.drops_objects
        plan.apply()

    assert 2 == database_inspection.manifest_of(host.path).archived
