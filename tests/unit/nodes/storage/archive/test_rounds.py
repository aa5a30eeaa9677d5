"""Single decisions of the archiver and the uploader, each with a handful of messages."""

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.archive import local_segment_copies, manifest
from nodes.storage.archive.archiver import BEHIND_S
from nodes.storage.archive.uploader import LIST_S
from tests.support.nodes.journals import commit_own, range_of
from tests.support.storage.uploads import ENTRIES, ROOMY, uploader
from tests.unit.nodes.storage.archive.nodes import GRACE_S, archived_ids, objects, restored_journal, without_rewrites
from tests.unit.nodes.storage.segments.journals import erase, everything, messages

IDS = [message.id for message in ENTRIES]


async def test_only_the_leader_uploads_and_then_only_a_full_segment_until_the_interval_ends(memory_node, tmp_path):
    first = memory_node("first", local_bytes=ROOMY)
    entries = messages(21)
    await first.journal.commit([range_of(entries[:1])], None)
    await first.archiver.step()
    assert [] == objects(tmp_path)
    assert 1 == (await first.report()).waiting

    async def archived_after_a_round():
        await first.journal.engine.sealer.seal_all()
        await first.rounds()
        return (await first.report()).messages

    first.leads = True
    assert 1 == await archived_after_a_round()
    await first.journal.commit([range_of(entries[1:20], after=1)], None)
    assert 1 == await archived_after_a_round()
    await first.journal.commit([range_of(entries[20:], after=20)], None)
    assert 21 == await archived_after_a_round()


async def test_an_erasure_is_published_at_once_and_its_old_object_stays_for_the_grace_period(memory_node, tmp_path):
    first = await uploader(memory_node)
    (old,) = objects(tmp_path)
    await erase(first.journal, ENTRIES[1:2])
    first.leads = False
    await first.archiver.step()
    first.now_s += BEHIND_S + 1
    await first.archiver.step()
    assert "does not upload" in (await first.report()).problem

    first.leads = True
    await first.archiver.flush()
    assert "" == (await first.report()).problem
    first.now_s += GRACE_S - 1
    await first.archiver.flush()
    assert old.exists()
    first.now_s += 1
    await first.archiver.flush()
    assert [IDS[0], IDS[2]] == archived_ids(tmp_path)


@pytest.mark.slow
async def test_a_sweep_deletes_orphans_and_leaves_foreign_files(memory_node, tmp_path):
    first = await uploader(memory_node)
    (listed,) = objects(tmp_path)
    first.bucket.create(manifest.object_name(1, 7, listed.read_bytes()), listed.read_bytes())
    first.bucket.create("history/notes.txt", b"foreign")
    first.now_s += LIST_S
    await first.settle()
    assert [listed.name, "notes.txt"] == [file.name for file in objects(tmp_path)]


async def test_a_node_that_lacks_archived_records_does_not_upload_and_says_so(memory_node, tmp_path):
    """Not even its erasures, because it may belong to another cluster of the same name."""
    first = await uploader(memory_node)
    second = memory_node("second", leads=True)
    await second.journal.commit([range_of(messages(5)[3:], origin=12)], None)
    await erase(second.journal, messages(5)[4:])
    await second.archiver.flush()
    assert IDS == archived_ids(tmp_path)
    assert (await first.head()).number == manifest.numbers(second.bucket)[-1]
    assert "" == (await second.report()).problem
    second.now_s += BEHIND_S + 1
    assert "has records that this node lacks" in (await second.report()).problem


async def test_a_failure_of_the_bucket_is_reported_until_a_round_succeeds(memory_node, logged):
    first = memory_node("first")
    first.bucket.requests_left = 0
    for _ in range(2):
        with pytest.raises(StoreError):
            await first.archiver.step()
    assert "the bucket is away" == (await first.report()).problem
    assert 1 == sum(line["event"] == "the archive cannot be used" for line in logged)
    first.bucket.requests_left = float("inf")
    await first.archiver.step()
    assert "" == (await first.report()).problem


@pytest.mark.slow
async def test_a_large_topic_loses_its_oldest_copies_until_it_fits_into_what_a_small_one_leaves(memory_node):
    small = ENTRIES[0]._replace(topic="small")
    with without_rewrites():
        first = await uploader(memory_node, [small, *messages(61)[1:]], local_bytes=ROOMY)
    segments = first.journal.engine.segments
    sizes = segments.copies()
    (of_small,) = (name for name in sizes if "small" in name)
    *_, second_newest, newest = sorted(sizes.keys() - {of_small})

    for kept in ({of_small, second_newest, newest}, {of_small, newest}):
        limit_bytes = sum(sizes[name] for name in kept)
        await local_segment_copies.trim(first.journal.engine, first.bucket, limit_bytes)
        assert kept == segments.copies().keys()
        assert limit_bytes == (await first.report()).copied_bytes


@pytest.mark.parametrize(("sizes", "share"), [([10, 100], 50), ([100, 10, 20], 30), ([100, 100], 30)])
def test_large_topics_share_equally_what_the_small_ones_leave(sizes, share):
    assert share == local_segment_copies._fair_share(sizes, 60)


async def test_a_copy_repairs_its_object_before_a_trim_and_the_newest_returns_if_there_is_room(memory_node, tmp_path):
    first = await uploader(memory_node, local_bytes=ROOMY)
    (file,) = objects(tmp_path)
    intact = file.read_bytes()
    file.write_bytes(intact[::-1])
    await local_segment_copies.trim(first.journal.engine, first.bucket, 0)
    assert intact == file.read_bytes()
    assert 0 == first.local_bytes()

    await local_segment_copies.trim(first.journal.engine, first.bucket, len(intact))
    assert len(intact) == first.local_bytes()


async def test_a_lost_object_is_reported_until_it_is_put_back(node, tmp_path):
    first = await uploader(node)
    (file,) = objects(tmp_path)
    file.rename(tmp_path / "away")
    first.open()
    with pytest.raises(StoreError, match="missing"):
        await everything(first.journal)
    with pytest.raises(DamagedError):
        await first.archiver.flush()
    report = await first.report()
    assert 1 == report.damaged_objects
    assert file.name in report.problem

    (tmp_path / "away").rename(file)
    await first.archiver.flush()
    assert 0 == (await first.report()).damaged_objects
    assert ENTRIES == await everything(first.journal)


async def test_the_objects_of_an_internal_topic_stay_while_a_node_is_away(memory_node, tmp_path):
    """That node may have missed a compaction, and would then lack the copies."""
    entries = [message._replace(topic="_alerts") for message in ENTRIES]
    first = await uploader(memory_node, entries)
    assert 0 == (await first.report()).messages
    assert {"_alerts": (3, 0)} == await first.journal.topic_growth(0), "objects take no room on the disk"
    await commit_own(first.journal, await first.journal.plan_cutoffs(IDS[-1], topic="_alerts"))
    first.has_all_peers = False
    await first.settle()
    assert IDS == archived_ids(tmp_path)
    first.has_all_peers = True
    await first.settle()
    assert [] == objects(tmp_path)


@pytest.mark.slow
async def test_a_restore_has_spooled_messages_and_applies_erasures_that_no_object_shows_yet(memory_node, tmp_path):
    """A quiet topic beside a full segment gets no object. The restore needs all objects."""
    entries = messages(22)
    quiet = entries[-1]._replace(topic="quiet")
    first = await uploader(memory_node, entries[:1], local_bytes=ROOMY)
    await first.journal.commit([range_of([quiet, *entries[1:-1]], after=1)], None)
    await first.journal.engine.sealer.seal_all([""])
    with without_rewrites():
        await first.rounds()
        await erase(first.journal, entries[1:2])
        await first.archiver.step()
    assert quiet.id not in archived_ids(tmp_path)

    journal = await restored_journal(tmp_path)
    assert [entries[0], *entries[2:-1], quiet] == await everything(journal)

    objects(tmp_path)[0].unlink()
    with pytest.raises(StoreError, match="is missing"):
        await restored_journal(tmp_path)
