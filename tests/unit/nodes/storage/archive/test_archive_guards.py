"""The conditions under which a node refuses to delete an object of the archive, or its local copy."""

import contextlib
from unittest.mock import AsyncMock

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.archive import (
    local_segment_copies,
    manifest,
    manifest_checkpoints,
    manifest_state,
    recent_messages_file,
    upload_plans,
)
from nodes.storage.archive.adopting_archived_segments import Adoption
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import CHECKPOINTS, Slot
from nodes.storage.db.segment_folder import DAMAGED
from nodes.storage.log.writer import ChangedError
from nodes.storage.segments import file_state_across_threads, read_without_catalog
from nodes.storage.segments.catalog import HISTORY
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import commit_own
from tests.support.storage.archived_logs import numbered
from tests.support.storage.file_guards import file_of, flipped, keeps, listed
from tests.support.storage.uploads import uploader_of
from tests.unit.nodes.storage.archive.nodes import GRACE_S, without_rewrites
from tests.unit.nodes.storage.segments.journals import erase, everything, messages
from tests.unit.nodes.storage.tiers import holding, sent

A, B, C, D = messages(4)


async def archived(memory_node, *ranges, local_bytes=10**9):
    """An uploader with one object for each range, and the names of those objects."""
    node = memory_node("first", leads=True, local_bytes=local_bytes)
    with without_rewrites():
        for part in ranges:
            await node.journal.commit([part], None)
            await node.archiver.flush()
    return node, sorted(node.bucket.names(HISTORY))


def spoil(node, name, fault):
    file = node.folder / "bucket" / name
    match fault:
        case "missing":
            file.unlink()
        case "truncated":
            file.write_bytes(file.read_bytes()[:-1])
        case "flipped bit":
            file.write_bytes(flipped(file.read_bytes()))


async def sweep_fully(node, jobs):
    for _ in range(3):
        await jobs.sweep()
        node.now_s += GRACE_S


# Objects


@pytest.mark.parametrize("kind", ["segment", "spool"])
async def test_an_unlisted_object_is_deleted_only_if_it_is_intact_and_the_log_has_all_its_messages(memory_node, kind):
    node = memory_node("first")
    await node.journal.commit([sent(11, A), sent(12, B)], None)

    async def put(*ranges):
        if kind == "spool":
            data = recent_messages_file.encode({part.origin: list(part.records) for part in ranges})
            name = recent_messages_file.new_name(1, data)
        else:
            _, data = await file_of(*ranges)
            name = manifest.object_name(1, 0, data)
        node.bucket.create(name, data)
        return name

    redundant = await put(sent(11, A), sent(12, B))
    only_copy = await put(sent(11, A), sent(12, B, C))
    damaged = await put(sent(11, A))
    spoil(node, damaged, "flipped bit")
    await sweep_fully(node, uploader_of(node))

    assert node.bucket.get(redundant) is None
    assert node.bucket.get(only_copy)
    assert node.bucket.get(damaged)


async def test_a_sweep_leaves_names_that_only_resemble_ours(memory_node):
    node = memory_node("first")
    foreign = ["000000000001_a.parquet.bak", "000000000001_a.txt", "1_a.partial", "old000000000001_a.partial"]
    for name in [*foreign, "000000000001_a.partial"]:
        node.bucket.create(f"{HISTORY}/{name}", b"content")
    await sweep_fully(node, uploader_of(node))

    assert [f"{HISTORY}/{name}" for name in foreign] == sorted(node.bucket.names(HISTORY))


async def test_an_object_stays_if_its_manifest_was_stored_although_the_request_failed(memory_node, monkeypatch):
    node = memory_node("first", leads=True)
    await node.journal.commit([sent(11, A)], None)
    commit = manifest.commit

    def lose_response(*arguments):
        commit(*arguments)
        raise StoreError("timeout")

    with monkeypatch.context() as patch:
        patch.setattr(manifest, "commit", lose_response)
        with pytest.raises(StoreError):
            await node.archiver.flush()
    (name,) = node.bucket.names(HISTORY)
    await node.settle()

    assert [name] == node.bucket.names(HISTORY)


async def test_a_spool_becomes_garbage_only_when_a_manifest_names_another(memory_node):
    engine = memory_node("first").journal.engine

    async def replaced_by(number, name):
        new = manifest.ArchiveManifest(cluster="test", head=manifest.Head(number, spool=name))
        return await engine.in_transaction(lambda log: manifest_state.note(log, new))

    assert [] == await replaced_by(1, "old")
    assert [] == await replaced_by(2, "old")
    assert ["old"] == await replaced_by(3, "new")
    assert {"old"} == await engine.in_background(lambda log: manifest_state.unlisted(log.sql, ["old", "new"]))


async def test_a_spool_that_the_store_has_damaged_is_never_listed(memory_node):
    node, _ = await archived(memory_node, sent(11, A))
    await node.journal.commit([sent(12, B, C._replace(topic="quiet"))], None)
    await node.journal.engine.sealer.seal_all([""])
    jobs, create = uploader_of(node, await node.head()), node.bucket.create
    node.bucket.create = lambda name, data, **_: create(name, flipped(data) if name.startswith("spool") else data)
    with pytest.raises(DamagedError):
        await jobs.upload(node.vector, lambda _vector: 0, only_full=False, quiet=["quiet"])
    assert not jobs.head.spool

    node.bucket.create = create
    await jobs.upload(node.vector, lambda _vector: 0, only_full=False, quiet=["quiet"])
    assert jobs.head.spool


async def test_a_rewrite_keeps_a_row_that_only_this_node_hides(memory_node):
    """Other nodes may have no other copy of its message."""
    node, _ = await archived(memory_node, sent(11, A, B, C, D))
    await commit_own(node.journal, [record_of(0, 11, 1, D.id), record_of(0, 11, 4, D.id, "app")])
    await erase(node.journal, [B])
    (segment,) = await listed(node.journal)
    reader = await node.journal.engine.in_background(lambda log: upload_plans.without_removed(log, segment.hiding([2])))

    assert [0, 0, 1, 1] == list(reader.segment.visible())


@pytest.mark.parametrize("job", ["rewrite", "merge"])
async def test_no_object_is_removed_on_the_word_of_a_catalog_that_fails_its_check(memory_node, job):
    node, _ = await archived(memory_node, sent(11, A), sent(12, B))
    if job == "rewrite":
        await commit_own(node.journal, [record_of(0, 11, 1, A.id)])
        await node.journal.maintenance.apply_cutoffs()
    head = await node.head()
    jobs = uploader_of(node, head)
    node.journal.engine.require_checked_catalog = AsyncMock(side_effect=StoreError("damaged"))

    with pytest.raises(StoreError):
        await (jobs.rewrite() if job == "rewrite" else jobs.merge(eager=True))
    assert head == jobs.head


def test_a_checkpoint_deletes_neither_its_predecessor_nor_later_ones_nor_manifests(tmp_path):
    bucket = Bucket(f"file://{tmp_path}")
    manifest.commit(bucket, numbered(1))
    for number in (1, 2, 9):
        manifest.commit(bucket, numbered(number), CHECKPOINTS)
    manifest_checkpoints.store(bucket, numbered(3))

    assert [2, 3, 9] == manifest_checkpoints.numbers(bucket)
    assert [1] == manifest.numbers(bucket)


# Local files and copies


@pytest.mark.parametrize(("fault", "was_verified"), [("flipped bit", False), ("missing", False), ("truncated", True)])
async def test_each_object_is_mended_before_its_copy_is_deleted(memory_node, monkeypatch, fault, was_verified):
    monkeypatch.setattr(local_segment_copies, "AT_ONCE", 2)
    node, names = await archived(memory_node, sent(11, A), sent(12, B), sent(13, C))
    originals = dict(node.tables.folder.files)
    for name in names[1:]:
        spoil(node, name, fault)
    await local_segment_copies.trim(node.journal.engine, node.bucket, 0, names if was_verified else names[:1])

    assert originals == {name: node.bucket.get(name) for name in names}
    assert {} == node.tables.folder.files


@pytest.mark.parametrize("obstacle", ["unread manifest", "replaced", "store loses it", "copy is damaged"])
async def test_a_copy_and_its_damaged_object_both_stay_if_the_object_cannot_be_mended(memory_node, obstacle):
    node, (name,) = await archived(memory_node, sent(11, A))
    engine, files = node.journal.engine, node.tables.folder.files
    spoil(node, name, "truncated")
    damaged = node.bucket.get(name)
    following = numbered((await node.head()).number + 1, slots=[Slot(manifest.SLOTS, None)])
    match obstacle:
        case "unread manifest":
            manifest.commit(node.bucket, following)
        case "replaced":
            await engine.in_transaction(lambda log: manifest_state.note(log, following))
        case "store loses it":
            node.bucket.create = lambda _name, _data: True
        case "copy is damaged":
            files[name] = flipped(files[name])
    with contextlib.suppress(DamagedError):
        await local_segment_copies.trim(engine, node.bucket, 0)

    assert [name + DAMAGED if obstacle == "copy is damaged" else name] == list(files)
    assert damaged == node.bucket.get(name)


@pytest.mark.parametrize("fault", ["", "missing", "flipped bit"])
async def test_a_damaged_copy_stays_for_a_repair_unless_its_object_is_intact(memory_node, fault):
    node, (name,) = await archived(memory_node, sent(11, A))
    node.journal.engine.segments.report(name, "its checksum is wrong")
    spoil(node, name, fault)
    for _ in range(2):  # The second trim already knows the state of the object.
        await local_segment_copies.trim(node.journal.engine, node.bucket, 0)
        assert bool(fault) == node.tables.folder.has(name + DAMAGED)


@pytest.mark.parametrize("fault", ["", "missing", "flipped bit"])
async def test_a_node_keeps_its_file_unless_the_object_that_takes_over_is_intact(memory_node, fault):
    first, (name,) = await archived(memory_node, sent(11, A))
    spoil(first, name, fault)
    second = memory_node("second")
    await second.catch_up(first)
    await second.journal.engine.sealer.seal_all()
    (file,) = second.tables.folder.files
    with contextlib.suppress(DamagedError):
        await second.archiver.flush()

    assert bool(fault) == second.tables.folder.has(file)


@pytest.mark.parametrize("other", [B, A._replace(msg="another text"), A._replace(key="key")], ids=["id", "text", "key"])
async def test_a_file_stays_for_one_message_that_differs_from_those_of_the_object(memory_node, other):
    first, _ = await archived(memory_node, sent(11, A, C))
    second = memory_node("second")
    await second.journal.commit([sent(10, other)], None)
    await second.catch_up(first)
    before = await everything(second.journal)
    await second.archiver.flush()

    assert before == await everything(second.journal)
    assert [1] == [segment.messages for segment in await listed(second.journal) if not segment.is_archived]


@pytest.mark.parametrize("fault", ["", "missing", "flipped bit"])
async def test_a_stray_stays_unless_the_object_with_its_messages_is_intact(memory_node, monkeypatch, fault):
    monkeypatch.setattr(
        file_state_across_threads, "SMALL_BYTES", 0
    )  # A look-up fetches only the ids of a large object.
    node, (name,) = await archived(memory_node, sent(11, A, B), local_bytes=0)
    spoil(node, name, fault)

    assert bool(fault) == await keeps(node.journal, *await file_of(sent(11, A, B)))


async def test_an_object_is_adopted_only_with_its_last_record_of_every_origin(memory_node):
    first, second = memory_node("first", leads=True), memory_node("second")
    await first.journal.commit([sent(11, A), sent(12, B, C)], None)
    await first.archiver.flush()
    await second.journal.commit([sent(11, A), sent(12, B)], None)
    await second.archiver.flush()
    assert 0 == (await second.report()).messages

    await second.catch_up(first)
    await second.archiver.flush()
    assert 3 == (await second.report()).messages


async def test_an_adoption_keeps_a_file_that_the_sealer_has_filled_further_meanwhile(memory_node):
    first, (name,) = await archived(memory_node, sent(11, A))
    (slot,) = manifest.require(first.bucket, "test", 1).slots
    journal = await holding("files", sent(11, A, B))
    (file,) = journal.tables.folder.files
    journal.tables.folder.write(name, first.bucket.get(name))
    adoption = Adoption([manifest_state.PendingSlot(slot, None)])
    await journal.engine.in_transaction(lambda log: log.hide(file, [1], []))
    assert await journal.engine.in_background(lambda log: adoption.add(log, slot, slot.segment))
    await journal.engine.in_transaction(lambda log: log.show(file, [[1]], []))

    with pytest.raises(ChangedError):
        await journal.engine.in_transaction(adoption.apply)
    assert [A, B] == await everything(journal)


async def test_a_spool_of_a_manifest_that_the_journal_has_not_read_yet_is_no_orphan(memory_node):
    node = memory_node("first")
    await node.journal.commit([part := sent(11, A)], None)
    data = recent_messages_file.encode({11: list(part.records)})
    present, outdated = recent_messages_file.new_name(1, data), recent_messages_file.new_name(1, data)
    for name in (present, outdated):
        node.bucket.create(name, data)
    await sweep_fully(node, uploader_of(node, manifest.Head(1, "token", spool=present)))

    assert [present] == node.bucket.names(manifest.SPOOL)


async def test_a_file_that_is_replaced_during_its_upload_stays_until_that_ends(memory_node):
    node = memory_node("first")
    await node.journal.commit([sent(11, A)], None)
    await node.journal.engine.sealer.seal_all()
    segments = node.journal.engine.segments
    (file,) = node.tables.folder.files
    remaining = []

    def sweep(_name):
        segments.queue_for_sweep([file])
        segments.sweep(lambda _name: False)
        remaining.append(list(segments.folder.names()))

    node.bucket.before_create = sweep  # It runs before the object, and before the manifest.
    await uploader_of(node).upload(node.vector, lambda _vector: 0, only_full=False)
    assert [[file], []] == remaining


async def test_an_adoption_is_refused_if_an_overlapping_object_cannot_be_searched(memory_node):
    node, (overlapping,) = await archived(memory_node, sent(11, A, C), local_bytes=0)
    spoil(node, overlapping, "missing")
    node.open()  # A restart empties the caches.
    name, data = await file_of(sent(12, B, C))
    node.tables.folder.write(name, data)
    slot = Slot(9 * manifest.SLOTS, *read_without_catalog.entry_of(name, data))
    adoption = Adoption([manifest_state.PendingSlot(slot, None)])
    assert await node.journal.engine.in_background(lambda log: adoption.add(log, slot, slot.segment))

    with pytest.raises(DamagedError):
        await node.journal.engine.in_transaction(adoption.apply)
