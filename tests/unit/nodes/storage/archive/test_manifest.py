"""Manifests and checkpoints in a bucket, and the order in which a node adopts their slots."""

import pytest

from common.errors import DamagedError, StoreError
from nodes.storage.archive import local_segment_copies, manifest, manifest_checkpoints, manifest_state
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import CHECKPOINTS, TOPICS_FORMAT, ArchiveManifest, Head, Slot
from nodes.storage.archive.manifest_state import PendingSlot
from nodes.storage.write.retention import record_of
from tests.support.storage.archived_logs import FAMILY, OTHER_FAMILY, numbered
from tests.unit.nodes.storage.segments.entries import entry, id_of


@pytest.fixture
def bucket(tmp_path):
    return Bucket(f"file://{tmp_path}")


def test_only_the_first_manifest_with_a_number_is_stored(bucket):
    assert manifest.commit(bucket, numbered(1, "first"))
    assert not manifest.commit(bucket, numbered(1, "second"))
    assert "first" == manifest.require(bucket, "test", 1).head.token


@pytest.mark.parametrize("folder", [manifest.MANIFESTS, CHECKPOINTS])
def test_a_manifest_has_everything_but_the_state_of_its_segments_at_this_node(bucket, monkeypatch, folder):
    monkeypatch.setattr(manifest, "LINE_SLOTS", 2)
    portable = [Slot(number, entry(number, number)) for number in range(3)]
    local = [Slot(slot.number, slot.segment._replace(stale=1, newest_arrival=7)) for slot in portable]
    removals = [record_of(0, 11, 5, id_of(1)), record_of(0, 11, 5, id_of(1), "app")]
    manifest.commit(bucket, numbered(1, slots=local, removals=removals), folder)

    assert numbered(1, slots=portable, removals=removals) == manifest.read(bucket, "test", 1, folder)


def test_a_manifest_that_cannot_be_used_is_refused_with_the_reason(bucket):
    manifest.commit(bucket, numbered(1))
    manifest.commit(bucket, numbered(2, format=TOPICS_FORMAT + 1))
    bucket.create(manifest.name_of(3), b"rot")
    with pytest.raises(StoreError, match="belongs to cluster 'test'"):
        manifest.read(bucket, "other", 1)
    for number, reason in {2: "later version", 3: "is damaged", 4: "is missing"}.items():
        with pytest.raises(StoreError, match=reason):
            manifest.require(bucket, "test", number)


def test_a_foreign_file_among_the_manifests_is_ignored(bucket):
    for number in (10, 2):
        manifest.commit(bucket, numbered(number))
    bucket.create(f"{manifest.MANIFESTS}/notes.txt", b"")
    assert [2, 10] == manifest.numbers(bucket)


def test_an_archive_of_another_cluster_is_continued_only_by_a_node_that_has_its_records(bucket):
    foreign = numbered(1, family=OTHER_FAMILY)
    manifest.check_owner(bucket, foreign, FAMILY, {11: 5})
    manifest.check_owner(bucket, numbered(1, family=FAMILY), FAMILY, {})
    with pytest.raises(StoreError, match="another cluster"):
        manifest.check_owner(bucket, foreign, FAMILY, {12: 5})


def test_a_topic_in_a_slot_or_a_removal_or_a_spool_needs_the_format_for_topics():
    assert not numbered(1, slots=[Slot(1, entry(0, 1)), Slot(2, None)]).has_topics
    assert numbered(1, slots=[Slot(1, entry(0, 1, topic="app"))]).has_topics
    assert numbered(1, removals=[record_of(0, 11, 5, id_of(1), "app")]).has_topics
    assert ArchiveManifest(cluster="test", head=Head(spool="spool/1")).has_topics


def test_a_download_is_verified_against_the_name_of_its_object(bucket):
    intact, damaged, missing = (manifest.object_name(1, index, b"data", "app") for index in range(3))
    bucket.create(intact, b"data")
    bucket.create(damaged, b"date")
    assert b"data" == manifest.download(bucket, intact)
    for name, reason in {damaged: "is damaged", missing: "is missing"}.items():
        with pytest.raises(DamagedError, match=reason):
            manifest.download(bucket, name)


def test_merged_vectors_have_the_higher_number_of_each_origin():
    assert {1: 5, 2: 7, 3: 1, 4: 2} == manifest.merged({1: 5, 2: 6, 3: 1}, {1: 4, 2: 7, 4: 2})


def test_a_checkpoint_has_the_last_state_of_each_slot_and_all_else_that_a_manifest_had():
    first_slots = [Slot(number, entry(0, number)) for number in (1, 2, 3)]
    first = numbered(1, format=TOPICS_FORMAT, family=FAMILY, slots=first_slots, twins={"a": "b"})
    second = numbered(2, slots=[Slot(1, None), Slot(2, entry(1, 2))], twins={"c": "d"})
    checkpoint = manifest_checkpoints.combined([first, second])

    assert [Slot(2, entry(1, 2)), first_slots[2]] == checkpoint.slots
    assert second.head == checkpoint.head
    assert {"a": "b", "c": "d"} == checkpoint.twins
    assert FAMILY == checkpoint.family
    assert TOPICS_FORMAT == checkpoint.format


def test_a_checkpoint_keeps_a_cutoff_that_the_next_one_does_not_include():
    """The next one is of another topic, or reaches fewer records."""
    removals = [record_of(0, 11, 5, id_of(1)), record_of(0, 11, 6, id_of(2), "app"), record_of(0, 11, 4, id_of(3))]
    assert sorted(removals) == sorted(manifest_checkpoints.combined([numbered(1, removals=removals)]).removals)


def test_two_checkpoints_are_kept_and_the_last_one_that_fits_its_manifest_is_used(bucket):
    for number in (1, 2, 3):
        manifest.commit(bucket, numbered(number))
        manifest_checkpoints.store(bucket, numbered(number))
    assert [2, 3] == manifest_checkpoints.numbers(bucket)
    assert 3 == manifest_checkpoints.latest(bucket, "test").head.number

    for number in (4, 5):
        manifest.commit(bucket, numbered(number))
    manifest.commit(bucket, numbered(4, "foreign"), CHECKPOINTS)
    bucket.create(manifest.name_of(5, CHECKPOINTS), b"rot")
    assert 3 == manifest_checkpoints.latest(bucket, "test").head.number


def test_a_long_archive_has_its_checkpoints_further_apart():
    assert manifest_checkpoints.LEAST_MANIFESTS == manifest_checkpoints.interval(0)
    assert 2_000 == manifest_checkpoints.interval(2_000 * manifest_checkpoints.OBJECTS_A_MANIFEST)


def test_merges_are_adopted_by_topic_and_overlap_and_then_each_upload_in_its_order():
    changes = [
        PendingSlot(Slot(1, entry(50, 59), kept=b"upload"), None),
        PendingSlot(Slot(2, entry(0, 9), kept=b"upload"), None),
        PendingSlot(Slot(3, entry(0, 19)), None),
        PendingSlot(Slot(4, None), entry(1, 9)),
        PendingSlot(Slot(5, None), entry(19, 19)),
        PendingSlot(Slot(6, None), entry(20, 29)),
        PendingSlot(Slot(7, None), entry(0, 29, topic="app")),
    ]
    numbers = [[change.slot.number for change in group] for group in manifest_state.in_groups(changes)]
    assert [[3, 4, 5], [6], [7], [1], [2]] == numbers


def test_a_slot_that_was_emptied_before_its_adoption_joins_no_merge():
    changes = [PendingSlot(Slot(1, None), None), PendingSlot(Slot(2, entry(0, 9)), None)]
    assert [[changes[1]], [changes[0]]] == manifest_state.in_groups(changes)


def test_a_replaced_object_joins_the_group_of_its_old_ids_and_of_its_new_ones():
    changes = [PendingSlot(Slot(1, None), entry(0, 9)), PendingSlot(Slot(2, entry(20, 29)), entry(5, 29))]
    assert [changes] == manifest_state.in_groups(changes)


def test_a_manifest_replaces_the_objects_of_its_slots_and_a_spool_that_it_no_longer_names(memory_node):
    log = memory_node("first").journal.tables.view()
    old, new = entry(0, 9), entry(1, 9)

    def note(number, spool, *changed):
        return manifest_state.note(
            log, ArchiveManifest(cluster="test", head=Head(number, spool=spool), slots=list(changed))
        )

    assert [] == note(1, "spool/a", Slot(1, old))
    assert [old.name] == note(2, "spool/a", Slot(1, new))
    assert ["spool/a"] == note(3, "spool/b")
    assert {old.name, "spool/a"} == manifest_state.unlisted(log.sql, [old.name, new.name, "spool/a", "spool/b"])

    assert [new.name] == note(4, "spool/b", Slot(1, None))
    manifest_state.mark_slot_applied(log.sql, Slot(1, None))
    assert [] == manifest_state.pending(log)


def test_a_late_checkpoint_deletes_no_newer_one(bucket):
    for number in (4, 5, 6, 1):
        manifest_checkpoints.store(bucket, numbered(number))
    assert [1, 5, 6] == manifest_checkpoints.numbers(bucket)


def test_a_checkpoint_without_its_manifest_is_passed_over(bucket):
    manifest_checkpoints.store(bucket, numbered(1))
    assert manifest_checkpoints.latest(bucket, "test") is None


def test_one_slot_with_a_topic_among_others_needs_the_format_for_topics():
    assert numbered(1, slots=[Slot(1, None), Slot(2, entry(0, 9)), Slot(3, entry(0, 9, topic="app"))]).has_topics


async def test_the_sum_of_many_manifests_has_each_one_after_the_checkpoint(memory_node, monkeypatch):
    monkeypatch.setattr(local_segment_copies, "AT_ONCE", 2)
    monkeypatch.setattr(local_segment_copies, "HELD_MANIFESTS", 2)
    first = memory_node("first")
    for number in range(1, 7):
        manifest.commit(first.bucket, numbered(number, twins={str(number): "original"}))
    manifest_checkpoints.store(first.bucket, numbered(2, twins={"checkpoint": "original"}))
    total = await local_segment_copies.read_sum(first.journal.engine, first.bucket, 5)

    assert ["checkpoint", "3", "4", "5"] == list(total.twins)
    assert 5 == total.head.number
