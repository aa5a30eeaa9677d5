"""Topics in the archive: each has its own objects and cut-offs, and quiet ones wait in the spool."""

import gzip
import json
import random
import shutil

import pyarrow.parquet as pq
import pytest

from common import ids
from common.errors import StoreError
from common.protocol.read_position import Position
from common.protocol.replication import Record
from nodes.storage.archive import archiver, manifest, manifest_checkpoints
from nodes.storage.archive.bucket import Bucket
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.recovery import copying_journal_files
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.segments.catalog import topic_of
from nodes.storage.value_types import Range, SegmentLimits
from tests.support.nodes.journals import ORIGIN, check_journal, claim_of_key, commit_own, range_of
from tests.support.storage.archived_logs import restored
from tests.support.storage.uploads import SIZES, TwoNodes, spooled_text
from tests.unit.nodes.storage.archive.nodes import GRACE_S, archived_ids, objects, restored_journal
from tests.unit.nodes.storage.segments.journals import erase, everything, messages


def topics_in(tmp_path):
    """The topic of each object, after checking that it has no row of another one."""
    for file in objects(tmp_path):
        table = pq.ParquetFile(file).read()
        assert {topic_of(file.name)} == (set(table["topic"].to_pylist()) if "topic" in table.column_names else {""})
    return sorted(topic_of(file.name) for file in objects(tmp_path))


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 45])
async def test_forgotten_messages_leave_the_bucket_and_are_not_restored(node, tmp_path, count):
    """Whether they are in the spool or in an object."""
    cluster = await TwoNodes.started(node)
    forgotten = await cluster.send(["_own"] * count)
    await cluster.first.journal.engine.sealer.seal("_own")
    await cluster.flood()
    assert "_own" in topics_in(tmp_path) or forgotten[0].id in spooled_text(tmp_path)
    position = Position({ORIGIN: len(cluster.sent)}).text()
    await cluster.send(["_own"])
    await commit_own(cluster.first.journal, await cluster.first.journal.plan_forgetting("_own", position))
    await cluster.flood()
    await cluster.rounds()
    third, _ = await restored(node, tmp_path)

    assert "_own" not in topics_in(tmp_path)
    assert forgotten[0].id not in spooled_text(tmp_path)
    for one in (cluster.first, cluster.second, third):
        assert [message for message in cluster.sent if message not in forgotten] == await everything(one.journal)


@pytest.mark.slow
async def test_quiet_topics_beside_a_flood_get_no_objects_and_are_restored(node, tmp_path):
    """The flood is uploaded at once. Nodes keep the quiet messages as rows, and a restore has them with their keys."""
    cluster = await TwoNodes.started(node)
    for _ in range(3):
        quiet = await cluster.flood("audit", "_internal", "")
    third, _ = await restored(node, tmp_path)

    assert ["", *["debug"] * 3] == topics_in(tmp_path)
    assert 1 == len(list((tmp_path / "bucket" / "spool").iterdir()))
    for one in (cluster.first, cluster.second, third):
        assert cluster.sent == await everything(one.journal)
        assert 0 == one.local_bytes()
        await check_journal(one.journal)
    assert quiet[0].id == (await claim_of_key(third.journal, f"audit k{cluster.sent.index(quiet[0]) + 1}")).message_id


@pytest.mark.slow
@pytest.mark.parametrize("uploader", ["first", "second", "restored"])
async def test_spooled_messages_get_objects_when_they_are_overdue(node, tmp_path, monkeypatch, uploader):
    """Whichever node uploads then. Uploads of the flood do not postpone it, and the spool is deleted."""
    cluster = await TwoNodes.started(node)
    uploaded_ms = (await cluster.first.head()).uploaded_ms
    await cluster.flood("audit", "other")
    assert uploaded_ms == (await cluster.first.head()).uploaded_ms
    one = (await restored(node, tmp_path))[0] if uploader == "restored" else getattr(cluster, uploader)
    one.leads = True
    monkeypatch.setattr(ids.time, "time_ns", lambda: (uploaded_ms + 3_600_000) * 10**6)
    for _ in range(2):
        while await one.archiver.step():
            pass
        one.now_s += GRACE_S

    assert ["", "audit", "debug", "other"] == topics_in(tmp_path)
    assert "" == spooled_text(tmp_path)
    assert [message.id for message in cluster.sent] == archived_ids(tmp_path)
    assert 0 == (await one.report()).waiting


@pytest.mark.slow
async def test_a_topic_that_outgrows_the_spool_gets_an_object(node, tmp_path):
    """Its unsealed messages do not hold the flood back, and the smaller topic stays in the spool."""
    cluster = await TwoNodes.started(node)
    await cluster.flood("other", *["audit"] * 6)
    await cluster.flood(*["audit"] * 6)

    assert ["", "audit", "debug", "debug"] == topics_in(tmp_path)
    assert ["other"] == [record[-1] for record in json.loads(spooled_text(tmp_path))[str(ORIGIN)]]
    assert cluster.sent == await everything((await restored(node, tmp_path))[0].journal)


@pytest.mark.slow
async def test_erased_and_expired_messages_leave_the_spool(node, tmp_path):
    """Without another upload: the erased one at once, the expired one within an hour."""
    cluster = await TwoNodes.started(node)
    erased, expired, kept = await cluster.flood("audit", "other", "audit")
    assert erased.msg in spooled_text(tmp_path)
    await erase(cluster.first.journal, [erased])
    await cluster.rounds()
    assert erased.msg not in spooled_text(tmp_path)
    await commit_own(cluster.first.journal, await cluster.first.journal.plan_cutoffs(kept.id, topic="other"))
    cluster.first.now_s += 3_600
    await cluster.rounds()

    assert [False, True] == [message.msg in spooled_text(tmp_path) for message in (expired, kept)]
    remaining = [message for message in cluster.sent if message not in (erased, expired)]
    assert remaining == await everything((await restored(node, tmp_path))[0].journal)


@pytest.mark.slow
@pytest.mark.parametrize("is_erased", [False, True])
async def test_the_spool_keeps_a_message_that_the_next_uploader_holds_under_its_retry(node, tmp_path, is_erased):
    """That node got the retry first, whose record is beyond the archive's vector. An erasure still removes it."""
    cluster = await TwoNodes.started(node)
    (quiet,) = await cluster.flood("audit")
    (record,) = (await cluster.first.journal.load(ORIGIN, 1, 2)).records
    late = node("late", leads=True, sizes=SIZES)
    await late.journal.commit([Range(ORIGIN + 2, 0, 1, (record._replace(sequence=1),))], None)
    await late.catch_up(cluster.first)
    if is_erased:
        await erase(late.journal, [quiet])
    for _ in range(4):
        await late.archiver.step()
        late.now_s += GRACE_S

    assert is_erased != (quiet.msg in spooled_text(tmp_path))
    assert is_erased != (quiet in await everything((await restored(node, tmp_path))[0].journal))


@pytest.mark.slow
async def test_a_restore_refuses_an_archive_without_its_spool(node, tmp_path):
    """It would lack messages that the vector covers. The spool of a failed upload is swept, the listed one is not."""
    cluster = await TwoNodes.started(node)
    await cluster.flood("audit")
    (listed,) = (tmp_path / "bucket" / "spool").iterdir()
    listed.with_name("000000000009_orphan.partial").write_bytes(b"")
    cluster.first.open()
    await cluster.rounds()
    assert [listed] == list(listed.parent.iterdir())
    listed.unlink()

    with pytest.raises(StoreError, match=r"spool/.* is missing"):
        await restored(node, tmp_path)


@pytest.mark.slow
async def test_a_restore_applies_a_cut_off_only_to_its_topic(memory_node, tmp_path, monkeypatch):
    """Also from a checkpoint, and if a later cut-off of another topic reaches further."""
    monkeypatch.setattr(manifest_checkpoints, "LEAST_MANIFESTS", 1)
    cluster = await TwoNodes.started(memory_node)
    sent, first = await cluster.send(["audit", "debug", "other"] * 2), cluster.first
    await first.settle()
    for topic, last in (("debug", sent[1]), ("other", sent[-1])):
        await commit_own(first.journal, await first.journal.plan_cutoffs(last.id, topic=topic))
        await first.settle()
    await first.archiver.checkpoint()

    assert ["", "audit", "debug"] == topics_in(tmp_path)
    kept = [message for message in cluster.sent if message.topic != "other" and message != sent[1]]
    assert kept == await everything(await restored_journal(tmp_path))


@pytest.mark.slow
async def test_small_objects_are_merged_within_their_topic(node, tmp_path):
    """A node that was away follows the merges of both topics."""
    cluster = await TwoNodes.started(node)
    for _ in range(3):
        await cluster.send(["audit", "debug"] * 2)
        await cluster.first.settle()
    await cluster.rounds()

    assert ["", "audit", "debug"] == topics_in(tmp_path)
    assert cluster.sent == await everything(cluster.second.journal)
    assert 0 == cluster.second.local_bytes()


@pytest.mark.slow
async def test_quiet_topics_that_fill_the_disk_are_uploaded_together(node, tmp_path, monkeypatch):
    """Not one in each round, each with a new spool."""
    monkeypatch.setattr(archiver, "SMALL_BYTES", 0)
    cluster = await TwoNodes.started(node, local_bytes=1_000)
    before = len(list(tmp_path.rglob("manifest/*")))
    await cluster.send([f"quiet-{number}" for number in range(8)])
    await cluster.first.journal.engine.sealer.seal_all()
    await cluster.rounds()

    assert 9 == len(topics_in(tmp_path))
    assert before + 1 == len(list(tmp_path.rglob("manifest/*")))


@pytest.mark.slow
async def test_a_flood_does_not_push_out_the_copies_of_a_small_topic(node):
    """Although they are the oldest."""
    cluster = await TwoNodes.started(node, local_bytes=30_000)
    await cluster.send(["audit"] * 3)
    await cluster.first.settle()
    for _ in range(5):
        await cluster.flood()

    for one in (cluster.first, cluster.second):
        copies = [topic_of(file.name) for file in (segments_of(one.path) / "history").iterdir()]
        assert 1 == copies.count("audit")
        assert 0 < copies.count("debug") < 5
        assert one.local_bytes() <= 30_000


async def test_a_backup_needs_the_archive_for_internal_records_but_does_not_count_them(node, tmp_path):
    """Otherwise more of its messages would be archived than it has."""
    cluster = await TwoNodes.started(node)
    for topic, count in (("_internal", 1), ("audit", 4)):  # the cluster starts with one message
        await cluster.send([topic] * 3)
        await cluster.first.settle()
        made, _ = incremental_file_updates.back_up(cluster.first.path, tmp_path / "backup")

        assert count == made.messages
        assert count == made.archived
        assert made.needs_archive


@pytest.mark.slow
async def test_a_backup_has_the_objects_files_and_rows_of_each_topic(node, tmp_path):
    """Also those of an internal one, which are not counted as messages."""
    cluster = await TwoNodes.started(node)
    await cluster.flood("audit", "_internal")
    await cluster.first.journal.engine.sealer.seal("audit")
    incremental_file_updates.back_up(cluster.first.path, tmp_path / "backup")
    restored_manifest = copying_journal_files.copy_to_journal(tmp_path / "backup", tmp_path / "copy" / "journal.sqlite")

    assert len(cluster.sent) - 1 == restored_manifest.messages
    assert ["audit"] == list(map(topic_of, restored_manifest.segments))
    assert cluster.sent == await everything(node("copy").journal)


@pytest.mark.slow
async def test_a_restore_always_has_the_messages_up_to_the_archived_vector(node, tmp_path):
    """Whichever topic is busy, whatever is sealed, erased or expired, and whichever node uploads."""
    chance, cluster, removed = random.Random(0), await TwoNodes.started(node), set()
    first, second, topics = cluster.first, cluster.second, ["", "audit", "debug", "_internal"]
    for _ in range(6):
        busy, *others = chance.sample(topics, len(topics))
        mixed = [busy] * chance.choice((5, 45, 90)) + chance.choices(others, k=chance.choice((2, 6, 15)))
        await cluster.send(chance.sample(mixed, len(mixed)))
        for topic in [busy, *others[: chance.randrange(2)]]:
            await first.journal.engine.sealer.seal(topic)
        victim = chance.choice([one for one in cluster.sent if one not in removed and one.topic != "_internal"][-10:-1])
        if chance.random() < 0.3:
            await commit_own(first.journal, await first.journal.plan_cutoffs(victim.id, topic=victim.topic))
            removed.update(one for one in cluster.sent if one.topic == victim.topic and one.id <= victim.id)
            victim = next(one for one in reversed(cluster.sent) if one not in removed and one.topic != "_internal")
        await erase(first.journal, [victim])  # this publishes the cut-off, too
        removed.add(victim)
        first.leads, second.leads = chance.sample((True, False), 2)
        await cluster.rounds()
        third, head = await restored(node, tmp_path)

        archived = cluster.sent[: head.vector[ORIGIN]]
        assert [one for one in archived if one not in removed] == await everything(third.journal)
        assert [one for one in cluster.sent if one not in removed] == await everything(second.journal)
        third.close()
        shutil.rmtree(third.path.parent)
    assert len(archived) > len(cluster.sent) / 2


async def test_only_manifests_with_topics_have_the_new_format(memory_node, tmp_path):
    """The others keep their properties, and the seven members of a record."""
    first = memory_node("first", leads=True)
    await first.journal.commit([range_of(sent := messages(2))], None)
    await first.archiver.flush()
    await erase(first.journal, sent[:1])
    await first.archiver.step()
    await commit_own(first.journal, [Record.of(messages(3)[2]._replace(topic="audit"), 0)])
    await first.archiver.flush()
    manifests = [json.loads(gzip.decompress(file.read_bytes())) for file in sorted(tmp_path.glob("bucket/manifest/*"))]

    assert 1 == manifests[1]["format"]
    assert 7 == len(manifests[1]["removals"][0])
    assert not any("spool" in one["head"] for one in manifests)
    assert [".audit." in str(one) for one in manifests] == [
        one["format"] == manifest.TOPICS_FORMAT for one in manifests
    ]
    assert any(one["format"] == manifest.TOPICS_FORMAT for one in manifests)


@pytest.mark.slow
async def test_many_topics_are_uploaded_in_one_round(node, tmp_path):
    """Beside a flood they need one more put; when they are flushed, one manifest has an object for each."""
    topics = [f"t{number:02}" for number in range(24)]
    cluster = await TwoNodes.started(node, sizes=SegmentLimits(segment_rows=100))
    await cluster.flood(*topics)
    assert ["", "debug"] == topics_in(tmp_path)
    before = (await cluster.first.head()).number
    await cluster.first.settle()
    await cluster.rounds()

    assert len(topics) == len(manifest.require(Bucket(f"file://{tmp_path}/bucket"), "test", before + 1).slots)
    assert ["", "debug", *topics] == topics_in(tmp_path)
    assert cluster.sent == await everything(cluster.second.journal)
    assert 0 == (await cluster.second.report()).waiting
