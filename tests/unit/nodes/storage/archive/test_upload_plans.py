"""What an upload takes and when, and that the bucket alone then restores the log up to its vector."""

import asyncio
import shutil

import pytest
from msgspec.structs import replace

from common import ids
from common.cluster.cluster_ids import ClusterId
from common.errors import DamagedError, StoreError
from common.protocol.cluster_identity import Certainty
from nodes.storage.archive import archiver, manifest, manifest_checkpoints, recent_messages_file, upload_plans
from nodes.storage.archive.archiver import LATE_S, POLL_S, ArchiveLimits, Archiver, ArchiveRole
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.archive.uploader import LIST_S, PAGE_S, REPAIR_S
from nodes.storage.maintenance.compaction.compactor import EXPIRED_S
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import claim_of_key, commit_own, expire
from tests.support.storage.uploads import ROOMY, spooled_text, uploader
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.archive.nodes import (
    GRACE_S,
    INTERVAL_S,
    archived_ids,
    objects,
    restored_journal,
    without_rewrites,
)
from tests.unit.nodes.storage.segments.journals import TINY, erase, everything, messages
from tests.unit.nodes.storage.tiers import SIZES, check_shows, holding, in_topic, keyed, sent

ENTRIES = messages(24)
A, B, C, D, E, F = ENTRIES[:6]
OTHER = "other"  # identifies the manifests of another uploader


def ids_of(*entries):
    return sorted(entry.id for entry in entries)


# Plans


async def plan(journal, settled, *, archived=None, quiet=(), only_full=False):
    """The next upload, and the ids that go into its objects."""

    def read(log):
        head = Head(1, vector=archived or {})
        upload = upload_plans.oldest(log, head, settled, journal.engine.sizes, quiet, spooled={}, only_full=only_full)
        readers = upload.readers if upload else []
        return upload, sorted(pair[0] for reader in readers for pair in reader.by_id("", "g", newest_first=False))

    return await journal.engine.in_background(read)


@pytest.mark.parametrize("unsealed", [[D], [D, E]], ids=["row", "block"])
async def test_an_upload_ends_before_the_first_record_that_is_unconfirmed_or_unsealed(unsealed):
    journal = await holding("files", sent(11, A, B, C))
    await journal.commit([sent(11, *unsealed, after=3)], None)
    last = 4 + len(unsealed)
    await journal.commit([sent(11, F, after=last - 1)], None)

    for settled, expected in [(2, [A, B]), (last, [A, B, C])]:
        upload, taken = await plan(journal, {11: settled})
        assert {11: len(expected)} == upload.vector
        assert ids_of(*expected) == taken
    upload, _ = await plan(journal, {11: last}, only_full=True)
    assert upload is None


async def test_an_upload_leaves_the_unconfirmed_records_in_a_file_of_several_origins():
    journal = await holding("blocks", sent(11, A, B), sent(12, C, D))
    await journal.engine.sealer.seal_all()
    assert 1 == len(journal.tables.folder.files)

    _, taken = await plan(journal, {11: 2, 12: 1})

    assert ids_of(A, B, C) == taken


@pytest.mark.slow
async def test_a_backlog_is_uploaded_in_limited_steps_the_oldest_first(monkeypatch):
    monkeypatch.setattr(upload_plans, "FAN_IN", 1)
    ranges = sent(12, A), sent(11, B, C), sent(12, D, after=1)
    journal = await holding("files", *ranges, sizes=SIZES._replace(segment_rows=2))
    upload, taken = await plan(journal, {11: 2, 12: 2}, only_full=True)

    assert {12: 1, 11: 1} == upload.vector
    assert ids_of(A, B) == taken
    upload, _ = await plan(journal, {12: 2})
    assert {12: 2} == upload.vector, "the records of the other origin are not confirmed"


async def test_the_spool_gets_the_files_blocks_and_rows_of_quiet_topics_up_to_the_vector():
    quiet = in_topic("quiet", B, C, D, E, F)
    journal = await holding("files", sent(11, A, quiet[0]))
    for part in (sent(11, *quiet[1:3], after=2), sent(11, quiet[3], after=4), sent(11, quiet[4], after=5)):
        await journal.commit([part], None)

    for settled in (3, 5):
        upload, taken = await plan(journal, {11: settled}, quiet={"quiet"})
        assert [A.id] == taken
        assert {11: list(sent(11, *quiet[: settled - 1], after=1).records)} == upload.spooled


async def test_the_spool_keeps_a_record_whose_message_this_node_holds_under_a_later_one():
    journal = await holding("rows", sent(12, A), sent(11, A))
    present = {11: list(sent(11, A).records)}

    async def collected(vector):
        return await journal.engine.in_background(
            lambda log: recent_messages_file.collect(log, vector, lambda _: True, present)
        )

    assert present == await collected({11: 1})
    assert {12} == (await collected({11: 1, 12: 1})).keys()


async def test_the_spool_keeps_what_a_damaged_file_may_hold_unless_it_is_removed():
    spooled = sent(11, *in_topic("quiet", A, B, C))
    journal = await holding("files", spooled)
    (damaged,) = journal.tables.folder.files
    await commit_own(journal, [record_of(0, 11, 1, A.id, "quiet"), *await journal.plan_erasure(B.id)])

    def collect(log):
        return recent_messages_file.collect(log, {11: 3}, lambda _: True, {11: list(spooled.records)}, [damaged])

    assert {11: [spooled.records[2]]} == await journal.engine.in_background(collect)


async def test_a_spooled_copy_that_this_node_lacks_stays_until_a_cutoff_explains_that():
    """Of its own messages, only those beyond the vector are added."""
    outdated, covered, foreign, ahead = in_topic("_own", A, B, C, D)
    journal = await holding("rows", sent(11, covered, ahead), sent(12, record_of(0, 13, 1, A.id, "_own")))
    present = {recent_messages_file.AHEAD: list(sent(13, outdated, foreign).records)}
    records = await journal.engine.in_background(
        lambda log: recent_messages_file.collect_ahead(log, {11: 1}, present, ())
    )

    assert ids_of(foreign, ahead) == ids_of(*records)


# Times


@pytest.mark.slow
async def test_a_few_messages_are_uploaded_when_the_interval_ends_and_they_have_settled(memory_node, tmp_path):
    first = await uploader(memory_node, [A], local_bytes=ROOMY, settle_s=3)
    await first.journal.commit([sent(11, B, after=1)], None)
    first.now_s = INTERVAL_S - 3
    await first.rounds()
    assert INTERVAL_S - 3 == (await first.report()).lag_s
    assert [A.id] == archived_ids(tmp_path)

    await first.journal.commit([sent(11, C, after=2)], None)
    first.now_s = INTERVAL_S
    with without_rewrites():
        await first.rounds()
    assert ids_of(A, B) == archived_ids(tmp_path)
    assert first.now_ms() - 3_000 == (await first.head()).until_ms


@pytest.mark.slow
async def test_files_that_take_half_of_the_local_limit_are_uploaded_early(memory_node, tmp_path, monkeypatch):
    monkeypatch.setattr(archiver, "SMALL_BYTES", 0)
    first = await uploader(memory_node, [A], local_bytes=1_000)
    await first.journal.commit([sent(11, B, after=1)], None)
    await first.journal.engine.sealer.seal_all()
    await first.rounds()

    assert B.id in archived_ids(tmp_path)


@pytest.mark.slow
async def test_a_node_that_does_not_seal_uploads_nothing_and_says_so_when_that_is_late(memory_node):
    first = await uploader(memory_node, [A])
    await first.journal.commit([sent(11, B, after=1)], None)
    await first.journal.engine.sealer.seal_all()
    first.journal.maintenance.sealing = False
    first.now_s = INTERVAL_S + LATE_S
    await first.rounds()
    assert "" == (await first.report()).problem
    first.now_s += 1
    assert "does not seal" in (await first.report()).problem
    assert 1 == (await first.head()).number


@pytest.mark.slow
async def test_an_upload_of_a_node_that_is_not_in_sync_does_not_claim_to_be_complete(memory_node):
    first = memory_node("first", leads=True)
    first.is_in_sync = False
    await first.journal.commit([sent(11, A)], None)
    await first.archiver.flush()

    assert {11: 1} == (await first.head()).vector
    assert 0 == (await first.head()).until_ms


@pytest.mark.slow
async def test_one_expired_message_among_many_leaves_the_bucket_within_an_hour(memory_node, tmp_path):
    first = await uploader(memory_node, ENTRIES[:10])
    await expire(first.journal, A.id)
    await first.settle()
    assert A.id in archived_ids(tmp_path)
    first.now_s += EXPIRED_S
    await first.settle()
    assert ids_of(*ENTRIES[1:10]) == archived_ids(tmp_path)


@in_virtual_time
async def test_a_running_archiver_uploads_publishes_an_erasure_early_and_makes_checkpoints(memory_node, monkeypatch):
    monkeypatch.setattr(manifest_checkpoints, "LEAST_MANIFESTS", 1)
    first = memory_node("first")
    await first.journal.commit([sent(11, A)], None)
    role = ArchiveRole(is_in_sync=lambda: True, leads=lambda _vector: asyncio.sleep(0, result=True))
    limits = ArchiveLimits(ROOMY, INTERVAL_S, settle_s=0)
    running = asyncio.create_task(
        Archiver(first.journal, first.bucket, limits, role, clock=asyncio.get_running_loop().time).run()
    )
    await asyncio.sleep(POLL_S + 1)
    assert [1] == manifest_checkpoints.numbers(first.bucket)

    await erase(first.journal, [A])
    await asyncio.sleep(1)
    assert [A.id] == ids_of(*manifest.require(first.bucket, "test", 2).removals)
    running.cancel()


# Faults


def lose_next_manifest(one, head):
    """Let another uploader create the manifest after `head` just before this node does."""

    def overtake(name):
        if name.startswith(manifest.MANIFESTS):
            winner = ArchiveManifest(cluster="test", head=replace(head, number=head.number + 1, token=OTHER))
            manifest.commit(Bucket(one.url), winner)

    one.bucket.before_create = overtake


@pytest.mark.slow
async def test_the_object_of_an_upload_that_has_lost_its_manifest_is_deleted(memory_node, tmp_path):
    first = await uploader(memory_node, [A])
    await first.journal.commit([sent(11, B, after=1)], None)
    lose_next_manifest(first, await first.head())
    with without_rewrites():
        await first.settle()

    assert ids_of(A, B) == archived_ids(tmp_path)


async def test_a_sweep_creates_a_manifest_before_it_deletes_and_lists_the_bucket_page_by_page(
    memory_node, tmp_path, monkeypatch
):
    """A paused uploader could otherwise still list an orphan."""
    for module in ("bucket", "uploader"):
        monkeypatch.setattr(f"nodes.storage.archive.{module}.PAGE_NAMES", 1)
    first = await uploader(memory_node, [A])
    listed = objects(tmp_path)
    for index in (1, 2):
        first.bucket.create(manifest.object_name(2, index, listed[0].read_bytes()), listed[0].read_bytes())
    first.open()
    for _ in range(3 + GRACE_S // int(PAGE_S)):
        await first.rounds()
        first.now_s += PAGE_S

    assert listed == objects(tmp_path)
    assert 3 == (await first.head()).number


@pytest.mark.slow
async def test_a_node_that_takes_over_again_lists_the_bucket_at_once(memory_node, tmp_path):
    first = await uploader(memory_node, [A])
    first.leads = False
    await first.rounds()
    content = objects(tmp_path)[0].read_bytes()
    first.bucket.create(manifest.object_name(2, 0, content), content)
    first.leads = True
    await first.settle()

    assert first.now_s < LIST_S
    assert 1 == len(objects(tmp_path))


async def test_an_object_that_the_store_has_damaged_is_never_listed(memory_node):
    first = memory_node("first", leads=True)
    await first.journal.commit([sent(11, A)], None)
    first.bucket.before_create = lambda name: name.startswith("history") and Bucket(first.url).create(name, b"rot")
    with pytest.raises(DamagedError):
        await first.archiver.flush()

    assert [] == manifest.numbers(first.bucket)


async def test_an_archiver_refuses_a_store_that_overwrites(memory_node):
    first = memory_node("first", leads=True)
    first.bucket.create = lambda *_, **__: True
    with pytest.raises(StoreError, match="ignores conditional puts"):
        await first.archiver.step()


async def test_a_replaced_archive_is_refused_by_a_node_whose_messages_have_moved_into_the_old_one(
    memory_node, tmp_path
):
    """It has as many manifests. A node that has adopted nothing goes on with it."""
    first, second = await uploader(memory_node, [A]), memory_node("second")
    await second.rounds()
    head = await first.head()
    (tmp_path / "bucket" / manifest.name_of(head.number)).unlink()
    manifest.commit(first.bucket, ArchiveManifest(cluster="test", head=replace(head, token=OTHER)))

    with pytest.raises(StoreError, match="is not the archive"):
        await first.archiver.step()
    await second.rounds()
    assert OTHER == (await second.head()).token


@pytest.mark.slow
async def test_uploads_wait_for_the_repair_of_a_file_and_then_go_on_without_claiming_to_be_complete(
    memory_node, tmp_path
):
    first = memory_node("first", leads=True)
    await first.journal.commit([sent(11, A)], None)
    await first.journal.engine.sealer.seal_all()
    first.tables.folder.files.clear()
    await first.journal.repairs.verify()
    await first.journal.commit([sent(11, B, after=1)], None)

    for first.now_s, archived in [(0, []), (REPAIR_S - 1, []), (REPAIR_S, [B.id])]:
        with pytest.raises(DamagedError):
            await first.archiver.flush()
        assert archived == archived_ids(tmp_path)
    assert 0 == (await first.head()).until_ms


# The spool


async def with_spool(memory_node, quiet):
    """An uploader that has put some messages into the spool, beside a full segment."""
    sizes = TINY._replace(segment_rows=8)
    first = await uploader(memory_node, [ENTRIES[15]], local_bytes=ROOMY, sizes=sizes)
    first.now_s += 1
    await first.journal.commit([sent(11, *quiet, *ENTRIES[16:], after=1)], None)
    await first.journal.engine.sealer.seal_all([""])
    with without_rewrites():
        await first.rounds()
    return first


@pytest.mark.slow
async def test_an_erased_message_leaves_the_spool_and_the_others_get_an_object_when_they_are_overdue(
    memory_node, tmp_path
):
    first = await with_spool(memory_node, in_topic("quiet", A, B))
    await first.rounds()
    await erase(first.journal, [A])
    await first.rounds()
    first.now_s += GRACE_S
    await first.rounds()
    assert A.id not in spooled_text(tmp_path)
    assert B.id in spooled_text(tmp_path)

    first.now_s = INTERVAL_S
    await first.rounds()
    assert B.id in archived_ids(tmp_path)
    assert not (await first.head()).spool


async def test_a_sweep_leaves_the_spool_and_a_lost_one_fails_restores_until_it_is_replaced(memory_node, tmp_path):
    first = await with_spool(memory_node, quiet := in_topic("quiet", A))
    head = await first.head()
    first.open()
    with without_rewrites():
        await first.rounds()
        first.now_s += GRACE_S
        await first.rounds()
    assert A.id in spooled_text(tmp_path)
    assert head == await first.head()

    shutil.rmtree(tmp_path / "bucket" / "spool")
    with pytest.raises(StoreError, match="missing"):
        await restored_journal(tmp_path)
    first.open()
    await first.rounds()
    assert [*quiet, *ENTRIES[15:]] == await everything(await restored_journal(tmp_path))


async def test_the_cutoff_of_a_compaction_reaches_the_bucket_together_with_its_copies(memory_node, tmp_path):
    """An erasure causes the manifest, long before the next upload."""
    original, copy = in_topic("_own", A, C)
    first = await uploader(memory_node, [original, B], local_bytes=ROOMY)
    await first.journal.commit([sent(11, copy, record_of(0, 11, 1, A.id, "_own"), after=2)], None)
    await erase(first.journal, [B])
    with without_rewrites():
        await first.rounds()

    assert [copy] == await everything(await restored_journal(tmp_path))


# Restores


@pytest.mark.slow
async def test_a_restore_has_the_later_upload_of_each_message_and_merges_twins_again(memory_node, tmp_path):
    """D got a key after its upload, and E was merged into a lower id. The first two objects only touch at D."""
    twin = E._replace(id=C.id)
    first = memory_node("first", leads=True)
    uploaded = [sent(11, D, keyed(E)), sent(12, A, keyed(D, "d")), sent(13, B, keyed(twin))]
    with without_rewrites():
        for part in uploaded:
            await first.journal.commit([part], None)
            await first.archiver.flush()
    journal = await restored_journal(tmp_path)

    await check_shows(journal, [A, B, twin, D])
    stored = await journal.engine.look_up(lambda log: log.get([D.id]))
    assert "d" == stored[D.id].record.key


@pytest.mark.slow
async def test_a_restore_prefers_the_spool_to_an_object(memory_node, tmp_path):
    (quiet,) = in_topic("quiet", A)
    first = await uploader(memory_node, [quiet], local_bytes=ROOMY, sizes=TINY._replace(segment_rows=4))
    await first.journal.commit([sent(11, keyed(quiet), B, C, D, E, after=1)], None)
    await first.journal.engine.compactor.settle()
    await first.journal.engine.sealer.seal_all([""])
    await first.rounds()
    assert A.id in spooled_text(tmp_path)

    await check_shows(await restored_journal(tmp_path), [quiet, B, C, D, E])


@pytest.mark.slow
async def test_a_restore_knows_the_family_of_its_cluster_and_the_keys_that_have_not_expired(memory_node, tmp_path):
    """A bucket without a manifest is no empty log."""
    with pytest.raises(StoreError, match="has no manifest"):
        await restored_journal(tmp_path)
    first, ancient = memory_node("first", leads=True), A._replace(id=ids.first_id(1_000))
    await first.journal.cluster.store_cluster_id(ClusterId("a" * 16, Certainty.FINAL))
    await first.journal.commit([sent(11, keyed(ancient, "old")), sent(12, keyed(B), arrived_ms=ids.now_ms())], None)
    await first.archiver.flush()
    journal = await restored_journal(tmp_path)

    assert ClusterId("a" * 16, Certainty.COPIED) == journal.cluster.cluster_id
    assert (await claim_of_key(journal, "key")).matches(B)
    assert await claim_of_key(journal, "old") is None
