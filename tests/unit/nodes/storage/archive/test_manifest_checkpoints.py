"""A restore and a new node begin at a checkpoint, and get what all manifests would have given them."""

import pytest

from common.protocol.replication import ERASURE, Record
from nodes.storage.archive import manifest, manifest_checkpoints
from nodes.storage.archive.manifest import CHECKPOINTS, ArchiveManifest, Head
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import expire, range_of
from tests.support.storage.archived_logs import ENTRIES, IDS, archived, restored
from tests.unit.nodes.storage.archive.nodes import restored_journal
from tests.unit.nodes.storage.segments.journals import erase, everything

KEPT = ENTRIES[2:30] + ENTRIES[31:]


async def with_checkpoints(node, monkeypatch):
    """An uploader whose archive has uploads, rewrites and removals, checkpoints of them, and one later upload."""
    monkeypatch.setattr(manifest_checkpoints, "LEAST_MANIFESTS", 1)
    first, _ = await archived(node, entries=ENTRIES[:40])
    last = await first.archiver.checkpoint()
    for remove in (lambda: erase(first.journal, [ENTRIES[30]]), lambda: expire(first.journal, IDS[1])):
        await remove()
        await first.settle()
        last = await first.archiver.checkpoint(last)
    await first.journal.commit([range_of(ENTRIES[40:], after=40)], None)
    await first.settle()
    return first


@pytest.mark.slow
async def test_no_manifest_before_the_checkpoint_is_needed(node, tmp_path, monkeypatch):
    """A new node reads only the first one, to see that there is an archive."""
    first = await with_checkpoints(node, monkeypatch)
    for number in range(2, manifest_checkpoints.numbers(first.bucket)[-1]):
        (tmp_path / "bucket" / manifest.name_of(number)).write_bytes(b"unread")
    third, head = await restored(node, tmp_path)
    await (new := node("new")).catch_up(first)
    await new.settle()

    assert KEPT == await everything(third.journal) == await everything(new.journal)
    assert await first.head() == head == await new.head()
    assert 0 == (await new.report()).waiting


@pytest.mark.slow
@pytest.mark.parametrize("is_foreign", [False, True])
async def test_a_damaged_or_foreign_checkpoint_is_passed_over(memory_node, tmp_path, monkeypatch, is_foreign):
    """The manifests have everything."""
    first = await with_checkpoints(memory_node, monkeypatch)
    for number in manifest_checkpoints.numbers(first.bucket):
        (file := tmp_path / "bucket" / manifest.name_of(number, CHECKPOINTS)).unlink()
        if is_foreign:
            manifest.commit(first.bucket, ArchiveManifest(cluster="test", head=Head(number, "other")), CHECKPOINTS)
        else:
            file.write_bytes(b"rot")

    assert KEPT == await everything(await restored_journal(tmp_path))


def test_a_checkpoint_omits_only_cut_offs_that_others_include():
    """So it does not grow with the time for which retention has run."""
    included, *needed = (record_of(0, *cut) for cut in [(5, 1, IDS[1]), (5, 2, IDS[9]), (5, 3, IDS[2]), (6, 1, IDS[0])])
    needed.append(Record(0, IDS[7], "", term=ERASURE))
    manifests = (ArchiveManifest(cluster="test", head=Head(), removals=[record]) for record in (included, *needed))

    assert sorted(needed) == sorted(manifest_checkpoints.combined(manifests).removals)
