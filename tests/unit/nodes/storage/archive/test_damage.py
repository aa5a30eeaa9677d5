"""A damaged object or file holds up no other, and the warning lasts as long as the damage."""

import contextlib

import pyarrow.parquet as pq
import pytest

from common.errors import StoreError
from common.protocol.admin import Report
from common.protocol.requests_and_replies import State
from facade.status.safety_and_warnings import archive_warnings
from nodes.storage.archive.uploader import REPAIR_S
from nodes.storage.segments import file_reader, file_state_across_threads
from tests.support.nodes.journals import ORIGIN, check_journal, commit_own, range_of
from tests.support.storage.archived_logs import ENTRIES, IDS, archived, filled, restored
from tests.support.storage.damage import damage, earlier_format
from tests.support.storage.uploads import TwoNodes, spooled_text
from tests.unit.nodes.storage.archive.nodes import archived_ids, objects, without_rewrites
from tests.unit.nodes.storage.segments.journals import LARGE, erase, everything, files, messages

FAULTS = {
    "unused column": lambda file: damage(file, "time"),
    "ids": lambda file: damage(file, "id"),
    "truncated": lambda file: file.write_bytes(file.read_bytes()[:100]),
    "missing": lambda file: file.unlink(),
}


@pytest.fixture(autouse=True)
def _read_by_range(monkeypatch):
    """Tiny objects are fetched as those of the usual size are."""
    monkeypatch.setattr(file_state_across_threads, "SMALL_BYTES", 0)
    monkeypatch.setattr(file_reader, "TAIL_BYTES", 8)
    monkeypatch.setattr(file_reader, "TAIL_SHARES", (1 / 50, 1 / 6, 1 / 2, 0.9, 1))


async def work(one):
    """Do all that can be done, and let the waiting periods pass."""
    for _ in range(3):
        with contextlib.suppress(StoreError):
            await one.archiver.flush()
        one.now_s += REPAIR_S


def ids_outside(tmp_path, damaged):
    """The ids in all objects but one."""
    intact = (file for file in objects(tmp_path) if file != damaged)
    return sorted(value for file in intact for value in pq.ParquetFile(file).read(["id"])["id"].to_pylist())


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "topic"), [*((fault, "web") for fault in FAULTS), ("ids", "")])
async def test_erased_text_leaves_an_intact_object_beside_a_damaged_one(node, tmp_path, fault, topic):
    """The two overlap in time. The damaged one follows when it is put back."""
    first, others = node("first", leads=True), [message._replace(topic=topic) for message in ENTRIES[1:20:2]]
    with without_rewrites():
        for after, some in ((0, ENTRIES[:20:2]), (10, others)):
            await first.journal.commit([range_of(some, after=after)], None)
            await first.archiver.flush()
    await erase(first.journal, ENTRIES[:1])
    intact = (damaged := objects(tmp_path)[0]).read_bytes()
    FAULTS[fault](damaged)
    first.open()
    await commit_own(first.journal, await first.journal.plan_erasure(IDS[1]))
    await work(first)

    assert IDS[3:20:2] == ids_outside(tmp_path, damaged)
    assert [IDS[3]] == [message.id for message in await first.journal.get([IDS[3]])]
    with pytest.raises(StoreError, match=damaged.name):
        await first.archiver.flush()
    report = Report(service="logging-service", state=State.READY, archive=await first.report())
    (warning,) = archive_warnings({"a:1": report})
    assert (True, True, False) == tuple(text in warning for text in (damaged.name, "erased text", "has all"))

    damaged.write_bytes(intact)
    await work(first)
    assert IDS[2:20] == archived_ids(tmp_path)
    assert "" == (await first.report()).problem
    await check_journal(first.journal)


@pytest.mark.slow
@pytest.mark.parametrize("is_earlier", [False, True])
async def test_a_range_of_a_large_object_is_verified(node, tmp_path, monkeypatch, is_earlier):
    """Also if the damage comes after the first read. The rest of the object stays readable."""
    monkeypatch.setattr(file_state_across_threads, "FETCHED_BYTES", 0)
    first, sent = node("first", leads=True, sizes=LARGE), messages(80)
    await first.journal.commit([range_of(sent)], None)
    with earlier_format(is_used=is_earlier):
        await first.settle()
    first.open()
    assert 1 == len(await first.journal.get([sent[40].id]))
    (file,) = objects(tmp_path)
    damage(file)

    for read in (first.journal.load(ORIGIN, 0, 80), first.journal.get([sent[0].id])):
        with pytest.raises(StoreError, match=file.name):
            await read
    assert 1 == len(await first.journal.get([sent[79].id]))


@pytest.mark.slow
async def test_an_uploader_goes_on_beside_an_object_that_it_cannot_adopt(node, tmp_path):
    """It keeps those messages in its own files, and does not upload them again."""
    first, second = await filled(node)
    await first.settle()
    intact = damage(damaged := objects(tmp_path)[0])
    second.leads, expected = True, [message for message in messages(55) if message.id != IDS[45]]
    others = ids_outside(tmp_path, damaged)
    await second.journal.commit([range_of(expected[-5:], after=50)], None)
    await erase(second.journal, [ENTRIES[45]])
    await work(second)

    assert [message.id for message in expected if message.id >= others[0]] == ids_outside(tmp_path, damaged)
    assert expected == await everything(second.journal)
    damaged.write_bytes(intact)
    await work(second)
    assert expected == await everything(second.journal)
    assert 0 == second.local_bytes()


@pytest.mark.slow
async def test_uploads_leave_out_a_damaged_file_until_it_is_repaired(node, tmp_path):
    """Meanwhile the archive does not claim to be complete."""
    first = node("first", leads=True)
    await first.journal.commit([range_of(ENTRIES)], None)
    await first.journal.engine.sealer.seal_all()
    damage(damaged := files(first.path)[0])
    await work(first)
    await work(first)
    assert IDS[20:] == archived_ids(tmp_path)
    assert 0 == (await first.head()).until_ms
    assert 20 == (await first.report()).waiting

    await first.journal.repairs.rebuild(damaged.name, [range_of(ENTRIES)])
    await first.settle()
    third, head = await restored(node, tmp_path)
    assert ENTRIES == await everything(third.journal)
    assert head.until_ms > 0


@pytest.mark.slow
async def test_the_spool_keeps_the_messages_of_a_damaged_file_and_loses_erased_ones(memory_node, tmp_path):
    """It may have their only intact copy."""
    cluster = await TwoNodes.started(memory_node)
    kept, erased = await cluster.flood("audit", "web")
    journal = cluster.first.journal
    await journal.engine.sealer.seal("audit")
    folder = cluster.first.tables.folder
    folder.remove(next(name for name in folder.names() if "audit" in name))
    await journal.repairs.verify()
    await erase(journal, [erased])
    await cluster.rounds()

    assert kept.id in spooled_text(tmp_path)
    assert erased.id not in spooled_text(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
async def test_a_copy_repairs_its_object_before_it_is_deleted(node, tmp_path, fault):
    """A flipped bit does not change the size of the object."""
    _, second = await archived(node, local_bytes=10**9)
    intact = (damaged := objects(tmp_path)[0]).read_bytes()
    FAULTS[fault](damaged)
    second.close()
    await work(second := node("second"))
    assert intact == damaged.read_bytes()
    assert 0 == second.local_bytes()
    assert "" == (await second.report()).problem


@pytest.mark.slow
async def test_a_damaged_copy_does_not_replace_a_damaged_object(node, tmp_path):
    """The warning names the object, and the other copies are still deleted."""
    _, second = await archived(node, entries=ENTRIES[:21], local_bytes=10**9)
    damage(damaged := objects(tmp_path)[0])
    FAULTS["truncated"](next(second.path.parent.rglob(damaged.name)))
    before = damaged.read_bytes()
    second.close()
    await work(second := node("second"))
    assert before == damaged.read_bytes()
    assert [f"{damaged.name}.damaged"] == [file.name for file in second.path.parent.rglob("*.parquet*")]
    assert damaged.name in (await second.report()).problem


@pytest.mark.slow
async def test_an_erasure_within_a_damaged_object_does_not_prevent_a_restore(node, tmp_path):
    """The message stays erased when the object is put back."""
    first, _ = await archived(node)
    await erase(first.journal, ENTRIES[:1])
    intact = damage(damaged := objects(tmp_path)[0], "id")
    await work(first)

    third, _ = await restored(node, tmp_path)
    await work(third)
    assert IDS[-1:] == [message.id for message in await third.journal.get(IDS[-1:])]
    assert damaged.name in (await third.report()).problem
    damaged.write_bytes(intact)
    assert ENTRIES[1:] == await everything(third.journal)


@pytest.mark.slow
@pytest.mark.parametrize("is_repeated", [False, True])
async def test_a_late_message_within_a_damaged_object_holds_up_no_upload(node, tmp_path, is_repeated):
    """It may be a duplicate, so it cannot be sealed. A restore finds it in the spool."""
    first, late = node("first", leads=True), ENTRIES[5]
    early = [message for message in ENTRIES[:20] if is_repeated or message != late]
    await first.journal.commit([range_of(early)], None)
    await first.settle()
    intact = damage(damaged := objects(tmp_path)[0], "id")
    first.open()
    await first.journal.commit([range_of([late, *ENTRIES[20:]], after=len(early))], None)
    await work(first)
    await work(first)
    assert IDS[20:] == ids_outside(tmp_path, damaged)

    third, _ = await restored(node, tmp_path)
    damaged.write_bytes(intact)
    await work(third)
    assert ENTRIES == await everything(third.journal)
    await work(first)
    assert IDS == archived_ids(tmp_path)
    assert not bool((await first.head()).spool)
    await check_journal(first.journal)
