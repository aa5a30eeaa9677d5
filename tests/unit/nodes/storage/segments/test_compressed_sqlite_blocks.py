"""Batches that are stored as blocks. test_model.py compares their reads, and test_steps.py interrupts their sealing."""

import asyncio
import itertools
import sqlite3
from contextlib import closing

import pytest

from common.errors import FatalError, StoreError
from common.ids import time_ms
from common.protocol.replication import PackedRecords, Record
from nodes.storage.db import checksums
from nodes.storage.maintenance.seal import sealer, unsealed_backlog
from nodes.storage.recovery import copying_journal_files
from nodes.storage.recovery.backups import incremental_file_updates
from nodes.storage.segments import compressed_sqlite_blocks
from nodes.storage.value_types import ABOVE_ALL, Claim, Range, SegmentLimits
from tests.support.nodes.journals import ORIGIN, check_journal, execute, expire, packed_of, packed_range, range_of
from tests.support.storage.jobs import meta, running, with_keys
from tests.support.storage.upkeep import in_memory
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import erase, everything, files, messages, sealed_ids, sealing

SIZES = SegmentLimits(segment_rows=20, block_rows=5)
ALL = messages(30)


def rows_and_blocks(path):
    """The numbers of both in a journal."""
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute("SELECT (SELECT count(*) FROM messages), count(*) FROM blocks").fetchone()


@pytest.mark.slow
@pytest.mark.parametrize("make", [packed_range, range_of, with_keys])
async def test_a_batch_is_one_block_until_it_is_sealed(path, make):
    """Packed or not, with keys or without. Earlier versions refuse the journal from then on."""
    with sealing(path, SIZES) as journal:
        await journal.commit([batch := make(ALL[:10])], None)
        assert (0, 1) == rows_and_blocks(path)
        assert "6" == meta(path)["format"]
        await journal.commit([range_of(ALL[10:12], after=10)], None)
        for _ in range(2):
            assert ALL[:12] == await everything(journal)
            assert 12 == journal.last_arrival()
            assert tuple(batch.records) == (await journal.load(ORIGIN, 0, 10)).records
            await journal.engine.sealer.seal()
    assert (0, 0) == rows_and_blocks(path)
    assert 1 == len(files(path))


@pytest.mark.slow
async def test_packed_keys_have_the_same_claims_before_and_after_sealing(path):
    """They count from their arrival if their ids are older, and the ids of a batch need not ascend."""
    batch, keys = ALL[:10][::-1], [f"key-{number}" for number in range(10)]
    records = PackedRecords(1, packed_of(batch).with_keys(keys), 3, time_ms(ALL[5].id))
    expected = {record.key: Claim.implied_by(record) for record in records}
    with sealing(path, SIZES, clock=lambda: time_ms(ALL[5].id) / 1_000) as journal:
        await journal.commit([Range(ORIGIN, 0, 10, records)], None)
        assert (0, 1) == rows_and_blocks(path)
        for _ in range(2):
            assert tuple(records) == (await journal.load(ORIGIN, 0, 10)).records
            assert expected == await journal.find_keys([*keys, "other"])
            await journal.engine.sealer.seal()


@pytest.mark.slow
async def test_a_journal_that_does_not_seal_has_rows(path):
    """So the way back to an earlier version stays open."""
    with sealing(path, SIZES) as journal:
        journal.maintenance.sealing = False
        await journal.commit([packed_range(ALL[:10])], None)
        assert ALL[:10] == await everything(journal)
    assert (10, 0) == rows_and_blocks(path)
    assert "3" == meta(path)["format"]


@pytest.mark.sampled
@pytest.mark.parametrize("earlier", ["row", "block", "segment", "same commit", "same batch", "erased"])
@pytest.mark.parametrize("neighbours", [0, 150])
async def test_a_known_id_is_not_stored_again(earlier, neighbours):
    """Wherever the first copy is, and however many rows lie between the ids of the batch."""
    first, *between, last = messages(neighbours + 7)
    batch, others = [first, *between[:5], last], between[5:]
    known = packed_range(batch[-5:] if earlier == "block" else [last], origin=12)
    journal = in_memory(SIZES)
    await journal.commit([range_of(others, origin=13), *([] if earlier.startswith("same") else [known])], None)
    if earlier == "segment":
        await journal.engine.sealer.seal_all()
    if earlier == "erased":
        await erase(journal, [last])
    ranges = [packed_range([*batch, last] if earlier == "same batch" else batch)]
    await journal.commit([known, *ranges] if earlier == "same commit" else ranges, None)

    assert [first, *between, last][: -1 if earlier == "erased" else None] == await everything(journal)
    await check_journal(journal)


@pytest.mark.parametrize("count", [1, 2 * compressed_sqlite_blocks.MAX_BINARY_SEARCHES])
async def test_few_and_many_ids_are_found_in_overlapping_blocks(count):
    """They are searched in different ways."""
    entries = messages(400)
    journal = in_memory(SegmentLimits(block_rows=5))
    await journal.commit([packed_range(entries[start::4], origin=20 + start) for start in range(3)], None)
    for start in range(0, 400, max(count, 21)):  # 21 reaches each block, and the last id
        wanted = entries[start : start + count]
        assert [one for one in wanted if one in entries[3::4]] == await journal.lacking(wanted)


async def test_a_known_key_makes_one_message():
    """Two replicas that were apart have stored one keyed batch under different ids."""
    again = [old._replace(id=new.id) for old, new in zip(ALL[:10], ALL[10:], strict=False)]
    journal = in_memory(SIZES)
    await journal.commit([with_keys(ALL[:10]), Range(12, 0, 10, with_keys(again).records)], None)
    assert ALL[:10] == await everything(journal)


async def test_an_import_finds_a_twin_of_the_same_commit():
    """The imported record has the twin's id, and no key."""
    first, twin = ALL[0], ALL[0]._replace(id=ALL[1].id)
    journal = in_memory(SIZES)
    await journal.commit([range_of([first], origin=12, key="k")], None)
    await journal.commit([range_of([twin], origin=13, key="k"), packed_range([twin, *ALL[2:10]])], None)
    assert [first, *ALL[2:10]] == await everything(journal)


@pytest.mark.slow
async def test_rows_and_blocks_are_sealed_in_the_order_of_their_arrival(path):
    """So neither waits for ever behind the other."""
    entries, bounds = messages(70), [0, 3, 13, 23, 26, 30, 34, 38, 42, 46, 56, 60, 70]
    with sealing(path, SIZES) as journal:
        for start, stop in itertools.pairwise(bounds):
            await journal.commit([range_of(entries[start:stop], after=start)], None)
        for count in (13, 33, 46, 60, 70):
            await journal.engine.sealer.seal()
            assert [entry.id for entry in entries[:count]] == sealed_ids(path)


@pytest.mark.slow
async def test_blocks_with_erased_messages_are_rewritten_together(path):
    """Else each would become a file of its own."""
    with sealing(path, SIZES) as journal:
        await journal.commit([packed_range(ALL[start : start + 5], after=start) for start in range(0, 30, 5)], None)
        await erase(journal, ALL[::5])
        await journal.engine.compactor.rewrite()
    assert (0, 0) == rows_and_blocks(path)
    assert 2 == len(files(path))
    assert [message.id for message in ALL if message not in ALL[::5]] == sealed_ids(path)


@pytest.mark.slow
@pytest.mark.parametrize("job", ["rewrite", "seal"])
async def test_an_erased_text_leaves_the_files(path, job):
    """The block is dropped, and the write-ahead log is emptied again after that."""
    secret = ALL[3]._replace(msg="zq8Xk2Vw")
    with sealing(path, SIZES) as journal:
        await journal.commit([packed_range([*ALL[:3], secret, *ALL[4:10]])], None)
        await erase(journal, [secret])
        await journal.maintenance.scrub()
        assert secret.msg.encode() in path.read_bytes()  # so the text can be seen although it is compressed
        await (journal.engine.compactor.rewrite() if job == "rewrite" else journal.engine.sealer.seal())
        assert journal.maintenance.needs_scrub
        await journal.maintenance.scrub()

        assert ALL[:3] + ALL[4:10] == await everything(journal)
        assert secret.id not in sealed_ids(path)
        assert not any(secret.msg.encode() in file.read_bytes() for file in path.parent.glob("*") if file.is_file())


@pytest.mark.slow
async def test_retention_by_size_removes_only_what_is_too_much(path):
    """An expired row counts as free although its block still has it."""
    with sealing(path, SegmentLimits()) as journal:
        await journal.commit([packed_range(messages(2_000))], None)
        await journal.maintenance.scrub()
        assert 50 < await expire(journal, ABOVE_ALL, above_bytes=11_000) < 1_500
        assert 0 == await expire(journal, ABOVE_ALL, above_bytes=11_000)


@pytest.mark.parametrize("damage", ["UPDATE blocks SET packed = zeroblob(length(packed))", "DELETE FROM blocks"])
async def test_damage_is_found(path, tmp_path, damage):
    """By a read, at the next start, and by a backup."""
    with sealing(path, SIZES) as journal:
        await journal.commit([packed_range(ALL[:10])], None)
        execute(path, damage)
        with pytest.raises(StoreError, match="damaged"):
            incremental_file_updates.back_up(path, tmp_path / "backup")
        with pytest.raises(StoreError, match="damaged"):
            await everything(journal)
    execute(path, "DELETE FROM meta WHERE name = 'damage'")
    with pytest.raises(FatalError, match="damaged"), sealing(path):
        pass


@pytest.mark.slow
async def test_a_backup_has_the_blocks(path, tmp_path):
    """With their arrival numbers, which the restored journal continues."""
    with sealing(path, SIZES) as journal:
        await journal.commit([packed_range(ALL[:10])], None)
        assert 10 == incremental_file_updates.back_up(path, tmp_path / "backup")[0].messages
    copying_journal_files.copy_to_journal(tmp_path / "backup", restored := tmp_path / "restored.sqlite")
    with sealing(restored, SIZES) as journal:
        await journal.commit([Range(12, 0, 1, (Record.of(ALL[10], 1),))], None)
        assert [message.id for message in ALL[9:11]] == [message.id for message in (await journal.arrivals(9, 11))[0]]
        assert 11 == journal.last_arrival()


@pytest.mark.slow
async def test_a_journal_from_before_blocks_gets_their_table(path):
    """It keeps its segments, and is not taken for one of an earlier release."""
    with sealing(path, SIZES) as journal:
        await journal.commit([range_of(ALL[:3])], None)
        await journal.engine.sealer.seal()
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.execute("DROP TABLE blocks")
        checksums.compute_checksums(connection)
    with sealing(path, SIZES) as journal:
        await journal.commit([packed_range(ALL[3:10], after=3)], None)
        await check_journal(journal)
        assert ALL[:10] == await everything(journal)
        assert journal.cluster.inherited is False


@pytest.mark.slow
@in_virtual_time
async def test_batches_wait_while_sealing_is_far_behind():
    """For a limited time each, and no longer once it has caught up."""
    entries, clock = messages(10 * (2 * unsealed_backlog.BEHIND + 1)), asyncio.get_running_loop().time

    async def waited_s():
        began_s = clock()
        await journal.engine.sealer.wait_if_behind()
        return clock() - began_s

    with running(sizes=SIZES) as journal:
        assert 0 == await waited_s()
        await asyncio.sleep(0.1)
        async with journal.engine.sealer.lock:
            await journal.commit([packed_range(entries[n : n + 10], after=n) for n in range(0, len(entries), 10)], None)
            await asyncio.sleep(2 * sealer.TICK_S)
            assert sealer.WAIT_S == pytest.approx(await waited_s())
        assert sealer.WAIT_S > await waited_s()
        assert entries == await everything(journal)
