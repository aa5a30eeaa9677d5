"""What a restore makes of repeated messages, removals and the cluster id, with a handful of messages."""

import pytest

from common.cluster.cluster_ids import ClusterId
from common.errors import StoreError
from common.protocol.cluster_identity import Certainty
from common.protocol.replication import ERASURE, Record
from nodes.storage.archive import manifest, recent_messages_file
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.recovery import restore_from_bucket
from nodes.storage.write.retention import record_of
from tests.support.storage.archived_logs import FAMILY, numbered
from tests.support.storage.uploads import uploader
from tests.unit.nodes.storage.archive.nodes import archived_ids, objects, restored_journal, without_rewrites
from tests.unit.nodes.storage.segments.journals import everything, messages
from tests.unit.nodes.storage.tiers import check_shows, keyed, sent

A, B, C, D, E = messages(5)


@pytest.fixture
def bucket(tmp_path):
    return Bucket(f"file://{tmp_path}/bucket")


async def test_a_restore_applies_all_removals_and_takes_the_id_of_the_cluster(bucket, tmp_path, monkeypatch):
    monkeypatch.setattr(restore_from_bucket, "PAGE_MESSAGES", 2)
    erasures = [Record(0, message.id, "", term=ERASURE) for message in (A, B, C, D, E)]
    manifest.commit(bucket, numbered(1, family=FAMILY, removals=erasures))
    journal = await restored_journal(tmp_path)

    assert {record.id for record in erasures} == set(journal.erased)
    assert ClusterId(FAMILY, Certainty.COPIED) == journal.engine.cluster_id
    assert 5 == journal.tables.vector[11]


async def test_a_restore_needs_a_manifest_and_leaves_only_a_private_folder_without_one(bucket, tmp_path):
    path = tmp_path / "new" / "journal.sqlite"
    with pytest.raises(StoreError, match="has no manifest"):
        await restore_from_bucket.restore_journal(bucket, "test", path)

    assert [] == list(path.parent.iterdir())
    assert 0o700 == path.parent.stat().st_mode & 0o777


async def test_a_restore_shows_only_the_later_copy_of_a_message_and_only_the_original_of_a_twin(memory_node, tmp_path):
    """B and E got keys after their upload, each in an upload of its own. C turned out to repeat A."""
    original = C._replace(id=A.id)
    with without_rewrites():
        first = memory_node("first", leads=True)
        for part in (sent(11, B, keyed(C), D, E), sent(12, keyed(original), keyed(B, "b")), sent(13, keyed(E, "e"))):
            await first.journal.commit([part], None)
            await first.archiver.flush()
    assert [A.id, B.id, B.id, C.id, D.id, E.id, E.id] == archived_ids(tmp_path)
    journal = await restored_journal(tmp_path)

    assert not await journal.maintenance.has_unsettled()
    await check_shows(journal, [original, B, D, E])
    assert "b" == (await journal.load(12, 1, 2)).records[0].key


@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_spooled_message_replaces_its_copy_in_an_object_even_in_a_damaged_one(
    memory_node, bucket, tmp_path, is_damaged
):
    await uploader(memory_node, [A, B])
    data = recent_messages_file.encode({12: list(sent(12, keyed(B)).records)})
    bucket.create(name := recent_messages_file.new_name(2, data), data)
    manifest.commit(bucket, ArchiveManifest(cluster="test", head=Head(2, "token", {11: 2, 12: 1}, spool=name)))
    (file,) = objects(tmp_path)
    intact = file.read_bytes()
    if is_damaged:
        file.write_bytes(b"rot")
    journal = await restored_journal(tmp_path)
    file.write_bytes(intact)

    assert is_damaged == await journal.maintenance.has_unsettled()
    assert [A, B] == await everything(journal)


async def test_a_restore_applies_a_cutoff_only_to_its_topic(bucket, tmp_path):
    data = recent_messages_file.encode(
        {11: list(sent(11, A._replace(topic="audit"), B._replace(topic="debug"), C).records)}
    )
    bucket.create(name := recent_messages_file.new_name(1, data), data)
    head = Head(1, "token", {11: 3}, spool=name)
    manifest.commit(bucket, ArchiveManifest(cluster="test", head=head, removals=[record_of(0, 11, 3, C.id, "debug")]))

    assert [A.id, C.id] == [message.id for message in await everything(await restored_journal(tmp_path))]


async def test_a_restore_keeps_spooled_messages_that_are_ahead_of_the_version_vector(bucket, tmp_path):
    data = recent_messages_file.encode(
        {11: list(sent(11, A).records), recent_messages_file.AHEAD: list(sent(12, B).records)}
    )
    bucket.create(name := recent_messages_file.new_name(1, data), data)
    manifest.commit(bucket, ArchiveManifest(cluster="test", head=Head(1, "token", {11: 1}, spool=name)))

    assert [A, B] == await everything(await restored_journal(tmp_path))
