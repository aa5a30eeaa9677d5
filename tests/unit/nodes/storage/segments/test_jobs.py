"""Sealing, merging and repairing in memory: what changes between their steps, and what they carry over."""

import asyncio
import itertools
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest

from common import ids
from common.errors import StoreError
from common.protocol.replication import Record
from nodes.storage.db.metadata_tables import RECENT_AFTER, meta_number
from nodes.storage.log.writer import ChangedError
from nodes.storage.maintenance import throttling
from nodes.storage.maintenance.compaction import compactor, deferred_removals
from nodes.storage.maintenance.compaction.file_replacement import RETRY_LARGE_S, LargeMerger, Replacement
from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.maintenance.damage import file_checks
from nodes.storage.maintenance.seal import sqlite_to_segment_steps, unsealed_backlog
from nodes.storage.segments import sealed_idempotency_keys
from nodes.storage.segments.catalog import Span
from nodes.storage.value_types import ALL_IDS, KEY_S, Range
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import ORIGIN, claim_of_key, commit_own, range_of
from tests.support.nodes.memory import MemoryJournal
from tests.support.storage.jobs import listed, numbers_in_files, with_file
from tests.support.storage.upkeep import ENTRIES, IDS, SIZES, in_memory, lose, with_two_files
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.entries import as_object, neighbours
from tests.unit.nodes.storage.segments.journals import BEGIN_S, erase, everything


def oldest_sources(journal, **limits):
    """What the next seal would read."""
    return sqlite_to_segment_steps.read_oldest(journal.tables.view(), "", SIZES._replace(**limits), lambda: None)


# Sealing


@pytest.mark.parametrize("count", [2, 3], ids=["rows", "block"])
async def test_a_message_that_is_erased_while_it_is_sealed_neither_returns_nor_stays_in_a_file(count):
    journal = in_memory()
    await journal.commit([range_of(ENTRIES[:count])], None)
    sealed = sqlite_to_segment_steps.write(journal.engine.segments, oldest_sources(journal), SIZES, lambda: None)
    await erase(journal, ENTRIES[:1])
    await journal.engine.in_transaction(partial(sqlite_to_segment_steps.list_hidden, sealed=sealed))
    for moves in sealed.transactions:
        await journal.engine.in_transaction(partial(sqlite_to_segment_steps.hand_over, moves=moves))
    assert ENTRIES[1:count] == await everything(journal)
    assert count - 1 == (await journal.size()).messages

    await journal.engine.compactor.rewrite(waste=1)
    assert 0 not in numbers_in_files(journal)


@pytest.mark.parametrize(("batch", "expected"), [(1, 2), (3, 3)], ids=["rows", "blocks"])
async def test_a_seal_ends_at_the_limit_on_bytes(batch, expected):
    journal = in_memory()
    for after in range(0, 6, batch):
        entries = [entry._replace(msg="x" * 1_000) for entry in ENTRIES[after : after + batch]]
        await journal.commit([range_of(entries, after=after)], None)
    sources = oldest_sources(journal, segment_rows=100, segment_bytes=1_500, step_rows=1)

    assert expected == sum(len(source.records) for source in sources)


async def test_a_block_whose_messages_are_all_erased_is_deleted():
    journal = in_memory()
    await journal.commit([range_of(ENTRIES[:3])], None)
    await erase(journal, ENTRIES[:3])
    journal.engine.needs_scrub = False
    await journal.engine.compactor.rewrite()

    assert [] == journal.tables.query("SELECT name FROM blocks")
    assert journal.maintenance.needs_scrub


async def test_sealing_a_block_with_an_erased_message_asks_for_a_scrub():
    """The write-ahead log may still have the text."""
    journal = in_memory()
    await journal.commit([range_of(ENTRIES[:3])], None)
    await erase(journal, ENTRIES[:1])
    journal.engine.needs_scrub = False
    await journal.engine.sealer.seal()

    assert journal.maintenance.needs_scrub


async def test_sealed_ids_and_keys_are_known_after_a_restart():
    journal, _ = await with_file(range_of(ENTRIES[:1], key="k"))
    reopened = MemoryJournal(journal.tables, lambda: 200)

    assert not reopened.is_above_history(IDS[0])
    assert IDS[0] == (await claim_of_key(reopened, "k")).message_id


@in_virtual_time
async def test_a_sealed_message_counts_as_recent_for_as_long_as_clients_may_repeat_it():
    journal, _ = await with_file(range_of(ENTRIES[:1]))
    task = asyncio.create_task(journal.engine.sealer.run(retries_s=5))
    await asyncio.sleep(4.5)
    assert 0 == meta_number(journal.tables.connection, RECENT_AFTER)

    await asyncio.sleep(3)
    assert task.cancel()
    assert 1 == meta_number(journal.tables.connection, RECENT_AFTER)


@in_virtual_time
async def test_batches_do_not_wait_for_a_sealer_that_fails(monkeypatch):
    monkeypatch.setattr(unsealed_backlog, "BEHIND", 0)
    journal = in_memory()
    await journal.commit([range_of(ENTRIES[:4])], None)
    journal.tables.connection.full = True
    task = asyncio.create_task(journal.engine.sealer.run())
    await asyncio.sleep(1)
    await journal.maintenance.wait_for_sealer()
    assert task.cancel()

    assert "full" in journal.maintenance.error
    assert 1 == asyncio.get_running_loop().time()


@pytest.mark.parametrize(
    ("batches", "limits", "lengths"),
    [
        pytest.param([1] * 5, {"segment_rows": 3, "step_rows": 2}, [2, 1], id="rows in steps"),
        pytest.param([3, 1, 1], {"segment_rows": 4}, [1, 3], id="rows fill the room that a block leaves"),
        pytest.param([1, 1, 3, 1], {"segment_rows": 4}, [2], id="no row overtakes a block"),
        pytest.param([3, 3], {"segment_rows": 6}, [6], id="short blocks together"),
        pytest.param([6, 3], {"segment_rows": 9}, [6, 3], id="a long block alone"),
        pytest.param([3, 3], {"segment_rows": 2}, [3], id="a block that exceeds a segment"),
    ],
)
async def test_a_seal_reads_the_oldest_messages_that_fit_into_a_segment(batches, limits, lengths):
    journal = in_memory(SIZES._replace(segment_rows=100))
    for after, upto in itertools.pairwise(itertools.accumulate(batches, initial=0)):
        await journal.commit([range_of(ENTRIES[after:upto], after=after)], None)

    assert lengths == [len(source.records) for source in oldest_sources(journal, **limits)]


@pytest.mark.parametrize("step_bytes", [500, 1_500])
async def test_long_rows_are_handed_over_one_by_one_so_that_commits_get_in_between(monkeypatch, step_bytes):
    monkeypatch.setattr(sqlite_to_segment_steps, "STEP_BYTES", step_bytes)
    journal = in_memory()
    await journal.commit([range_of([entry._replace(msg="x" * 1_000) for entry in ENTRIES[:2]])], None)

    assert [1, 1] == [len(source.records) for source in oldest_sources(journal)]


async def test_sealing_one_topic_leaves_the_others():
    journal = in_memory()
    await journal.commit([range_of([ENTRIES[0], ENTRIES[1]._replace(topic="app")])], None)
    journal.maintenance.sealing = False
    await journal.engine.sealer.hurry("app")
    await journal.engine.sealer.seal_all(["app"])
    assert set() == numbers_in_files(journal)

    journal.maintenance.sealing = True
    await journal.engine.sealer.seal_all(["app"])
    assert {1} == numbers_in_files(journal)
    assert not journal.engine.segments.unfinished
    assert not await journal.engine.sealer.seal("app")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("job", "for_readers"),
    [
        pytest.param(lambda sealer: sealer.seal(), {True}, id="in the background"),
        pytest.param(lambda sealer: sealer.seal_all(), {False}, id="for an operator"),
        pytest.param(lambda sealer: sealer.hurry(""), set(), id="in a hurry"),
    ],
)
async def test_only_sealing_in_the_background_rests_for_readers(monkeypatch, job, for_readers):
    """An earlier call of another kind does not change that."""
    monkeypatch.setattr(throttling.Pace, "rest", rest := Mock())
    journal = in_memory()
    await journal.engine.sealer.hurry("")
    await journal.engine.sealer.seal_all()
    await journal.commit([range_of(ENTRIES[:1])], None)
    await job(journal.engine.sealer)

    assert for_readers == {call.kwargs["for_readers"] for call in rest.call_args_list}


# Merging


async def merge_of_all(journal):
    return await Replacement.prepare(journal.engine, journal.engine.sealer, lambda: None, Merge(await listed(journal)))


async def test_a_merge_does_not_bring_back_a_message_that_was_erased_meanwhile():
    journal, _ = await with_file(range_of(ENTRIES[:2]))
    merge = await merge_of_all(journal)
    assert not await merge.is_outdated()

    await erase(journal, ENTRIES[:1])
    assert await merge.is_outdated()
    with pytest.raises(ChangedError):
        await merge.finish()
    assert ENTRIES[1:2] == await everything(journal)


async def test_a_merge_is_outdated_if_only_one_input_has_been_replaced():
    journal = in_memory()
    kept, replaced = neighbours(1, 1)
    await journal.engine.in_transaction(lambda log: log.add(kept, [], []))

    assert await Replacement(journal.engine, [kept, replaced], iter(())).is_outdated()


async def test_a_merged_file_inherits_the_cutoffs_and_the_unindexed_keys_of_any_input():
    journal, older = await with_file(range_of(ENTRIES[:2]))
    await journal.commit([range_of(ENTRIES[2:3], after=2)], None)
    await journal.engine.sealer.seal_all()
    execute_in(journal, "UPDATE segment_states SET has_claims = 0 WHERE name = ?", older)
    merge = await merge_of_all(journal)
    await commit_own(journal, [record_of(0, ORIGIN, 1, IDS[0])])
    await merge.finish()
    assert [False] == [segment.has_claims for segment in await listed(journal)]

    await journal.maintenance.apply_cutoffs()
    assert ENTRIES[1:3] == await everything(journal)


@pytest.mark.parametrize("obstacle", ["damaged", "unfinished"])
async def test_a_file_is_not_merged_while_it_is_damaged_or_the_sealer_fills_it(obstacle):
    journal, names = await with_two_files()
    setattr(journal.engine.segments, obstacle, {names[0]: "reason"})

    assert not await journal.engine.compactor.merge(eager=True)


def large_merger(*steps, is_outdated=False):
    """A merger whose merges take these steps: False goes on, True ends, and an error is raised."""
    replacement = AsyncMock(**{"advance.side_effect": steps, "is_outdated.return_value": is_outdated})
    return LargeMerger(in_memory().engine, AsyncMock(return_value=replacement)), replacement


@in_virtual_time
async def test_after_a_large_merge_was_given_up_the_next_one_runs_without_pauses():
    """So a trickle of erasures cannot undo it again and again."""
    merger, replacement = large_merger(False, True, is_outdated=True)
    await merger.start(Merge([]), eager=False)
    await merger.advance()
    assert not merger.is_running
    assert 0 == replacement.advance.await_count

    replacement.is_outdated.return_value = False
    await merger.start(Merge([]), eager=False)
    assert 2 == replacement.advance.await_count


@in_virtual_time
async def test_after_a_large_merge_has_failed_only_an_eager_one_starts_at_once():
    merger, _ = large_merger(StoreError("the disk is full"), True)
    with pytest.raises(StoreError):
        await merger.start(Merge([]), eager=True)
    assert not await merger.start(Merge([]), eager=False)
    assert await merger.start(Merge([]), eager=True)

    await asyncio.sleep(RETRY_LARGE_S)
    assert await merger.start(Merge([]), eager=False)


@in_virtual_time
async def test_only_a_large_merge_that_is_running_waits_for_its_pace(monkeypatch):
    monkeypatch.setattr(throttling.LargeMergePace, "allows", allows := Mock(return_value=False))
    merger, _ = large_merger()
    await merger.advance()
    assert not merger.must_wait()

    await merger.start(Merge([]), eager=False)
    assert merger.must_wait()
    allows.return_value = True
    assert not merger.must_wait()


async def test_compact_packs_erasures():
    journal = in_memory(SIZES._replace(unpacked_erasures=1))
    await journal.commit([range_of(ENTRIES[:1])], None)
    await erase(journal, ENTRIES[:1])
    await journal.maintenance.compact()

    assert 0 == journal.engine.cache.erasure_rows


@pytest.mark.slow
@in_virtual_time
async def test_erased_texts_leave_the_files_soon_after_a_burst_of_erasures_without_a_further_commit(monkeypatch):
    monkeypatch.setattr(throttling, "BURST_IDS", 1)
    journal, _ = await with_file(range_of(ENTRIES[:2]))
    task = asyncio.create_task(journal.maintenance.run_compactor())
    await asyncio.sleep(2.5 * compactor.TIDY_S)
    await commit_own(journal, await journal.plan_erasure(IDS[0]))
    await asyncio.sleep(4 * compactor.TIDY_S)
    assert task.cancel()

    assert {1} == numbers_in_files(journal)


@pytest.mark.parametrize(("is_disk_full", "left"), [(False, {0, 1}), (True, {1})])
async def test_a_rewrite_waits_for_the_end_of_a_burst_of_erasures_unless_the_disk_is_full(
    monkeypatch, is_disk_full, left
):
    monkeypatch.setattr(throttling, "BURST_IDS", 1)
    journal, _ = await with_file(range_of(ENTRIES[:2]))
    await erase(journal, ENTRIES[:1])
    monkeypatch.setattr(journal.engine.segments.reserve, "is_disk_full", lambda: is_disk_full)
    await journal.engine.compactor.rewrite(is_background=True)

    assert left == numbers_in_files(journal)


@pytest.mark.parametrize("job", ["expire", "merge"])
async def test_no_file_is_changed_on_the_word_of_a_catalog_that_fails_its_check(monkeypatch, job):
    journal, _ = await with_file(range_of(ENTRIES[:2]))
    await commit_own(journal, [record_of(0, ORIGIN, 1, IDS[0])])
    monkeypatch.setattr(journal.engine, "require_checked_catalog", AsyncMock(side_effect=StoreError("damaged")))

    with pytest.raises(StoreError, match="damaged"):
        await (journal.maintenance.apply_cutoffs() if job == "expire" else merge_of_all(journal))


# The keys in the files of an earlier release


def execute_in(journal, statement, *values):
    journal.tables.connection.execute(statement, values)


async def with_unindexed_key():
    journal, _ = await with_file(range_of(ENTRIES[:1], key="k"))
    execute_in(journal, "DELETE FROM claim_pages")
    execute_in(journal, "UPDATE segment_states SET has_claims = 0")
    return journal


def indexed_keys(journal):
    return [key for key, _ in journal.engine.segments.claims.find(journal.tables.connection, ["k"])]


async def test_a_key_outlives_its_expired_message():
    journal = await with_unindexed_key()
    await commit_own(journal, await journal.plan_cutoffs(IDS[0]))
    await journal.maintenance.apply_cutoffs()

    assert ["k"] == indexed_keys(journal)


@in_virtual_time
async def test_keys_are_indexed_in_the_background():
    journal = await with_unindexed_key()
    task = asyncio.create_task(journal.maintenance.run_compactor())
    await asyncio.sleep(1)
    assert task.cancel()

    assert ["k"] == indexed_keys(journal)


@pytest.mark.parametrize(("age_s", "expected"), [(KEY_S, ["k"]), (KEY_S + 1, [])])
async def test_only_keys_that_have_not_expired_are_indexed_and_the_others_are_noted_as_forgotten(age_s, expected):
    journal = await with_unindexed_key()
    await journal.maintenance.forget_keys(BEGIN_S + age_s)
    assert await deferred_removals.index_next_claims(journal.engine)
    assert not await deferred_removals.index_next_claims(journal.engine)
    await journal.maintenance.forget_keys(BEGIN_S + age_s)

    assert expected == indexed_keys(journal)
    assert (not expected) == (
        sealed_idempotency_keys.complete_since_ms(journal.tables.connection) > ids.time_ms(IDS[0])
    )


async def test_the_keys_of_a_file_on_the_disk_are_indexed_before_those_in_the_bucket(monkeypatch):
    monkeypatch.setattr(deferred_removals, "index_claims", index_claims := AsyncMock())
    remote, local = (file._replace(keyed=1, last_key_ms=2**50) for file in neighbours(1, 1))
    remote = as_object(remote)
    journal = in_memory()
    await journal.engine.in_transaction(lambda log: [log.add(file, [], []) for file in (remote, local)])

    assert await deferred_removals.index_next_claims(journal.engine)
    assert local.name == index_claims.await_args.args[1].name


async def test_a_message_does_not_expire_from_a_missing_file_whose_keys_are_not_indexed():
    journal = await with_unindexed_key()
    await commit_own(journal, await journal.plan_cutoffs(IDS[0]))
    journal = lose(journal, min(journal.tables.folder.files))
    with pytest.raises(StoreError, match="missing"):
        await journal.maintenance.apply_cutoffs()

    assert [1] == [file.messages for file in await listed(journal)]


async def test_a_damaged_file_is_passed_over_when_keys_are_indexed():
    journal = await with_unindexed_key()
    journal.tables.folder.files.clear()
    await journal.repairs.verify()

    assert not await deferred_removals.index_next_claims(journal.engine)


# Missing files


async def test_a_cutoff_that_divides_a_missing_file_is_reported_and_applied_when_the_file_is_back():
    journal, name = await with_file(range_of(ENTRIES[:2]))
    data = journal.tables.folder.files[name]
    journal = lose(journal, name)
    await commit_own(journal, [record_of(0, ORIGIN, 1, IDS[0])])
    with pytest.raises(StoreError, match="missing"):
        await journal.maintenance.apply_cutoffs()

    journal.tables.folder.files[name] = data
    await journal.repairs.verify()
    await journal.maintenance.apply_cutoffs()
    assert ENTRIES[1:2] == await everything(journal)


async def test_unlisted_files_stay_while_a_listed_one_is_missing():
    """If only an old SQLite file was restored, they have its messages."""
    journal, name = await with_file(range_of(ENTRIES[:1]))
    files = journal.tables.folder.files
    unlisted = f"9-{name.partition('-')[2]}"
    files[unlisted] = data = files[name]
    journal = lose(journal, name)
    await file_checks.compare_with_folder(journal.engine, 0)
    await journal.engine.compactor.sweep()
    assert [unlisted] == list(files)

    files[name] = data
    await journal.maintenance.compact()
    assert [name] == list(files)


@pytest.mark.parametrize("start", [0, 0.5, 1])
@in_virtual_time
async def test_the_slow_check_reaches_every_file_and_no_block_wherever_it_begins(start):
    journal = in_memory()
    await journal.commit([range_of(ENTRIES[:3])], None)
    await journal.engine.in_transaction(lambda log: [log.add(file, [], []) for file in neighbours(1, 1)])
    await journal.maintenance.check_files(start)

    assert {file.name for file in neighbours(1, 1)} == set(journal.repairs.damaged)


async def repaired(journal, name, ranges):
    """The journal after one of its files was lost, and rebuilt from the records of a peer."""
    journal = lose(journal, name)
    await journal.repairs.verify()
    await journal.repairs.rebuild(name, ranges)
    return journal


async def test_a_repair_takes_only_the_messages_of_its_topic_and_its_ids_that_are_nowhere_else():
    """The peer also has records that this node has removed, or has never taken for messages of this file."""
    first, row, other_topic, last, beyond = (
        Record.of(entry._replace(topic="app"), 0) for entry in (ENTRIES[n] for n in (0, 1, 2, 5, 6))
    )
    cutoff = record_of(0, ORIGIN + 1, 1, IDS[3], "app")
    records = [first, row, other_topic._replace(topic="other"), cutoff, beyond, last]
    records = [record._replace(sequence=number) for number, record in enumerate(records, 1)]
    journal, name = await with_file(Range(ORIGIN, 0, 6, (records[0], records[5])))
    journal.tables.insert_all([ENTRIES[1]._replace(topic="app")])
    assert ("app",) == await journal.repairs.topics(name)
    journal = await repaired(journal, name, [Range(ORIGIN, 0, 6, records)])

    assert [IDS[0], IDS[1], IDS[5]] == [message.id for message in await everything(journal)]
    assert {0, 5} == numbers_in_files(journal)


@pytest.mark.parametrize(
    "ranges",
    [
        pytest.param([range_of(ENTRIES[:1]), range_of(ENTRIES[2:3], after=2)], id="a gap"),
        pytest.param([range_of(ENTRIES[:3], origin=ORIGIN + 1)], id="another origin"),
    ],
)
async def test_a_repair_fails_without_every_record_of_its_origin(ranges):
    journal, name = await with_file(range_of(ENTRIES[:3]))

    with pytest.raises(StoreError, match="missing for the repair"):
        await repaired(journal, name, ranges)


@pytest.mark.slow
async def test_a_repaired_file_keeps_its_arrival_numbers_and_the_cutoffs_that_are_yet_to_be_applied():
    """With new numbers, followers would get its messages again."""
    journal, name = await with_file(range_of(ENTRIES[:2]))
    execute_in(journal, "UPDATE segment_states SET stale = 1")
    (file,) = await listed(await repaired(journal, name, [range_of(ENTRIES[:2])]))

    assert 1 == file.first_arrival
    assert 2 == file.last_arrival
    assert 1 == file.stale


@pytest.mark.slow
async def test_a_repair_does_not_bring_back_a_duplicate_that_was_merged_into_another_message():
    """Two owners have accepted one key, and the decision of the higher term counts."""
    duplicate = Record(2, IDS[1], "text", "k", term=1)
    own = Range(ORIGIN, 0, 3, (Record.of(ENTRIES[0], 1), duplicate, Record.of(ENTRIES[2], 3)))
    journal, name = await with_file(own)
    await journal.commit([Range(ORIGIN + 1, 0, 1, (Record(1, IDS[3], "text", "k", term=2),))], None)
    await journal.engine.compactor.settle()
    journal = await repaired(journal, name, [own])

    assert [IDS[0], IDS[2], IDS[3]] == [message.id for message in await everything(journal)]


async def test_a_repair_leaves_a_message_with_the_origin_that_stored_it_first():
    first, repeating = range_of(ENTRIES[1:2]), range_of(ENTRIES[:3], origin=ORIGIN + 1)
    journal, name = await with_file(first, repeating)
    journal = await repaired(journal, name, [first, repeating])

    assert first == await journal.load(ORIGIN, 0, 1)


async def test_a_repair_changes_nothing_if_the_file_is_intact_or_no_longer_listed():
    journal, name = await with_file(range_of(ENTRIES[:2]))
    assert [Span(ORIGIN, 0, 2)] == await journal.repairs.spans(name)
    assert ALL_IDS == await journal.repairs.ids("1-gone.parquet")
    journal.engine.segments.report("1-gone.parquet", "it is missing")
    for target in (name, "1-gone.parquet"):
        await journal.repairs.rebuild(target, [Range(ORIGIN, 0, 2, ())])

    assert ENTRIES[:2] == await everything(journal)


async def test_a_repair_drops_a_file_whose_messages_the_peer_has_removed():
    journal, name = await with_file(range_of(ENTRIES[:2]))
    journal.tables.folder.files[name] = b"rot"
    await journal.repairs.verify()
    await journal.repairs.rebuild(name, [Range(ORIGIN, 0, 2, ())])

    assert [] == await everything(journal)
    assert [] == list(journal.repairs.damaged)
    assert {} == journal.tables.folder.files


@pytest.mark.slow
@pytest.mark.parametrize("erased", [0, 2])
async def test_a_repair_leaves_out_an_erased_message_at_either_end(erased):
    whole = range_of(ENTRIES[:3])
    journal, name = await with_file(whole)
    await erase(journal, [ENTRIES[erased]])

    assert {0, 1, 2} - {erased} == numbers_in_files(await repaired(journal, name, [whole]))
