"""A node shows the same messages before and after it has adopted an object, whatever it holds of them."""

from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

from common.errors import DamagedError, StoreError
from nodes.storage.archive import archiver, local_segment_copies
from nodes.storage.archive.archiver import BEHIND_S
from nodes.storage.archive.uploader import Uploader
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier
from nodes.storage.value_types import Range
from nodes.storage.write.retention import record_of
from tests.support.nodes.entries import bare
from tests.support.nodes.journals import check_journal
from tests.support.storage.uploads import ROOMY, uploader
from tests.unit.nodes.storage.archive.nodes import GRACE_S, archived_ids, objects, without_rewrites
from tests.unit.nodes.storage.segments.journals import erase, everything, messages
from tests.unit.nodes.storage.tiers import SIZES, check_settles_to, check_shows, keyed, sent

A, B, C, D, E = messages(5)


@pytest.fixture
def without_merges(monkeypatch):
    monkeypatch.setattr(Uploader, "merge", AsyncMock(return_value=False))


async def following(memory_node, *ranges, **options):
    """A node that has committed some ranges, and has not looked at the bucket yet."""
    second = memory_node("second", **options)
    for part in ranges:
        await second.journal.commit([part], None)
    return second


@pytest.mark.slow
@pytest.mark.usefixtures("without_merges")
async def test_an_object_brings_back_no_message_that_is_erased_merged_or_expired_here(memory_node, tmp_path):
    """The erased text leaves the bucket when this node uploads. A merged one stays, because others may need it."""
    original, expired, erased, twin, *kept = messages(30)  # so many that only the erasure makes a rewrite due
    twin = original._replace(id=twin.id)
    upload = sent(11, expired, erased, keyed(twin), *kept)
    first = memory_node("first", leads=True, sizes=SIZES)
    await first.journal.commit([upload], None)
    await first.archiver.flush()
    second = await following(
        memory_node, upload, sent(12, keyed(original), record_of(0, 11, 1, expired.id)), sizes=SIZES
    )
    await erase(second.journal, [erased])
    await second.rounds()

    await check_shows(second.journal, [original, *kept])
    assert len(kept) == (await second.report()).messages
    await check_journal(second.journal)
    second.leads = True
    await second.settle()
    assert erased.id not in archived_ids(tmp_path)
    assert twin.id in archived_ids(tmp_path)


async def test_a_node_keeps_its_own_version_of_an_id_and_the_records_of_both_origins(memory_node):
    """It has A with another text, B with a key, C in another topic, and D under another record. E is the same."""
    await uploader(memory_node, [A, B, C, D, E])
    own = [A._replace(msg="other"), keyed(B), C._replace(topic="app"), D]
    second = await following(memory_node, sent(12, *own), sent(11, A, B, C, D, E))
    await second.journal.engine.sealer.seal_all()
    await second.rounds()

    await check_shows(second.journal, [own[0], B, own[2], D, E])
    assert 2 == (await second.report()).messages
    assert sent(12, *own) == await second.journal.load(12, 0, 4)
    assert sent(11, D, E, after=3) == await second.journal.load(11, 3, 5)
    await check_journal(second.journal)


async def test_an_object_takes_over_its_part_of_a_block_and_followers_learn_which_numbers_are_gone(memory_node):
    await uploader(memory_node, [A, B])
    second = await following(memory_node, sent(11, A, B, C), sizes=SIZES)
    await second.rounds()

    await check_shows(second.journal, [A, B, C])
    assert 1 == (await second.report()).waiting
    assert [C] == bare((await second.journal.arrivals(2, 3))[0])
    with pytest.raises(StoreError, match="archived"):
        await second.journal.arrivals(1, 3)


@pytest.mark.slow
async def test_an_object_takes_over_a_sealed_message_whose_repetition_is_not_resolved_yet(memory_node):
    await uploader(memory_node, [A, B])
    second = await following(memory_node, sent(11, A, B))
    await second.journal.engine.sealer.seal_all()
    await second.journal.commit([sent(12, A)], None)
    await second.rounds()

    assert 2 == (await second.report()).messages
    await check_shows(second.journal, [A, B])
    await check_settles_to(second.journal, [A, B])


async def test_an_object_waits_until_the_node_has_had_all_of_its_records_for_a_while_and_seals(memory_node):
    await uploader(memory_node, [A, B])
    second = await following(memory_node, sent(11, A), settle_s=3)
    await second.archiver.flush()
    assert [A] == await everything(second.journal)

    await second.journal.commit([sent(11, B, after=1)], None)
    for second.now_s, second.journal.maintenance.sealing, archived in [(9, True, 0), (12, False, 0), (12, True, 2)]:
        await second.rounds()
        assert archived == (await second.report()).messages


async def with_missed_erasure(memory_node, **options):
    """Two nodes that have adopted an object. The first has then replaced it, for an erasure that the second lacks."""
    first = await uploader(memory_node, [A, B])
    second = await following(memory_node, sent(11, A, B), **options)
    await second.rounds()
    await erase(first.journal, [A])
    await first.archiver.flush()
    return first, second


async def test_a_replaced_object_is_kept_for_a_while_if_the_node_lacks_its_erasure(memory_node):
    """Then the node follows the archive, and reports that until it has the erasure."""
    first, second = await with_missed_erasure(memory_node)
    for second.now_s, shown in [(0, [A, B]), (GRACE_S - 1, [A, B]), (GRACE_S, [B])]:
        await second.rounds()
        assert shown == await everything(second.journal)

    second.now_s += BEHIND_S + 1
    await second.rounds()
    assert "without this node" in (await second.report()).problem
    await second.catch_up(first)
    await second.rounds()
    assert "" == (await second.report()).problem


async def test_a_node_that_only_lacks_new_messages_does_not_take_a_merge_for_a_removal(memory_node):
    """While it could not use the bucket, the merged objects were deleted."""
    with without_rewrites():
        first = await uploader(memory_node, [A, C])
        await first.journal.commit([sent(11, B, D, after=2)], None)
        await first.archiver.flush()
    second = await following(memory_node, sent(11, A, C, B, D))
    await second.rounds()
    await first.settle()
    with without_rewrites():
        await first.journal.commit([sent(11, E, after=4)], None)
        await first.archiver.flush()

    with capture_logs() as logs:
        for second.now_s in (0, GRACE_S, GRACE_S + BEHIND_S + 1):
            await second.rounds()

    assert [A, B, C, D] == await everything(second.journal)
    assert [] == [entry["event"] for entry in logs]
    assert "has records that this node lacks" in (await second.report()).problem


async def test_a_late_message_is_not_reported_as_removed_while_the_bucket_is_away(memory_node):
    """It may be a duplicate of an archived one, which cannot be looked up then."""
    node = await uploader(memory_node, [A, C])
    node.open()  # empties the caches
    node.bucket.requests_left = 0
    await node.journal.commit([sent(12, B)], None)

    with capture_logs() as logs:
        await node.journal.engine.compactor._settle_what_is_readable()

    [warning] = logs
    assert "duplicates" in warning["event"]
    assert "the bucket is away" in warning["reason"]


@pytest.mark.slow
async def test_a_node_that_finds_a_replaced_object_deleted_goes_on_with_its_successor_at_once(memory_node):
    first, second = await with_missed_erasure(memory_node)
    await first.settle()
    second.open()
    with pytest.raises(StoreError, match="missing"):
        await everything(second.journal)
    await second.archiver.step()

    assert [B] == await everything(second.journal)
    assert 0 == (await second.report()).damaged_objects


@pytest.mark.parametrize("has_read_manifest", [False, True])
async def test_a_copy_with_an_erased_message_is_not_put_back_and_leaves_the_disk(
    memory_node, tmp_path, has_read_manifest
):
    first, second = await with_missed_erasure(memory_node, local_bytes=ROOMY)
    if has_read_manifest:
        await second.rounds()
    await first.settle()
    await local_segment_copies.trim(second.journal.engine, second.bucket, 0)
    assert [B.id] == archived_ids(tmp_path)

    await second.catch_up(first)
    await second.archiver.flush()
    assert objects(tmp_path)[0].stat().st_size == second.local_bytes()


async def test_an_uploader_keeps_the_messages_of_an_object_that_it_cannot_adopt_and_uploads_only_others(
    memory_node, tmp_path
):
    await uploader(memory_node, [A, B])
    (lost,) = objects(tmp_path)
    lost.rename(tmp_path / "away")
    second = await following(memory_node, sent(11, A, B, C), leads=True)
    with pytest.raises(DamagedError):
        await second.archiver.flush()
    assert [C.id] == archived_ids(tmp_path)
    assert [A, B, C] == await everything(second.journal)

    (tmp_path / "away").rename(lost)
    await second.archiver.flush()
    assert 0 == (await second.report()).waiting


@pytest.mark.slow
@pytest.mark.usefixtures("without_merges")
async def test_a_message_that_was_uploaded_again_with_a_key_is_shown_once_after_its_first_object_is_rewritten(
    memory_node,
):
    first = await uploader(memory_node, [A, B, C])
    await first.journal.commit([sent(12, keyed(A))], None)
    await first.archiver.flush()
    await erase(first.journal, [B])
    await first.archiver.flush()

    await check_shows(first.journal, [A, C])
    assert "key" == (await first.journal.load(11, 0, 1)).records[0].key


async def test_a_replaced_object_stays_in_the_bucket_while_its_successor_is_damaged(memory_node, tmp_path):
    """It is the only readable copy of its other messages."""
    first, second = await with_missed_erasure(memory_node)
    old, successor = objects(tmp_path)
    successor.write_bytes(b"rot")
    await second.catch_up(first)
    second.leads = True
    for second.now_s in (0, GRACE_S):
        with pytest.raises(DamagedError):
            await second.archiver.flush()

    assert old.exists()
    assert [B] == await everything(second.journal)


def adopted(node):
    return list(catalog.in_tier(node.tables.connection, Tier.OBJECT))


async def test_an_object_inherits_the_arrival_the_erasures_and_the_indexed_keys_of_what_it_takes_over(memory_node):
    """A node that has no file with a message has not indexed its key."""
    upload = sent(11, keyed(A), B, C)
    first = memory_node("first", leads=True)
    await first.journal.commit([upload], None)
    await first.archiver.flush()
    second = await following(memory_node, upload, sent(12, E))
    await second.journal.engine.sealer.seal_all()
    await second.rounds()
    (whole,) = adopted(second)
    assert 3 == whole.newest_arrival
    assert whole.has_claims
    assert not whole.urgent

    third = await following(memory_node, Range(11, 0, 3, upload.records[1:]))
    await erase(third.journal, [B])
    await third.rounds()
    (partial,) = adopted(third)
    assert partial.urgent
    assert not partial.has_claims
    assert [A, C] == await everything(third.journal)


@pytest.mark.slow
async def test_a_message_that_two_nodes_have_stored_in_different_terms_is_taken_over(memory_node):
    await uploader(memory_node, [A])
    second = await following(memory_node, sent(12, A, term=2), sent(11, A))
    await second.rounds()

    assert 0 == (await second.report()).waiting
    assert [A] == await everything(second.journal)


async def test_a_file_that_spans_an_object_but_shares_no_id_with_it_keeps_its_messages(memory_node):
    await uploader(memory_node, [B, D])
    second = await following(memory_node, sent(12, A, E))
    for part in (sent(13, C), sent(11, B, D)):
        await second.journal.engine.sealer.seal_all()
        await second.journal.commit([part], None)
    await second.rounds()

    assert 3 == (await second.report()).waiting
    assert [A, B, C, D, E] == await everything(second.journal)


async def test_a_node_that_has_missed_the_uploads_adopts_their_merged_objects_from_its_file(memory_node, monkeypatch):
    """Each object is downloaded in a wave of its own, and gets a copy."""
    monkeypatch.setattr(archiver, "WAVE_BYTES", 1)
    sizes = SIZES._replace(segment_rows=2, large_parts=1)
    first = await uploader(memory_node, [A, C], sizes=sizes)
    await first.journal.commit([sent(11, B, D, after=2)], None)
    await first.archiver.flush()
    second = await following(memory_node, sent(11, A, C, B, D, E), local_bytes=ROOMY)
    await second.journal.engine.sealer.seal_all()
    await second.rounds()

    assert [B.id, D.id] == sorted(segment.last_id for segment in adopted(second))
    assert {segment.name for segment in adopted(second)} == second.journal.engine.segments.copies().keys()
    await check_shows(second.journal, [A, B, C, D, E])


async def test_a_failure_of_the_bucket_during_an_adoption_ends_the_round_before_any_upload(
    memory_node, tmp_path, monkeypatch
):
    await uploader(memory_node, [A])
    second = await following(memory_node, sent(11, A, B), leads=True)
    monkeypatch.setattr(local_segment_copies, "read", AsyncMock(side_effect=StoreError("away")))
    with pytest.raises(StoreError, match="away"):
        await second.archiver.flush()

    assert [A.id] == archived_ids(tmp_path)
