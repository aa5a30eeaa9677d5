"""Journals in memory with a few files: what holds before removals are applied, and while a file is missing."""

import asyncio
import itertools

import pytest

from common.errors import StoreError
from common.protocol.log_message import canonical
from nodes.storage.maintenance.compaction import compactor
from nodes.storage.value_types import IdRange, hour_of
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import ORIGIN, check_journal, commit_own, range_of
from tests.support.storage.jobs import numbers_in_files, running
from tests.support.storage.upkeep import ENTRIES, IDS, in_memory, lose, with_two_files
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import erase, everything

HOUR = hour_of(IDS[0])


async def test_counts_and_digests_are_the_same_before_and_after_removals_reach_the_files():
    """One file has expired whole. The other has an expired message, an erased one, and one that came again."""
    journal, _ = await with_two_files()
    await commit_own(journal, [record_of(0, ORIGIN, 5, IDS[4]), *await journal.plan_erasure(IDS[5])])
    await journal.commit([range_of(ENTRIES[6:7], origin=12)], None)
    peer = in_memory()
    await peer.commit([range_of(ENTRIES[6:8])], None)

    for is_pending in (True, False):
        assert is_pending == await journal.maintenance.has_unsettled()
        assert ENTRIES[6:8] == await everything(journal)
        assert 1 == await journal.short_read(lambda snapshot: snapshot.count_between("", IDS[7]))
        for until in (IDS[6], IDS[-1]):
            assert await peer.hours(HOUR, until) == await journal.hours(HOUR, until)
        await journal.engine.compactor.settle()


@pytest.mark.slow
async def test_a_missing_file_holds_up_only_its_own_erasures():
    """An erased text leaves the other file, although the missing one overlaps it and may have that id, too."""
    journal, (older, _) = await with_two_files([*ENTRIES[:3], ENTRIES[8], *ENTRIES[4:8]])
    erasures = await journal.plan_erasure(IDS[0], IDS[5])
    journal = lose(journal, older)
    await commit_own(journal, erasures)
    with pytest.raises(StoreError, match="missing"):
        await journal.engine.compactor.settle()
    await journal.engine.compactor.rewrite()

    assert {4, 6, 7} == numbers_in_files(journal)
    assert await journal.maintenance.has_unsettled()


async def test_retention_cannot_divide_a_missing_file_but_passes_it():
    journal, (older, _) = await with_two_files()
    journal = lose(journal, older)
    with pytest.raises(StoreError, match="missing"):
        await journal.plan_cutoffs(IDS[1])
    await commit_own(journal, await journal.plan_cutoffs(IDS[4]))
    await journal.maintenance.apply_cutoffs()
    await journal.engine.compactor.rewrite()

    assert ENTRIES[5:8] == await everything(journal)
    assert [] == list(journal.repairs.damaged)


@pytest.mark.slow
async def test_a_repair_needs_all_records_and_adds_no_erased_expired_or_repeated_message():
    """The repeated message has arrived while its file was missing."""
    journal, (older, _) = await with_two_files()
    await commit_own(journal, await journal.plan_cutoffs(IDS[0]))
    await erase(journal, ENTRIES[1:2])
    journal = lose(journal, older)
    await journal.commit([range_of(ENTRIES[2:3], origin=12)], None)
    await journal.repairs.verify()
    assert IdRange(IDS[0], IDS[3]) == await journal.repairs.ids(older)
    assert await journal.repairs.topics(older) is None

    with pytest.raises(StoreError, match="records 4 to 4"):
        await journal.repairs.rebuild(older, [range_of(ENTRIES[:3])])
    await journal.repairs.rebuild(older, [range_of(ENTRIES[3:8], after=3), range_of(ENTRIES[:3])])
    await journal.engine.compactor.settle()

    assert ENTRIES[2:8] == await everything(journal)
    assert set(range(2, 8)) == numbers_in_files(journal)
    assert 6 == (await journal.size()).messages
    assert [] == list(journal.repairs.damaged)
    await check_journal(journal)


async def test_a_large_segment_has_a_run_for_each_service_or_else_pod_and_each_can_be_repaired():
    fields = [
        {"service": "shop", "pod": "a"},
        {"service": "shop", "pod": "b"},
        {"pod": "c", "host": "h"},
        {"host": "h"},
    ]
    entries = [message._replace(fields=canonical(fields[number % 4])) for number, message in enumerate(ENTRIES[:8])]
    journal, _ = await with_two_files(entries)
    await journal.maintenance.compact()
    runs = await journal.short_read(lambda snapshot: list(snapshot.extents("", "g")))
    assert {IDS[0]: 4, IDS[2]: 2, IDS[3]: 2} == {run.first_id: run.messages for run in runs}

    journal = lose(journal, runs[0].name)
    await journal.repairs.verify()
    await journal.repairs.rebuild(runs[0].name, [range_of(entries)])
    repaired = await journal.short_read(lambda snapshot: list(snapshot.extents("", "g")))
    assert entries == await everything(journal)
    assert {runs[0].run_set} == {run.run_set for run in repaired}
    assert 8 == sum(run.messages for run in repaired)


@pytest.mark.slow
@in_virtual_time
async def test_a_few_expired_messages_leave_their_file_within_an_hour_and_many_at_once():
    with running() as journal:
        await journal.commit([range_of(ENTRIES)], None)
        await journal.engine.sealer.seal_all()
        await commit_own(journal, await journal.plan_cutoffs(IDS[0]))
        await asyncio.sleep(3 * compactor.TIDY_S)
        assert 0 == min(numbers_in_files(journal))
        await asyncio.sleep(compactor.EXPIRED_S)
        assert 1 == min(numbers_in_files(journal))

        await commit_own(journal, await journal.plan_cutoffs(IDS[2]))
        await asyncio.sleep(3 * compactor.TIDY_S)
        assert 3 == min(numbers_in_files(journal))


@pytest.mark.slow
@in_virtual_time
async def test_a_rewrite_that_fails_is_reported_until_it_succeeds():
    with running() as journal:
        await journal.commit([range_of(ENTRIES[:2])], None)
        await journal.engine.sealer.seal_all()
        await erase(journal, ENTRIES[:1])
        journal.tables.connection.full = True
        await asyncio.sleep(3 * compactor.TIDY_S)
        assert "full" in journal.maintenance.error

        journal.tables.connection.full = False
        await asyncio.sleep(3 * compactor.TIDY_S)
        assert "" == journal.maintenance.error
        assert {1} == numbers_in_files(journal)


async def read_in_chunks(journal, got, size, *, is_exact):
    """The ids in each chunk, until the reader has everything."""

    def read(snapshot):
        read_ids = []
        while lacking := {origin: upto for origin, upto in snapshot.vector.items() if upto > got.get(origin, 0)}:
            advanced, batches = snapshot.chunk(got, lacking, size, is_exact=is_exact)
            got.update(advanced)
            read_ids.append([message_id for _, batch in batches for message_id in batch.ids().to_pylist()])
        return read_ids

    return await journal.long_read(read)


@pytest.mark.slow
@pytest.mark.parametrize("is_exact", [False, True])
async def test_chunks_have_each_unread_message_once_from_files_blocks_and_rows(is_exact):
    """Some were erased, and another origin has repeated one that was read and one that was not."""
    journal, _ = await with_two_files()
    await journal.commit([range_of(ENTRIES[8:11], after=8)], None)
    await journal.commit([range_of(ENTRIES[11:], after=11)], None)
    assert IDS[9:] == sorted(itertools.chain(*await read_in_chunks(journal, {ORIGIN: 9}, 2, is_exact=is_exact)))

    await erase(journal, [ENTRIES[5], ENTRIES[9]])
    unread = [message_id for message_id in IDS[2:] if message_id not in (IDS[5], IDS[9])]
    assert unread == sorted(itertools.chain(*await read_in_chunks(journal, {ORIGIN: 2}, 2, is_exact=is_exact)))

    await journal.commit([range_of([ENTRIES[0], ENTRIES[6]], origin=12)], None)
    await journal.engine.compactor.settle()
    read_ids = await read_in_chunks(journal, {ORIGIN: 2}, 2, is_exact=is_exact)
    assert unread == sorted(itertools.chain(*read_ids))
    assert not is_exact or 2 == max(map(len, read_ids))
