"""Which copies of objects a node keeps. The objects are a few bytes each, and are never decoded."""

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.archive import local_segment_copies, manifest, manifest_state
from nodes.storage.archive.manifest import Slot
from tests.support.storage.archived_logs import numbered
from tests.support.storage.merge_plans import add
from tests.unit.nodes.storage.segments.entries import entry

DATA = b"ten bytes!"


async def with_copies(memory_node, *topics):
    """A node with an object and its copy for each of these topics, the oldest first, and their entries."""
    first = memory_node("first")
    entries = [
        entry(index, index, 1, name=manifest.object_name(1, index, DATA, topic)) for index, topic in enumerate(topics)
    ]
    await add(first.journal, *entries)
    manifest_state.note(first.tables.view(), numbered(1, slots=[Slot(*pair) for pair in enumerate(entries)]))
    for segment in entries:
        first.bucket.create(segment.name, DATA)
        first.tables.folder.write(segment.name, DATA)
    return first, entries


def kept(node, entries):
    return [index for index, segment in enumerate(entries) if node.tables.folder.has(segment.name)]


@pytest.mark.parametrize(("limit_bytes", "expected"), [(50, [0, 1, 2, 3]), (40, [1, 2, 3]), (20, [3]), (19, [])])
async def test_a_trim_deletes_the_oldest_copies_until_they_fit_beside_the_files(memory_node, limit_bytes, expected):
    first, entries = await with_copies(memory_node, "", "", "", "")
    await add(first.journal, entry(9, 9, 1))
    await local_segment_copies.trim(first.journal.engine, first.bucket, limit_bytes)

    assert expected == kept(first, entries)
    assert len(DATA) * len(expected) == (await first.report()).copied_bytes


async def test_a_trim_stops_at_the_limit_although_a_topic_has_more_than_its_share(memory_node):
    first, entries = await with_copies(memory_node, "a", "b", "a", "b")
    await local_segment_copies.trim(first.journal.engine, first.bucket, 30)

    assert [1, 2, 3] == kept(first, entries)


async def test_a_node_without_copies_fetches_only_the_newest(memory_node):
    first, entries = await with_copies(memory_node, "", "")
    first.tables.folder.files = {}
    for _ in range(2):
        await local_segment_copies.trim(first.journal.engine, first.bucket, 100)
        assert [entries[1].name] == list(first.tables.folder.files)
        assert len(DATA) == (await first.report()).copied_bytes


async def test_an_object_that_was_just_verified_is_not_downloaded_again_but_is_put_back_if_it_is_gone(memory_node):
    first, entries = await with_copies(memory_node, "", "")
    present, gone = (segment.name for segment in entries)
    first.bucket.delete(gone)
    await local_segment_copies.trim(first.journal.engine, first.bucket, len(DATA), {present})
    assert 0 == first.bucket.received_bytes

    await local_segment_copies.trim(first.journal.engine, first.bucket, 0, {gone})
    assert [] == kept(first, entries)
    assert DATA == first.bucket.get(gone)


async def test_an_object_that_is_damaged_like_its_copy_holds_up_no_other(memory_node):
    first, entries = await with_copies(memory_node, "", "")
    first.bucket.delete(entries[0].name)
    first.tables.folder.write(entries[0].name, b"rot")
    with pytest.raises(DamagedError, match=entries[0].name):
        await local_segment_copies.trim(first.journal.engine, first.bucket, 0)

    assert [] == kept(first, entries)
    assert first.bucket.get(entries[0].name) is None


async def test_no_copy_is_deleted_while_the_bucket_is_away(memory_node):
    first, entries = await with_copies(memory_node, "")
    first.bucket.requests_left = 0
    with pytest.raises(StoreError):
        await local_segment_copies.trim(first.journal.engine, first.bucket, 0)

    assert [0] == kept(first, entries)


async def test_a_full_disk_keeps_no_copy_and_is_no_error(memory_node):
    first = memory_node("first")
    first.tables.connection.full = True
    await local_segment_copies.keep(first.journal.engine, {(manifest.object_name(1, 0, DATA), (0, len(DATA))): DATA})

    assert {} == first.tables.folder.files


@pytest.mark.parametrize(("limit_bytes", "expected"), [(30, [0, 2, 3]), (20, [0, 3])])
async def test_a_large_topic_does_not_push_out_the_older_copy_of_a_small_one(memory_node, limit_bytes, expected):
    first, entries = await with_copies(memory_node, "small", "", "", "")
    await local_segment_copies.trim(first.journal.engine, first.bucket, limit_bytes)

    assert expected == kept(first, entries)
