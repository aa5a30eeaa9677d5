"""The uploader's jobs one by one, and what an upload and a spool take from a journal."""

from functools import partial
from unittest.mock import AsyncMock

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.archive import (
    local_segment_copies,
    manifest,
    manifest_state,
    recent_messages_file,
    upload_plans,
    uploader,
)
from nodes.storage.archive.manifest import FORMAT, TOPICS_FORMAT, Head, Slot
from nodes.storage.archive.manifest_state import PendingSlot
from nodes.storage.archive.recent_messages_file import AHEAD, Unarchived
from nodes.storage.archive.uploader import LIST_S, PAGE_S, REPAIR_S
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.compaction.old_index_upgrades import UnindexedSegments
from nodes.storage.maintenance.throttling import LargeMergePace, RewritePace
from nodes.storage.segments.catalog import HISTORY, Span
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import commit_own
from tests.support.storage.archived_logs import numbered
from tests.support.storage.merge_plans import NO_LARGE, PAIRS, add, listing, names
from tests.support.storage.uploads import FIRST, uploader_of
from tests.unit.nodes.storage.archive.nodes import GRACE_S
from tests.unit.nodes.storage.segments.entries import as_object, entry, neighbours
from tests.unit.nodes.storage.segments.journals import erase, messages
from tests.unit.nodes.storage.tiers import SIZES, holding, in_topic, sent

A, B, C, D, E = messages(5)


def orphan_in(node, index=0):
    node.bucket.create(name := manifest.object_name(1, index, b"orphan") + ".partial", b"orphan")
    return name


def ids_by_origin(spooled):
    return {origin: [record.id for record in records] for origin, records in spooled.items()}


# Sweeping and publishing


async def test_an_orphan_is_fenced_off_by_one_manifest_and_deleted_once_after_the_grace_period(memory_node):
    first = memory_node("first")
    name, jobs = orphan_in(first), uploader_of(first)
    assert await jobs.sweep()
    first.now_s = GRACE_S - 1
    jobs.replaced([name])  # A repeated note does not prolong the period.
    assert not await jobs.sweep()
    assert [name] == first.bucket.names(HISTORY)

    first.now_s = GRACE_S
    await jobs.sweep()
    assert [] == first.bucket.names(HISTORY)
    assert [2] == manifest.numbers(first.bucket)
    first.bucket.requests_left = 0
    assert not await jobs.sweep()


async def test_an_orphan_stays_if_another_node_has_created_the_next_manifest(memory_node):
    """That manifest may list it."""
    first = memory_node("first")
    name, jobs = orphan_in(first), uploader_of(first)
    manifest.commit(first.bucket, numbered(2))
    for first.now_s in (0, GRACE_S):
        assert await jobs.sweep()

    assert [name] == first.bucket.names(HISTORY)
    assert FIRST == jobs.head


async def test_nothing_is_swept_or_published_before_the_first_manifest(memory_node):
    first = memory_node("first")
    await first.journal.commit([sent(11, A)], None)
    await erase(first.journal, [A])
    orphan_in(first)
    jobs = uploader_of(first, Head())
    first.bucket.requests_left = 0

    assert not await jobs.sweep()
    assert not await jobs.publish()
    assert not await jobs.rewrite()


async def test_a_node_that_leads_again_lists_the_bucket_and_begins_the_grace_period_anew(memory_node):
    first = memory_node("first")
    name, jobs = orphan_in(first), uploader_of(first)
    await jobs.sweep()
    jobs.step_down()
    first.now_s = GRACE_S

    assert await jobs.sweep()
    assert not await jobs.sweep()
    assert [name] == first.bucket.names(HISTORY)


async def test_the_bucket_is_listed_with_a_short_pause_after_each_full_page_and_a_long_one_at_its_end(
    memory_node, monkeypatch
):
    monkeypatch.setattr(uploader, "PAGE_NAMES", 1)
    first = memory_node("first")
    orphan_in(first)
    first.bucket.create(recent_messages_file.new_name(1, b"spool") + ".partial", b"spool")
    jobs = uploader_of(first)
    for first.now_s, finds in [(0, True), (PAGE_S - 1, False), (PAGE_S, True), (2 * PAGE_S, False)]:
        assert finds == await jobs.sweep()

    orphan_in(first, 1)
    for first.now_s, finds in [(2 * PAGE_S + LIST_S - 1, False), (2 * PAGE_S + LIST_S, True)]:
        assert finds == await jobs.sweep()


async def test_each_erasure_and_cutoff_is_published_once(memory_node):
    """A cut-off alone is no reason for a manifest."""
    first = memory_node("first")
    jobs = uploader_of(first)
    await first.journal.commit([sent(11, A, B, C, cutoff := record_of(0, 11, 1, A.id))], None)
    assert not await jobs.publish()

    for message in (B, C):
        await erase(first.journal, [message])
        assert await jobs.publish()
        assert not await jobs.publish()
    second, third = (manifest.require(first.bucket, "test", number) for number in (2, 3))
    assert [A.id, B.id] == sorted(record.id for record in second.removals)
    assert cutoff in second.removals
    assert [C.id] == [record.id for record in third.removals]
    assert first.vector == third.head.removals
    assert FORMAT == third.format


async def test_a_merged_duplicate_is_named_in_one_manifest(memory_node):
    first = memory_node("first")
    jobs = uploader_of(first)
    original = A._replace(key="key")
    await first.journal.commit([sent(11, original, C, D), sent(12, original._replace(id=B.id))], None)
    for message in (C, D):
        await erase(first.journal, [message])
        await jobs.publish()

    assert [{B.id: A.id}, {}] == [manifest.require(first.bucket, "test", number).twins for number in (2, 3)]


# Choosing objects for a merge or a rewrite


@pytest.fixture
def reading(monkeypatch):
    """Stands in for the download of a job's inputs, which finds them damaged."""
    monkeypatch.setattr(local_segment_copies, "read", read := AsyncMock(side_effect=DamagedError("rot")))
    return read


async def with_objects(memory_node, *segments, sizes=NO_LARGE):
    """A node that has adopted objects without content, the nth from manifest n and with record n."""
    first = memory_node("first", sizes=sizes)
    for number, segment in enumerate(segments, 1):
        await first.journal.engine.in_transaction(
            partial(LogWriter.add, segment=segment, spans=[Span(11, number - 1, number)], sums=[])
        )
        slot = Slot(number * manifest.SLOTS, segment)
        manifest_state.note(first.journal.tables.view(), numbered(number, slots=[slot]))
        manifest_state.mark_slot_applied(first.journal.tables.connection, slot)
    return first


@pytest.mark.parametrize(
    ("held_up", "is_merged", "is_rewritten"),
    [
        pytest.param([entry(0, 100, topic="app")], True, True, id="another topic"),
        pytest.param([entry(200, 300)], False, True, id="another time"),
        pytest.param([entry(200, 300), entry(50, 60)], False, False, id="overlapping"),
    ],
)
@pytest.mark.usefixtures("reading")
async def test_a_slot_that_is_held_up_stops_merges_in_its_topic_and_rewrites_in_its_time(
    memory_node, held_up, is_merged, is_rewritten
):
    wasteful = as_object(entry(0, 100)).hiding(range(20))
    jobs = uploader_of(await with_objects(memory_node, wasteful, as_object(entry(1, 100))))
    jobs.held_up = [PendingSlot(Slot(9, segment), None) for segment in held_up]

    assert is_merged == await jobs.merge(eager=False)
    assert is_rewritten == await jobs.rewrite()


@pytest.mark.parametrize(
    ("topic", "obstacle", "is_replaced"),
    [("", "lost", False), ("", "peer", True), ("_alerts", "peer", False), ("_alerts", "", True)],
)
@pytest.mark.usefixtures("reading")
async def test_no_job_replaces_a_lost_object_or_one_of_an_internal_topic_while_a_node_is_away(
    memory_node, monkeypatch, topic, obstacle, is_replaced
):
    wasteful = as_object(entry(0, 100, topic=topic)).hiding(range(20))
    monkeypatch.setattr(UnindexedSegments, "next", AsyncMock(return_value=wasteful))
    first = await with_objects(memory_node, wasteful, as_object(entry(1, 100, topic=topic)))
    first.has_all_peers = obstacle != "peer"
    if obstacle == "lost":
        first.journal.engine.segments.report_lost(wasteful.name, "it is missing")
    jobs = uploader_of(first)

    assert is_replaced == await jobs.merge(eager=False)
    assert is_replaced == await jobs.rewrite()
    assert is_replaced == await jobs.add_index()


async def test_an_object_with_few_hidden_rows_is_rewritten_only_once_an_hour(memory_node, reading):
    first = await with_objects(memory_node)
    jobs = uploader_of(first)
    first.now_s = uploader.EXPIRED_S
    assert not await jobs.rewrite()

    await add(first.journal, wasteful := as_object(entry(0, 9)).hiding([0]))
    for first.now_s, is_due in [(2 * uploader.EXPIRED_S - 1, False), (2 * uploader.EXPIRED_S, True)]:
        assert is_due == await jobs.rewrite()
    assert {wasteful.name} == names(reading.await_args.args[2])


@pytest.mark.parametrize(
    ("urgent", "flushed_at", "is_rewritten"),
    [
        pytest.param(True, None, False, id="erased"),
        pytest.param(False, None, True, id="expired"),
        pytest.param(True, 1, True, id="in a flush"),
        pytest.param(True, 0, False, id="added since the start of the flush"),
    ],
)
@pytest.mark.usefixtures("reading")
async def test_a_burst_of_erasures_delays_their_rewrites_except_in_a_flush(
    memory_node, monkeypatch, urgent, flushed_at, is_rewritten
):
    monkeypatch.setattr(RewritePace, "must_wait", lambda *_: True)
    first = await with_objects(memory_node, as_object(entry(0, 9, urgent=urgent)).hiding(range(20)))

    assert is_rewritten == await uploader_of(first).rewrite(flushed_at=flushed_at)


async def test_one_job_takes_all_objects_without_messages_even_in_a_burst_of_erasures(
    memory_node, monkeypatch, reading
):
    monkeypatch.setattr(RewritePace, "must_wait", lambda *_: True)
    erased = [as_object(file._replace(urgent=True)).hiding([0]) for file in neighbours(1, 1, 1)]
    first = await with_objects(memory_node, *erased)

    assert await uploader_of(first).rewrite()
    assert names(erased) == names(call.args[2][0] for call in reading.await_args_list)


@pytest.mark.usefixtures("reading")
async def test_heavy_ingestion_holds_back_only_large_merges_outside_a_flush(memory_node, monkeypatch):
    monkeypatch.setattr(LargeMergePace, "allows", lambda *_: False)
    first = await with_objects(memory_node, *map(as_object, neighbours(*[100] * 4)), sizes=PAIRS)
    jobs = uploader_of(first)
    assert not await jobs.merge(eager=False)
    assert await jobs.merge(eager=True)

    await add(first.journal, as_object(entry(1, 9)))
    assert await jobs.merge(eager=False)


async def test_an_object_that_has_expired_whole_is_removed_unread_but_not_one_that_is_only_hidden(memory_node, reading):
    expired, hidden = (as_object(file).hiding([0]) for file in neighbours(1, 1))
    first = await with_objects(memory_node, expired, hidden)
    await first.journal.commit([sent(11, A, record_of(0, 11, 1, expired.last_id))], None)

    assert await uploader_of(first).rewrite()
    assert [Slot(manifest.SLOTS, None)] == manifest.require(first.bucket, "test", 2).slots
    reading.assert_not_awaited()


# Uploads


async def test_an_upload_takes_the_oldest_confirmed_messages_that_no_object_has(monkeypatch):
    journal = await holding("files", sent(11, A, B), sent(12, C), sent(11, D, after=2))
    await journal.commit([sent(12, E, after=1)], None)
    log = journal.tables.view()
    everything = {11: 3, 12: 2}

    def plan(settled=everything, limits=SIZES, *, only_full=False, **options):
        return upload_plans.oldest(log, Head(), settled, limits, (), spooled={}, only_full=only_full, **options)

    def ids_in(upload):
        rows = (reader.stored(reader.visible_between("", "g")) for reader in upload.readers)
        return sorted(stored.record.id for part in rows for stored in part)

    assert {11: 3, 12: 1} == plan().vector, "it ends before the unsealed message"
    assert [A.id, B.id, C.id, D.id] == ids_in(plan())
    assert {} == plan().spooled
    assert [A.id] == ids_in(plan({11: 1}))
    assert plan({}) is None
    assert [C.id, D.id] == ids_in(plan(left_out=[min(journal.tables.folder.files)]))
    for topic, expected in [("", [B.id, C.id, D.id]), ("app", [A.id, B.id, C.id, D.id])]:
        assert expected == ids_in(plan(unadopted=[Slot(1, entry(0, 9, topic=topic), [Span(11, 0, 1)]), Slot(2, None)]))

    assert plan(limits=SIZES._replace(segment_rows=9), only_full=True) is None
    assert plan(limits=SIZES._replace(segment_rows=8), only_full=True)
    assert plan(limits=SIZES._replace(segment_bytes=20), only_full=True)

    monkeypatch.setattr(upload_plans, "FAN_IN", 1)
    for rows, vector in {1: {11: 1}, 2: {11: 2}, 3: {11: 2, 12: 1}}.items():
        assert vector == plan(limits=SIZES._replace(segment_rows=rows)).vector
    assert {11: 1} == plan(limits=SIZES._replace(segment_bytes=1), only_full=True).vector


@pytest.mark.slow
async def test_uploaded_messages_keep_their_order_of_arrival_within_the_numbers_of_their_manifest(monkeypatch):
    monkeypatch.setattr(upload_plans, "UPLOAD_ARRIVALS", 2)
    journal = await holding("files", sent(11, A, B), sent(11, *in_topic("app", C, D), after=2))
    upload = upload_plans.oldest(journal.tables.view(), Head(), {11: 4}, SIZES, (), spooled={}, only_full=False)
    older, newer = (new.slot for new in upload_plans.encode_upload(upload, 3, SIZES, lambda: None))

    assert 3 * manifest.SLOTS == older.number
    assert older.number + 1 == newer.number
    assert upload_plans.FIRST_ARRIVAL + 6 == older.segment.first_arrival
    assert upload_plans.FIRST_ARRIVAL + 7 == newer.segment.last_arrival
    assert "app" == newer.segment.topic


async def test_a_spool_is_replaced_only_for_an_erasure_or_its_loss(memory_node, tmp_path):
    """An upload that spools a topic keeps the time of the last complete one."""
    first = memory_node("first")
    await first.journal.commit([sent(11, A, *in_topic("quiet", B, C))], None)
    await first.journal.engine.sealer.seal_all([""])
    jobs = uploader_of(first, Head(until_ms=9, uploaded_ms=3))
    assert await jobs.upload({11: 3}, lambda _vector: 7, only_full=False, quiet={"quiet"})
    assert 9 == jobs.head.until_ms
    assert 3 == jobs.head.uploaded_ms
    assert {11: [B.id, C.id]} == ids_by_origin(recent_messages_file.read(first.bucket, jobs.head.spool))
    assert jobs.head.spool.startswith("spool/000000000001_")
    assert TOPICS_FORMAT == manifest.require(first.bucket, "test", 1).format

    await first.rounds()
    assert not await jobs.rewrite()
    await erase(first.journal, [B])
    assert await jobs.rewrite()
    assert {11: [C.id]} == ids_by_origin(recent_messages_file.read(first.bucket, jobs.head.spool))

    (tmp_path / "bucket" / jobs.head.spool).unlink()
    jobs.step_down()
    assert await jobs.rewrite()
    assert {11: [C.id]} == ids_by_origin(recent_messages_file.read(first.bucket, jobs.head.spool))

    await erase(first.journal, [C])
    assert await jobs.rewrite()
    assert not jobs.head.spool


@pytest.mark.slow
async def test_an_upload_leaves_out_a_file_that_stays_damaged_and_then_claims_no_later_time(memory_node):
    first = memory_node("first")
    await first.journal.commit([sent(11, A, *in_topic("app", B))], None)
    await first.journal.engine.sealer.seal_all()
    files = first.journal.tables.folder.files
    del files[next(name for name in files if "app" not in name)]
    first.open()
    jobs = uploader_of(first, Head(1, "token", until_ms=3))
    for first.now_s in (0, REPAIR_S - 1):
        with pytest.raises(StoreError, match="missing"):
            await jobs.upload({11: 2}, lambda _vector: 7, only_full=False)

    first.now_s = REPAIR_S
    assert await jobs.upload({11: 2}, lambda _vector: 7, only_full=False)
    assert ["app"] == [slot.segment.topic for slot in manifest.require(first.bucket, "test", 2).slots]
    assert 3 == jobs.head.until_ms
    assert 7 == jobs.head.uploaded_ms


# The spool


async def test_a_topic_is_measured_by_its_rows_or_its_bytes_whichever_fill_more():
    by_bytes = entry(0, 9, 10, topic="long", content_bytes=NO_LARGE.segment_bytes)
    journal = await listing(entry(0, 9, 50), by_bytes, entry(0, 9, 1, topic="emptied").hiding([0]))
    await journal.commit([sent(11, *messages(45)[20:])], None)
    unarchived = Unarchived.of(journal.tables.view(), NO_LARGE)

    assert {"": 0.5, "long": 1} == unarchived.sealed
    assert {"": 0.75, "long": 1} == unarchived.total


@pytest.mark.slow
async def test_a_spool_has_the_unsealed_messages_and_the_files_of_its_topics_up_to_the_vector():
    journal = await holding("files", sent(11, A, *in_topic("quiet", B, C)))
    await journal.commit([sent(12, D, E)], None)
    log = journal.tables.view()

    def collected(vector, present=None, damaged=()):
        return recent_messages_file.collect(log, vector, lambda topic: topic == "quiet", present or {}, damaged)

    assert {11: [B.id], 12: [D.id]} == ids_by_origin(collected({11: 2, 12: 1}))
    assert {11: [B.id, C.id]} == ids_by_origin(collected({11: 3}))
    assert {} == collected({11: 1})

    # For a damaged file, the old spool gives what lies in its topic and between its ids.
    damaged = [name for name in journal.tables.folder.files if "quiet" in name]
    present = {
        11: list(sent(11, *in_topic("quiet", A, B), C).records),
        13: list(sent(13, *in_topic("quiet", D)).records),
    }
    assert {11: [B.id]} == ids_by_origin(collected({11: 3}, present, damaged))


@pytest.mark.slow
async def test_a_spool_has_the_later_messages_only_of_internal_topics_that_were_compacted():
    """Messages of the old spool that this node lacks stay, unless they have expired."""
    compacted = sent(11, *in_topic("_alerts", B, C, D), record_of(0, 11, 1, B.id, "_alerts"))
    journal = await holding("files", compacted, sent(12, *in_topic("_other", messages(6)[5])))
    log = journal.tables.view()

    def ahead(vector, *earlier, damaged=()):
        present = {AHEAD: list(sent(13, *in_topic("_alerts", *earlier)).records)}
        return [record.id for record in recent_messages_file.collect_ahead(log, vector, present, damaged)]

    assert [C.id, D.id] == ahead({})
    assert [D.id] == ahead({11: 2}, C)
    assert [E.id] == ahead({11: 4}, A, B, E)
    assert [A.id, C.id] == ahead({}, A, C, damaged=list(journal.tables.folder.files))
    assert {0} == {record.sequence for record in recent_messages_file.collect_ahead(log, {}, {}, ())}


@pytest.mark.parametrize("job", ["publish", "rewrite"])
async def test_the_copies_of_a_compaction_reach_the_spool_with_its_cutoff_or_after_a_takeover(memory_node, job):
    first = memory_node("first")
    await first.journal.commit([sent(11, *in_topic("_alerts", A, B), C)], None)
    await commit_own(first.journal, [record_of(0, 11, 1, A.id, "_alerts")])
    await erase(first.journal, [C])
    jobs = uploader_of(first)

    assert await getattr(jobs, job)()
    assert {AHEAD: [B.id]} == ids_by_origin(recent_messages_file.read(first.bucket, jobs.head.spool))
    assert not await jobs.rewrite()


async def test_copies_in_a_damaged_file_reach_the_spool_once_it_is_intact(memory_node):
    first = memory_node("first")
    await first.journal.commit([sent(11, *in_topic("_alerts", A, B))], None)
    await first.journal.engine.sealer.seal_all()
    await commit_own(first.journal, [record_of(0, 11, 1, A.id, "_alerts")])
    (name,) = first.tables.folder.files
    first.journal.engine.segments.report(name, "it is missing")
    jobs = uploader_of(first)
    assert not await jobs.rewrite()

    await first.journal.repairs.verify()
    assert await jobs.rewrite()
    assert {AHEAD: [B.id]} == ids_by_origin(recent_messages_file.read(first.bucket, jobs.head.spool))


async def test_a_sweep_leaves_listed_objects_and_foreign_files(memory_node):
    listed = entry(0, 9, name=manifest.object_name(1, 0, b"listed"))
    first = await with_objects(memory_node, listed)
    for name in (listed.name, "history/notes.txt"):
        first.bucket.create(name, b"data")

    assert not await uploader_of(first).sweep()
