"""Which messages each step of a repair keeps, gives up and reports. The drafts are in memory."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import pytest

from common import ids
from common.cluster.cluster_ids import ClusterId
from common.protocol.cluster_identity import Certainty
from nodes.storage.db import metadata_tables
from nodes.storage.db.packed_erasure_records import ErasureIndex, Tombstone
from nodes.storage.recovery import database_inspection, preserving_erasures, wiping
from nodes.storage.recovery.repair import Loss, RepairReport, external_segment_files, segments
from nodes.storage.recovery.repair.database import DatabaseRebuild
from nodes.storage.recovery.repair.plan_and_apply import RepairSources, planned
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.value_types import HOUR_MS
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import execute
from tests.unit.nodes.storage.recovery.journals import START_MS, A, B, C, D, E, F, erasure, in_hour, on_disk, written
from tests.unit.nodes.storage.segments.journals import everything, files
from tests.unit.nodes.storage.tiers import holding, in_rows_and_files, in_topic, keyed, sent


def damage_table(path, table):
    execute(path, f"UPDATE checksums SET value = value + 1 WHERE name = '{table}'")  # noqa: S608


def damage_row(path, message):
    execute(path, f"UPDATE messages SET msg = 'rot' WHERE id = '{message.id}'")  # noqa: S608


def time_of(message):
    return ids.time_ms(message.id)


async def replace_all(journal, folder, *backups):
    """Lose all segments of a journal, and replace them; returns the report."""
    draft = DraftJournal(folder / "journal.sqlite", journal)
    report = RepairReport()
    damaged = list((await draft.listed()).values())
    journal.tables.folder.files.clear()
    await segments.replace(draft, damaged, lambda _name: b"", list(map(Salvage, backups)), report)
    return report


async def rebuilt(path, *backups, peer=None, is_outdated=False):
    """Rebuild a database, for rejoining if `peer` is a version vector. Returns the new journal and the report."""
    draft = DraftJournal(path, await holding("rows"))
    report = RepairReport()
    intact = {
        entry.segment.name: data
        for entry, data in external_segment_files.intact_files(path, external_segment_files.names_in(path))
    }
    draft.folder.files.update(intact)
    rebuild = DatabaseRebuild(draft, Salvage(path), set(intact), report, is_outdated=is_outdated)
    if peer is None:
        salvaged = list(map(Salvage, backups))
        await rebuild.list_segments(None, salvaged)
        await rebuild.add_rest(salvaged)
    else:
        await rebuild.for_rejoining(lambda origin, sequence: sequence <= peer.get(origin, 0))
    return draft.journal, report


@in_rows_and_files
async def test_a_backup_gives_a_lost_segment_its_first_and_last_message_and_none_from_outside(tmp_path, tier):
    """C, D and E lie between its ids, but have an earlier number, a later number and another origin."""
    journal = await holding("files", sent(11, erasure(A)), sent(11, B, F, after=1))
    backup = await holding(tier, sent(11, C, B), sent(11, F, D, after=2), sent(12, A, E))
    report = await replace_all(journal, tmp_path, written(backup, tmp_path / "backup"))

    assert [B, F] == await everything(journal)
    assert [2, 3] == [record.sequence for record in (await journal.load(11, 1, 3)).records]
    assert report.is_whole


async def test_unlisted_files_and_all_backups_add_up_and_the_rest_is_reported(tmp_path):
    journal = await holding("files", sent(11, A, B, C, D))
    await on_disk(tmp_path, files=[sent(11, A)])
    first = await on_disk(tmp_path / "first", files=[sent(11, A, B)])
    damage_table(first, "segments")
    second = await on_disk(tmp_path / "second", sent(11, A, erasure(F), C))
    report = await replace_all(journal, tmp_path, first, second)

    assert [A, B, C] == await everything(journal)
    assert [Loss("", time_of(A), time_of(D), 1, is_exact=True)] == report.losses
    assert not report.is_whole


async def test_losses_are_reported_by_topic_and_adjacent_hours_together(tmp_path):
    first, second, fourth = map(in_hour, (0, 1, 3))
    parts = sent(11, first), sent(12, second), sent(13, fourth), sent(14, *in_topic("audit", A))
    report = await replace_all(await holding("files", *parts), tmp_path)

    assert [
        Loss("", time_of(first), time_of(second), 2, is_exact=True),
        Loss("", time_of(fourth), time_of(fourth), 1, is_exact=True),
        Loss("audit", time_of(A), time_of(A), 1, is_exact=True),
    ] == report.losses


async def test_a_loss_leaves_out_the_hours_that_were_recovered(tmp_path):
    journal = await holding("files", sent(11, in_hour(-1), in_hour(1), A))
    backup = await on_disk(tmp_path / "backup", sent(11, in_hour(-1), in_hour(1)))
    report = await replace_all(journal, tmp_path, backup)

    assert [Loss("", START_MS, START_MS + HOUR_MS - 1, 1, is_exact=True)] == report.losses


@pytest.mark.parametrize(
    ("removal", "exactness"),
    [(erasure(A), [False]), (record_of(0, 11, 2, A.id), [False]), (record_of(0, 11, 2, B.id), [])],
)
async def test_a_pending_removal_makes_a_loss_inexact_and_an_expired_segment_is_no_loss(tmp_path, removal, exactness):
    journal = await holding("files", sent(11, A, B))
    await journal.commit([sent(12, removal)], None)

    assert exactness == [loss.is_exact for loss in (await replace_all(journal, tmp_path)).losses]


@pytest.mark.parametrize(("tier", "reached", "kept"), [("rows", 0, [A, B, C]), ("files", 2, [C]), ("rows", 3, [])])
async def test_a_rejoining_node_keeps_exactly_the_messages_that_its_peer_lacks(tmp_path, tier, reached, kept):
    journal = await holding("rows", sent(11, A, B, C), sent(12, D))
    if tier == "files":
        journal.maintenance.sealing = True
        await journal.engine.sealer.seal_all()
    journal, report = await rebuilt(written(journal, tmp_path), peer={11: reached, 12: 1})

    assert kept == await everything(journal)
    assert {11, 12}.isdisjoint(journal.tables.vector)
    assert report.is_whole == (not kept)


async def test_a_rejoining_node_drops_what_has_expired_and_keeps_the_erasures_that_its_peer_lacks(tmp_path):
    """The cut-off spares A for its origin, B for its number, and D for its id. The catalog is of no use."""
    removals = sent(13, record_of(0, 11, 2, C.id), erasure(E), erasure(F))
    path = await on_disk(tmp_path, removals, files=[sent(11, C, D, B, F), sent(12, A)])
    damage_table(path, "segments")
    journal, _ = await rebuilt(path, peer={13: 2})

    assert [A, B, D] == await everything(journal)
    assert {F.id} == set(journal.erased)


async def test_a_rejoining_node_warns_if_its_only_unreplicated_message_is_damaged(tmp_path):
    path = await on_disk(tmp_path, sent(11, A, B))
    damage_row(path, B)
    journal, report = await rebuilt(path, peer={11: 1})

    assert [] == await everything(journal)
    assert report.doubts


@pytest.mark.parametrize("peer", [None, {11: 2}])
async def test_a_message_with_a_damaged_number_and_the_identity_of_the_log_are_kept(tmp_path, peer):
    original = await holding("rows", sent(11, A, B))
    await original.cluster.store_cluster_id(cluster_id := ClusterId("first", Certainty.COPIED))
    metadata_tables.set_meta(original.tables.connection, {preserving_erasures.UNDONE: "file"})
    path = written(original, tmp_path)
    execute(path, "UPDATE messages SET sequence = 0 WHERE sequence = 2")
    journal, _ = await rebuilt(path, peer=peer)

    assert ([B] if peer else [A, B]) == await everything(journal)
    meta = metadata_tables.meta(journal.tables.connection)
    assert cluster_id == metadata_tables.cluster_id(meta)
    assert "file" == meta[preserving_erasures.UNDONE]


async def test_a_rebuild_keeps_its_own_removals_and_takes_only_lost_messages_from_a_backup(tmp_path):
    """A restore has undone the erasure of C that the backup has."""
    removals = sent(12, record_of(0, 11, 1, A.id), erasure(B))
    path = await on_disk(tmp_path, sent(11, D, E, F, after=3), removals, files=[sent(11, A, B, C)])
    backup = await on_disk(tmp_path / "backup", sent(11, A, B, C, D), sent(13, erasure(C)))
    damage_row(path, D)
    damage_row(path, F)
    journal, report = await rebuilt(path, backup)

    assert [C, D, E] == await everything(journal)
    assert [Loss("", START_MS, START_MS + HOUR_MS - 1, 1, is_exact=True)] == report.losses
    assert [] == report.doubts
    assert {11: 6, 12: 2, 13: 1}.items() <= journal.tables.vector.items()


async def test_a_rebuild_that_lacks_nothing_neither_takes_nor_claims_the_records_of_a_later_backup(tmp_path):
    path = await on_disk(tmp_path, sent(11, A))
    journal, report = await rebuilt(path, await on_disk(tmp_path / "backup", sent(11, A, B)))

    assert [A] == await everything(journal)
    assert 1 == journal.tables.vector[11]
    assert report.is_whole


async def test_files_that_share_a_message_give_it_once_and_older_counts_prove_nothing(tmp_path):
    await on_disk(tmp_path, files=[sent(11, A, B, C)])
    journal, report = await rebuilt(await on_disk(tmp_path, files=[sent(11, A)]))

    assert [A, B, C] == await everything(journal)
    assert 3 == (await journal.size()).messages
    assert ids.time_text(C.id) in report.doubts[0]


@pytest.mark.parametrize(
    ("table", "removal", "word"),
    [("erasures", erasure(A), "erased"), ("cutoffs", record_of(0, 11, 1, A.id), "expired")],
)
async def test_damaged_removals_come_from_the_backup_and_are_reported(tmp_path, table, removal, word):
    path = await on_disk(tmp_path, sent(11, A, B))
    damage_table(path, table)
    journal, report = await rebuilt(path, await on_disk(tmp_path / "backup", sent(11, A), sent(12, removal)))

    assert [B] == await everything(journal)
    assert f"{word} messages may return" in report.doubts[0]
    assert "unknown number" in report.doubts[-1]


@pytest.mark.parametrize(("is_outdated", "has_lost_a_file"), [(False, False), (True, True)])
async def test_without_known_removals_a_backup_fills_holes_only_if_a_file_is_lost(
    tmp_path, is_outdated, has_lost_a_file
):
    """A is in such a hole, C is newer than the segments, and D has a kept erasure."""
    wiping.keep_erasures(await on_disk(tmp_path, sent(13, erasure(D))))
    path = await on_disk(tmp_path, files=[sent(11, erasure(F), B), sent(12, E)])
    if has_lost_a_file:
        files(path)[-1].unlink()
    if not is_outdated:
        damage_table(path, "cutoffs")
    backup = await on_disk(tmp_path / "backup", sent(11, A, B, C, D))
    journal, report = await rebuilt(path, backup, is_outdated=is_outdated)

    assert ([A, B, C] if has_lost_a_file else [B, C, E]) == await everything(journal)
    assert is_outdated == ("earlier time" in report.doubts[0])


async def test_salvaged_rows_keep_keys_and_topics_and_only_plausible_numbers(tmp_path):
    part = sent(11, A, *in_topic("audit", keyed(B)), term=3, arrived_ms=time_of(B))
    path = await on_disk(tmp_path, part, sent(12, C))
    execute(path, f"UPDATE messages SET sequence = 2 WHERE id = '{C.id}'")  # noqa: S608
    salvaged = sorted(Salvage(path).messages(), key=lambda stored: stored.record.id)

    assert [11, 11, 0] == [stored.origin for stored in salvaged]
    assert part.records[1] == salvaged[1].record


@pytest.mark.parametrize("table", ["segments", "spans", "segment_hours"])
async def test_a_catalog_with_any_damaged_table_is_not_trusted(tmp_path, table):
    path = await on_disk(tmp_path)
    assert [] == Salvage(path).catalog()
    damage_table(path, table)
    assert Salvage(path).catalog() is None


async def test_salvage_knows_that_erasures_are_missing_if_one_of_their_pages_is_damaged(tmp_path):
    journal = await holding("rows")
    for sequence, message in enumerate((A, B), 1):
        ErasureIndex().add(journal.tables.connection, 1, [(sequence, Tombstone(message.id))])
    path = written(journal, tmp_path)
    _, is_complete = Salvage(path).erasures()
    assert is_complete

    execute(path, "UPDATE erasure_pages SET ids = zeroblob(length(ids)) WHERE number = 1")
    erased, is_complete = Salvage(path).erasures()

    assert [B.id] == [tombstone.id for _, _, tombstone in erased]
    assert not is_complete


def test_a_segment_without_read_permission_is_not_taken_for_missing(tmp_path, monkeypatch):
    path = tmp_path / "journal.sqlite"
    assert b"" == external_segment_files.content_of(path, "a.parquet")

    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_bytes", Mock(side_effect=PermissionError))  # A file's mode does not stop root.
        with pytest.raises(PermissionError):
            external_segment_files.content_of(path, "a.parquet")


async def test_salvage_reads_blocks_and_knows_when_the_counts_are_unreliable(tmp_path):
    journal = await holding("blocks", sent(11, A, B))
    await journal.commit([sent(12, erasure(A))], None)
    path = written(journal, tmp_path)
    execute(path, "UPDATE totals SET messages = messages + 1")
    salvage = Salvage(path)

    assert [A.id, B.id] == [stored.record.id for stored in salvage.messages()]
    assert [] == salvage.catalog()
    assert salvage.has_pending_removals()
    assert salvage.counts() is None


async def test_a_file_that_was_rewritten_after_an_outdated_database_is_not_taken_for_lost(tmp_path):
    """The new file shares just one id with the old one, and the backup must not fill its hole."""
    await on_disk(tmp_path, files=[sent(11, erasure(A), B)])
    backup = await on_disk(tmp_path / "backup", files=[sent(11, A, B)])
    path = tmp_path / backup.name
    path.write_bytes(backup.read_bytes())
    journal, _ = await rebuilt(path, backup, is_outdated=True)

    assert [B] == await everything(journal)


async def test_a_backup_is_used_although_the_log_has_gained_an_origin(tmp_path):
    backup = await on_disk(tmp_path / "backup", sent(11, A))
    path = await on_disk(tmp_path / "log", sent(11, A), sent(12, B))
    damage_row(path, A)
    async with planned(path, Salvage(path).meta()["cluster"], "", RepairSources([backup])) as plan:
        assert plan.report.damage
        assert plan.report.is_whole


async def test_a_partial_backup_gives_the_segments_that_it_shares_with_the_whole_one(tmp_path):
    whole = await on_disk(tmp_path, files=[sent(11, A)])
    partial = whole.rename(whole.with_name(database_inspection.PARTIAL))
    draft = DraftJournal(whole, await holding("rows"))
    assert segments.copy_from_backup(draft, files(whole)[0].name, [Salvage(partial)], RepairReport())
    assert [A.id] == [
        stored.record.id for stored in external_segment_files.backed_up(Salvage(partial), lambda _segment: True)
    ]

    damage_table(partial, "segments")
    assert [A.id] == [
        stored.record.id for stored in external_segment_files.backed_up(Salvage(partial), lambda _segment: True)
    ]


async def test_a_repair_that_was_interrupted_after_its_approval_is_finished_by_the_next(tmp_path, monkeypatch):
    """It takes a damaged segment from the backup, and sets the damaged file aside."""
    path = await on_disk(tmp_path / "log", files=[sent(11, A)])
    backup = shutil.copytree(path.parent, tmp_path / "backup") / path.name
    (file,) = files(path)
    file.write_bytes(b"rot")
    async with planned(path, "test", "", RepairSources([backup])) as plan:
        assert [f"{file} is damaged"] == plan.report.damage
        with monkeypatch.context() as patch:
            patch.setattr(
                "nodes.storage.recovery.repair.replacement_journal.install", Mock(side_effect=OSError("interrupted"))
            )
            with pytest.raises(OSError, match="interrupted"):
                plan.apply()
    async with planned(path, "test", "", RepairSources()) as plan:
        assert [] == plan.report.damage

    assert [b"rot"] == [other.read_bytes() for other in path.parent.rglob(file.name) if other != file]


async def test_a_repair_takes_the_messages_of_an_unlisted_file_and_sets_that_file_aside(tmp_path):
    (stray,) = files(await on_disk(tmp_path, files=[sent(11, A, B)]))
    path = await on_disk(tmp_path, sent(11, A, erasure(F)))
    async with planned(path, "test", "", RepairSources()) as plan:
        assert "is not listed" in plan.report.damage[0]
        aside = plan.apply()

    assert 2 == database_inspection.manifest_of(path).messages
    assert [stray.name] == [file.name for file in files(aside / path.name)]
