"""When the compactor, the sealer, the packer and the patrol run their jobs, and how they go on after a failure."""

import asyncio
import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import DamagedError, StoreError
from common.protocol.replication import ERASURE, Record
from nodes.storage.log.writer import ChangedError
from nodes.storage.maintenance.compaction import compactor, erasure_packer
from nodes.storage.maintenance.compaction.compactor import BLOCKED_S, EXPIRED_S, TIDY_S, WASTE
from nodes.storage.maintenance.compaction.file_replacement import LargeMerger, Replacement
from nodes.storage.maintenance.compaction.old_index_upgrades import UnindexedSegments
from nodes.storage.maintenance.damage import file_checks
from nodes.storage.maintenance.seal import sealer, unsealed_backlog
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import ORIGIN, commit_own, range_of
from tests.support.storage.jobs import in_background, now_s, numbers_in_files, with_file
from tests.support.storage.merge_plans import PAIRS, add, listing, names
from tests.support.storage.upkeep import ENTRIES, IDS, SIZES, in_memory
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.entries import as_object, entry, neighbours
from tests.unit.nodes.storage.segments.journals import erase
from tests.unit.nodes.storage.tiers import sent


async def with_idle_jobs(monkeypatch):
    """A journal with a catalog entry, and the mocks that stand in for its compactor's jobs."""
    journal = await listing(as_object(entry(0, 9)))
    await journal.engine.compactor.merge()  # This ends the pass over the catalog that follows a start.
    monkeypatch.setattr(file_checks, "compare_with_folder", lambda *_: asyncio.Event().wait())
    jobs = AsyncMock(**{"merge.return_value": False, "add_index.return_value": False})
    for name in ("settle", "rewrite", "merge", "add_index"):
        monkeypatch.setattr(journal.engine.compactor, name, getattr(jobs, name))
    return journal, jobs


# The compactor


@in_virtual_time
async def test_changes_share_a_rewrite_but_deferred_removals_are_settled_at_once(monkeypatch):
    journal, jobs = await with_idle_jobs(monkeypatch)
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(1)
        journal.engine.changes.note()
        await asyncio.sleep(1)
        assert 1 == jobs.settle.await_count

        journal.engine.compactor.wake()
        await asyncio.sleep(1)
        assert 2 == jobs.settle.await_count
        assert 1 == jobs.rewrite.await_count

        await asyncio.sleep(10 * TIDY_S)
        assert 2 == jobs.rewrite.await_count
        jobs.rewrite.assert_awaited_with(WASTE, is_background=True)


@in_virtual_time
async def test_only_one_rewrite_an_hour_takes_files_with_few_expired_messages(monkeypatch):
    journal, jobs = await with_idle_jobs(monkeypatch)
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(EXPIRED_S + 2 * TIDY_S)
        journal.engine.changes.note()
        await asyncio.sleep(2 * TIDY_S)

    *_, purge, later = wastes = [call.args[0] for call in jobs.rewrite.await_args_list]
    assert 0 == purge
    assert WASTE == later
    assert 1 == wastes.count(0)


@pytest.mark.parametrize("job", ["merge", "add_index"])
@in_virtual_time
async def test_spare_work_goes_on_without_a_long_pause_until_none_is_left(monkeypatch, job):
    journal, jobs = await with_idle_jobs(monkeypatch)
    getattr(jobs, job).side_effect = [True, True, False]
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(1)

    assert 3 == getattr(jobs, job).await_count


@in_virtual_time
async def test_a_removal_that_cannot_be_settled_is_tried_each_second_and_logged_once_for_each_outage(
    monkeypatch, logged
):
    journal, jobs = await with_idle_jobs(monkeypatch)
    missing = StoreError("a file is missing")
    jobs.settle.side_effect = [missing, missing, None, missing, None]
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(1.5 * BLOCKED_S)
        assert 2 == jobs.settle.await_count
        assert 1 == jobs.rewrite.await_count, "the other jobs go on"

        await asyncio.sleep(10 * BLOCKED_S)
        assert 3 == jobs.settle.await_count
        journal.engine.changes.note()
        await asyncio.sleep(10 * BLOCKED_S)

    assert 2 == sum(line.get("reason") == str(missing) for line in logged)


@in_virtual_time
async def test_a_failed_merge_is_reported_and_tried_again_without_a_change(monkeypatch):
    journal, jobs = await with_idle_jobs(monkeypatch)
    jobs.merge.side_effect = [StoreError("no room"), False]
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(TIDY_S - 1)
        assert "no room" == journal.engine.compactor.error

        await asyncio.sleep(2)
        assert "" == journal.engine.compactor.error
        assert 2 == jobs.merge.await_count


@in_virtual_time
async def test_the_patrol_goes_on_after_a_failure(monkeypatch):
    monkeypatch.setattr(
        file_checks, "compare_with_folder", compare_with_folder := AsyncMock(side_effect=StoreError("failed"))
    )
    with in_background(in_memory().engine.compactor.run()):
        await asyncio.sleep(2.5 * TIDY_S)

    assert 3 == compare_with_folder.await_count


@pytest.mark.slow
@in_virtual_time
async def test_a_file_that_has_expired_whole_is_deleted_before_the_next_rewrite_is_due():
    journal, _ = await with_file(range_of(ENTRIES[:2]))
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(1)
        await commit_own(journal, [record_of(0, ORIGIN, 2, IDS[1])])
        await asyncio.sleep(1)

    assert {} == journal.tables.folder.files


@in_virtual_time
async def test_the_damage_of_a_file_that_is_put_back_is_forgotten_without_a_change():
    journal, name = await with_file(range_of(ENTRIES[:1]))
    data = journal.tables.folder.files.pop(name)
    with in_background(journal.engine.compactor.run()):
        await asyncio.sleep(2.5 * TIDY_S)
        assert [name] == list(journal.repairs.damaged)

        journal.tables.folder.files[name] = data
        await asyncio.sleep(TIDY_S)
        assert [] == list(journal.repairs.damaged)


@pytest.mark.slow
async def test_compact_seals_and_leaves_no_erased_text_and_no_stray_file():
    journal, _ = await with_file(range_of(ENTRIES[:2]))
    await journal.commit([range_of(ENTRIES[2:3], after=2)], None)
    await commit_own(journal, await journal.plan_erasure(IDS[0]))
    journal.tables.folder.files["1-stray.parquet.partial"] = b""
    await journal.engine.compactor.compact()

    assert 1 == len(journal.tables.folder.files)
    assert {1, 2} == numbers_in_files(journal)


async def test_compact_merges_eagerly_and_adds_indexes_until_neither_is_left(monkeypatch):
    journal, jobs = await with_idle_jobs(monkeypatch)
    monkeypatch.setattr(file_checks, "compare_with_folder", AsyncMock())
    jobs.merge.side_effect = [True, False, False]
    jobs.add_index.side_effect = [True, False]
    await journal.engine.compactor.compact()

    assert 2 == jobs.add_index.await_count
    jobs.merge.assert_awaited_with(eager=True)
    jobs.rewrite.assert_awaited_once_with()


@pytest.mark.parametrize("holder", ["read", "backup"])
@in_virtual_time
async def test_compact_waits_for_a_long_read_and_then_says_that_it_keeps_the_space(monkeypatch, holder):
    monkeypatch.setattr(compactor, "RELEASE_S", 0.5)
    engine = in_memory().engine
    engine.segments.write("1-replaced.parquet", b"")
    monkeypatch.setattr(engine, "scrub", AsyncMock(return_value=holder != "backup"))
    read = engine.segments.pinned() if holder == "read" else contextlib.nullcontext()
    with read, pytest.raises(StoreError, match="long read"):
        await engine.compactor.compact()

    assert pytest.approx(0.5) == now_s()


@pytest.mark.parametrize("error", [ChangedError("changed"), DamagedError("damaged")], ids=str)
async def test_a_merge_whose_input_has_changed_or_is_damaged_is_planned_again(monkeypatch, error):
    monkeypatch.setattr(Replacement, "prepare", AsyncMock(side_effect=error))
    journal = await listing(entry(0, 100), entry(1, 100))

    assert await journal.engine.compactor.merge()


async def test_a_large_merge_takes_one_step_in_each_call_and_no_index_is_added_meanwhile(monkeypatch):
    replacement = AsyncMock(**{"advance.return_value": False, "is_outdated.return_value": False})
    monkeypatch.setattr(Replacement, "prepare", AsyncMock(return_value=replacement))
    monkeypatch.setattr(UnindexedSegments, "next", AsyncMock(return_value=entry(0, 9)))
    jobs = (await listing(*neighbours(*[100] * 4), sizes=PAIRS)).engine.compactor
    for steps in range(3):
        assert await jobs.merge()
        assert steps == replacement.advance.await_count

    assert not await jobs.add_index()
    replacement.finish.assert_not_awaited()


@in_virtual_time
async def test_heavy_ingestion_holds_back_large_merges_except_for_compact(monkeypatch):
    monkeypatch.setattr(LargeMerger, "must_wait", Mock(return_value=True))
    monkeypatch.setattr(LargeMerger, "start", start := AsyncMock(return_value=True))
    jobs = (await listing(*neighbours(*[100] * 4), sizes=PAIRS)).engine.compactor
    assert await jobs.merge(), "the caller should ask again"
    assert compactor.HELD_BACK_S == now_s()
    start.assert_not_awaited()

    assert await jobs.merge(eager=True)
    assert {"eager": True} == start.await_args.kwargs


@pytest.mark.parametrize(("messages", "finished"), [(100, 1), (200, 0)], ids=["normal", "large"])
async def test_a_file_gets_its_index_by_a_rewrite_which_is_done_in_steps_for_a_large_one(
    monkeypatch, messages, finished
):
    file = entry(0, 9, messages)
    monkeypatch.setattr(Replacement, "prepare", prepare := AsyncMock())
    monkeypatch.setattr(UnindexedSegments, "next", AsyncMock(return_value=file))

    assert await (await listing(file)).engine.compactor.add_index()
    assert {file.name} == names(prepare.await_args.args[-1].inputs)
    assert finished == prepare.return_value.finish.await_count


async def test_a_rewrite_passes_over_a_damaged_file_and_one_that_changes_meanwhile(monkeypatch):
    monkeypatch.setattr(Replacement, "prepare", prepare := AsyncMock(side_effect=ChangedError("changed")))
    damaged, changing = (file.hiding([0]) for file in neighbours(2, 2))
    journal = await listing(damaged, changing)
    journal.engine.segments.report(damaged.name, "it is missing")
    await journal.engine.compactor.rewrite()

    assert [{changing.name}] == [names(call.args[-1].inputs) for call in prepare.await_args_list]


# The packer


@in_virtual_time
async def test_erasures_are_packed_once_they_are_many_and_from_then_on_for_each_page():
    journal = in_memory(SIZES._replace(unpacked_erasures=4, page_erasures=2))
    unpacked = []
    with in_background(journal.engine.compactor.packer.run()):
        for after, message_id in enumerate(IDS[:6]):
            await journal.commit([sent(ORIGIN, Record(0, message_id, "", term=ERASURE), after=after)], None)
            await asyncio.sleep(1)
            unpacked.append(journal.engine.cache.erasure_rows)

    assert [1, 2, 3, 0, 1, 0] == unpacked


@in_virtual_time
async def test_packing_is_repeated_after_a_failure():
    journal = in_memory(SIZES._replace(unpacked_erasures=1))
    await journal.commit([range_of(ENTRIES[:1])], None)
    await erase(journal, ENTRIES[:1])
    journal.tables.connection.full = True
    with in_background(journal.engine.compactor.packer.run()):
        await asyncio.sleep(1)
        journal.tables.connection.full = False
        await asyncio.sleep(erasure_packer.RETRY_S)

    assert 0 == journal.engine.cache.erasure_rows


# The sealer


async def with_slow_sealer(monkeypatch, seal_s):
    """A journal whose sealer is always behind, and takes some seconds for each segment."""
    monkeypatch.setattr(unsealed_backlog, "BEHIND", 0)
    journal = in_memory()
    await journal.commit([range_of(ENTRIES[:4])], None)
    monkeypatch.setattr(journal.engine.sealer, "seal", lambda _topic: asyncio.sleep(seal_s, result=True))
    return journal


@in_virtual_time
async def test_a_trickle_is_measured_less_often_and_is_still_sealed_after_it_ends(monkeypatch):
    monkeypatch.setattr(unsealed_backlog, "measure", measure := Mock(wraps=unsealed_backlog.measure))
    journal = in_memory(SIZES._replace(segment_rows=65_536))
    with in_background(journal.engine.sealer.run()):
        await asyncio.sleep(0.5)
        for after, message_id in enumerate(IDS[:6]):
            await journal.commit([sent(ORIGIN, Record(0, message_id, "text"), after=after)], None)
            await asyncio.sleep(1)
        assert 2 == measure.call_count
        assert not journal.maintenance.has_sealed

        await asyncio.sleep(unsealed_backlog.QUIET_S + 2)
        assert journal.maintenance.has_sealed


async def waited_s(journal):
    began_s = now_s()
    await journal.engine.sealer.wait_if_behind()
    return round(now_s() - began_s, 3)


@pytest.mark.parametrize(("seal_s", "wait_s"), [(0.5, sealer.WAIT_S), (5, 5), (60, sealer.LONGEST_WAIT_S)])
@in_virtual_time
async def test_a_batch_waits_for_a_sealer_that_is_behind_as_long_as_the_last_segment_took(monkeypatch, seal_s, wait_s):
    journal = await with_slow_sealer(monkeypatch, seal_s)
    assert 0 == await waited_s(journal)
    with in_background(journal.engine.sealer.run()):
        await asyncio.sleep(1.5 * seal_s)
        assert wait_s == await waited_s(journal)

        journal.maintenance.sealing = False
        assert 0 == await waited_s(journal)


@in_virtual_time
async def test_a_waiting_batch_goes_on_as_soon_as_the_sealer_has_caught_up(monkeypatch):
    journal = await with_slow_sealer(monkeypatch, 5)
    with in_background(journal.engine.sealer.run()):
        await asyncio.sleep(8)
        monkeypatch.setattr(unsealed_backlog, "BEHIND", 100)
        assert 2 == await waited_s(journal)


@in_virtual_time
async def test_free_space_is_returned_after_a_pause_in_the_writes_until_that_succeeds(monkeypatch):
    journal, _ = await with_file(range_of(ENTRIES[:1]))
    monkeypatch.setattr(journal.engine, "scrub", scrub := AsyncMock(side_effect=[False, False, True]))
    with in_background(journal.engine.sealer.run(retries_s=1)):
        await asyncio.sleep(unsealed_backlog.PAUSE_S - 0.5)
        assert 0 == scrub.await_count

        await asyncio.sleep(10)
        assert 3 == scrub.await_count


@in_virtual_time
async def test_under_steady_writes_free_space_is_returned_only_at_intervals(monkeypatch):
    monkeypatch.setattr(sealer, "SHRINK_S", 4)
    journal, _ = await with_file(range_of(ENTRIES[:1]))
    journal.maintenance.sealing = False
    monkeypatch.setattr(journal.engine, "scrub", scrub := AsyncMock(return_value=False))
    with in_background(journal.engine.sealer.run()):
        for number in range(1, 10):
            await journal.commit([range_of([ENTRIES[number]], after=number)], None)
            await asyncio.sleep(1.1)

    assert 2 == scrub.await_count


# The patrol


@pytest.mark.parametrize("count", [2, 5])
@in_virtual_time
async def test_the_patrol_finds_each_missing_file_without_pausing_while_it_finds_some(monkeypatch, count):
    monkeypatch.setattr(file_checks, "STEP_FILES", 2)
    files = neighbours(*[1] * count)
    journal = await listing(*files)
    await file_checks.compare_with_folder(journal.engine, 10)

    assert names(files) == set(journal.repairs.damaged)
    assert 0 == now_s()


@in_virtual_time
async def test_the_patrol_finds_each_stray_file_and_wakes_the_compactor(monkeypatch):
    monkeypatch.setattr(file_checks, "STEP_FILES", 2)
    journal = in_memory()
    seen = journal.engine.changes.count
    await file_checks.compare_with_folder(journal.engine, 10)
    assert seen == journal.engine.changes.count

    journal.tables.folder.files |= {f"{number}-stray.parquet.partial": b"" for number in range(5)}
    await file_checks.compare_with_folder(journal.engine, 10)
    assert 20 == now_s()
    assert seen < journal.engine.changes.count
    await journal.engine.compactor.sweep()
    assert {} == journal.tables.folder.files


@pytest.mark.parametrize("start", [0, 0.5])
@in_virtual_time
async def test_the_slow_check_reads_each_local_file_once_at_its_rate(monkeypatch, start):
    """A tiny file counts with a least size."""
    monkeypatch.setattr(file_checks, "BURST_S", 0)
    monkeypatch.setattr(file_checks, "STEP_FILES", 2)
    files = [*neighbours(1, 1, 1), entry(50, 59, size_bytes=10 * file_checks.VERIFY_BYTES_PER_S)]
    journal = await listing(*files)
    await add(journal, as_object(entry(60, 69)))
    monkeypatch.setattr(journal.engine.segments, "verify", verify := Mock())
    await file_checks.verify_slowly(journal.engine, start)

    assert sorted(names(files)) == sorted(call.args[0] for call in verify.call_args_list)
    assert pytest.approx(10 + 3 * file_checks.LEAST_BYTES / file_checks.VERIFY_BYTES_PER_S) == now_s()


async def test_the_damage_of_a_file_that_is_no_longer_listed_is_forgotten():
    journal = in_memory()
    journal.engine.segments.report("1-gone.parquet", "it is missing")
    await journal.engine.in_background(lambda log: file_checks.verify_listed(log, "1-gone.parquet"))
    await journal.engine.compactor.sweep()

    assert [] == list(journal.repairs.damaged)
