"""What a journal tells its node: changes, health, sizes, and the limits of one read."""

import asyncio
import errno
import sqlite3
from unittest.mock import AsyncMock, Mock

import pytest

from common.errors import FatalError, StoreError
from common.protocol.log_message import content_bytes
from common.protocol.replication import InSyncSet
from common.runtime.memory_budget import ROOMY
from nodes.storage import transaction_runner
from nodes.storage.db import disk_reserve
from nodes.storage.db.connections import UnusableError
from nodes.storage.journal import SqliteJournal
from nodes.storage.log import verification
from nodes.storage.maintenance.seal.sealer import RETRIES_S
from nodes.storage.read import lookups, replication_ranges
from nodes.storage.value_types import KEY_S
from tests.support.nodes.entries import bare
from tests.support.nodes.memory import MemoryTables
from tests.support.storage.commits import PACKING
from tests.support.storage.damage import fail_commits, sqlite_error
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.storage.segments.journals import BEGIN_S, erase, everything, messages
from tests.unit.nodes.storage.tiers import holding, journal_on, keyed, restarted, sent

A, B, C, D = messages(4)


async def test_jobs_are_told_of_each_commit_and_of_changes_of_sealing_and_damage(monkeypatch):
    journal = journal_on(MemoryTables(), seals=False, short_s=60)
    noted = Mock()
    monkeypatch.setattr(journal.changes, "note", noted)

    journal.maintenance.sealing = False
    await everything(journal)
    assert 0 == noted.call_count
    await journal.commit([sent(11, A)], None)
    assert 1 == noted.call_count
    assert journal.commit_now([sent(12, B)], None)
    assert 2 == noted.call_count
    journal.maintenance.sealing = True
    assert 3 == noted.call_count
    for _ in range(2):
        await journal.engine.look_up(lambda log: log.segments.report("1-hash.parquet", "it is missing"))
        assert 4 == noted.call_count


async def test_the_compactor_is_woken_once_by_a_commit_that_leaves_work_for_it(monkeypatch):
    journal = await holding("blocks", sent(11, A, B))
    wake = Mock()
    monkeypatch.setattr(journal.engine.compactor, "wake", wake)

    await journal.commit([sent(12, C)], None)
    wake.assert_not_called()
    assert not await journal.maintenance.has_unsettled()
    await journal.commit([sent(13, *await journal.plan_erasure(A.id))], None)
    await journal.commit([sent(14, D)], None)
    wake.assert_called_once()
    assert await journal.maintenance.has_unsettled()


async def test_only_a_successful_commit_is_reported_as_a_flush_and_allows_short_ones():
    durations = []
    journal = journal_on(MemoryTables(), seals=False, short_s=60, on_commit=durations.append)
    assert 0 == (await journal.size()).flushed_ms
    await journal.commit([sent(11, A)], None)
    assert (await journal.size()).flushed_ms > 0

    journal.tables.connection.full = True
    with pytest.raises(StoreError) as failure:
        await journal.commit([sent(12, B)], None)
    journal.tables.connection.full = False

    assert "disk full" not in str(failure.value), "without a reserve, the journal cannot know that"
    assert 1 == len(durations)
    assert 0 <= durations[0] < 60
    assert not journal.commit_now([sent(12, B)], None)
    assert 1 == journal.last_arrival()


async def test_a_journal_has_sealed_from_its_first_block_on():
    journal = await holding("blocks", sent(11, A))
    assert not journal.maintenance.has_sealed
    await journal.commit([sent(12, B, C)], None)
    assert journal.maintenance.has_sealed


async def test_a_journal_with_implied_claims_counts_as_sealed_after_a_restart():
    assert restarted(await holding("blocks", sent(11, keyed(A)))).maintenance.has_sealed


async def test_the_bucket_and_the_memory_limit_reach_the_segments():
    for remote in (None, Mock()):
        journal = journal_on(MemoryTables(), seals=False, remote=remote, memory=ROOMY._replace(caches=123))
        assert bool(remote) == journal.health.has_archive
        assert bool(remote) == await journal.short_read(lambda snapshot: snapshot.has_archive)
        assert 123 == journal.engine.segments.cache_budget.limit_bytes


@pytest.mark.slow
async def test_an_outdated_in_sync_set_stays_so_until_a_new_one_is_stored():
    journal = await holding("rows")
    journal.tables.flag_outdated()
    await journal.commit([sent(11, A)], None)
    journal = restarted(journal)
    assert InSyncSet(1, ()) == journal.opened.in_sync

    await journal.commit([], InSyncSet(2, ()))
    assert not journal.tables.is_outdated()


async def test_an_in_sync_set_fails_if_there_is_not_even_room_for_the_mark():
    journal = await holding("rows")
    journal.tables.connection.full = True
    with pytest.raises(StoreError):
        await journal.commit([], None)
    journal.tables.flag_outdated = lambda: False
    with pytest.raises(StoreError):
        await journal.commit([], InSyncSet(2, ()))


@pytest.mark.parametrize(
    ("error", "is_in_place", "is_damaged"),
    [
        (UnusableError("first"), True, True),
        (UnusableError("first"), False, False),
        (sqlite_error(sqlite3.SQLITE_IOERR_FSYNC), True, False),
    ],
    ids=["damage", "a replaced file", "a failing disk"],
)
async def test_a_broken_journal_refuses_everything_and_only_damage_outlasts_a_restart(error, is_in_place, is_damaged):
    journal = journal_on(MemoryTables(), seals=False, short_s=60)
    await journal.commit([sent(11, A)], None)
    journal.tables.in_place = lambda: is_in_place
    with pytest.raises(StoreError, match="broken"):
        await journal.short_read(Mock(side_effect=error))
    journal.tables.in_place = lambda: True

    assert is_damaged == ("threefold repair --data" in journal.health.why)
    with pytest.raises(StoreError, match=str(error)):
        await everything(journal)
    with pytest.raises(StoreError, match=str(error)):
        journal.commit_now([sent(12, B)], None)
    if is_damaged:
        with pytest.raises(FatalError, match=str(error)):
            restarted(journal)
    else:
        assert [A] == await everything(restarted(journal))


async def test_a_later_failure_does_not_replace_the_reason_why_a_journal_broke():
    journal = await holding("rows")
    for reason in ("first", "second"):
        journal.tables.checker = Mock(side_effect=UnusableError(reason))
        with pytest.raises(StoreError, match="first"):
            await journal.maintenance.check_database()


@pytest.mark.parametrize("is_short_commit", [False, True])
async def test_a_failed_flush_of_a_checkpoint_breaks_the_journal_without_another_commit(is_short_commit):
    journal = journal_on(MemoryTables(), seals=False, short_s=60)
    await journal.commit([sent(11, A)], None)
    checkpoint = asyncio.get_running_loop().create_future()
    tables = journal.tables
    start = tables.start
    tables.start = lambda work: checkpoint if work == journal.engine._timed_checkpoint else start(work)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tables.log, "is_due", lambda: True)
        if is_short_commit:
            assert journal.commit_now([sent(12, B)], None)
        else:
            await journal.commit([sent(12, B)], None)

    checkpoint.set_exception(sqlite_error(sqlite3.SQLITE_IOERR_FSYNC))
    await asyncio.sleep(0)
    assert journal.health.broken.is_set()


@pytest.mark.parametrize(
    ("code", "keeps_reserve", "exists"),
    [(errno.EACCES, True, True), (errno.ENOSPC, False, True), (errno.ENOSPC, True, False)],
    ids=["another error", "no reserve", "no journal"],
)
def test_only_an_existing_journal_with_a_reserve_is_copied_into_memory(tmp_path, code, keeps_reserve, exists):
    path = tmp_path / "journal"
    if exists:
        path.touch()
    with pytest.raises(FatalError, match="the cause") as failure:
        SqliteJournal(
            path, "test", "a:1", files=Mock(side_effect=OSError(code, "the cause")), keeps_reserve=keeps_reserve
        )
    assert (code == errno.ENOSPC) == ("disk full" in str(failure.value))


async def test_a_journal_with_a_reserve_reports_a_full_disk_only_until_there_is_room(tmp_path, monkeypatch):
    monkeypatch.setattr(disk_reserve, "RESERVE_BYTES", 4_096)
    allocate = Mock(side_effect=OSError(errno.ENOSPC, "no space"))
    monkeypatch.setattr(disk_reserve.os, "posix_fallocate", allocate, raising=False)
    disk = Mock(total=10**9, free=0)
    monkeypatch.setattr(disk_reserve, "shutil", Mock(disk_usage=lambda _: disk))
    tables = MemoryTables()
    tables.path = tmp_path / "journal"
    tables.log = Mock(error=None, is_due=bool)
    journal = journal_on(tables, seals=False, keeps_reserve=True)
    assert str(tmp_path) in journal.health.why_full()
    assert journal.health.is_reserve_low()

    for code, attempts in ((sqlite3.SQLITE_BUSY, 0), (sqlite3.SQLITE_FULL, 1)):
        fail_commits(tables, code)
        with pytest.raises(StoreError) as failure:
            await journal.commit([sent(11, A)], None)
        assert bool(attempts) == ("disk full" in str(failure.value))
        assert attempts == tables.log.empty.call_count, "emptying the log makes room for a second attempt"

    allocate.side_effect = None
    assert "retention_gb" in journal.health.why_full()
    disk.free = disk.total
    assert "" == journal.health.why_full()
    assert not journal.health.is_reserve_low()
    disk_reserve.reserve_of(tables.path).unlink()
    journal.close()
    assert 4_096 == disk_reserve.reserve_of(tables.path).stat().st_size


@in_virtual_time
async def test_only_a_copy_in_memory_waits_for_room_and_then_just_as_long_as_the_disk_is_full(monkeypatch):
    journal, clock = await holding("rows"), asyncio.get_running_loop().time
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(journal.health.wait_for_room(), 10 * transaction_runner.REOPEN_S)

    journal.engine.is_in_memory = True
    began_s = clock()
    await journal.health.wait_for_room()
    assert pytest.approx(transaction_runner.REOPEN_S) == clock() - began_s

    room_s = clock() + 2.25 * transaction_runner.ROOM_S
    monkeypatch.setattr(disk_reserve.Reserve, "is_disk_full", lambda _: clock() < room_s)
    await journal.health.wait_for_room()
    assert room_s <= clock() <= room_s + transaction_runner.ROOM_S


async def test_a_scrub_stays_due_until_the_log_could_be_emptied():
    tables = MemoryTables()
    tables.log = Mock(error=None, is_due=bool)
    tables.log.empty.side_effect = [False, sqlite_error(sqlite3.SQLITE_BUSY), True]
    journal = journal_on(tables, seals=False)
    await journal.maintenance.check_database()

    assert not await journal.maintenance.scrub()
    assert journal.maintenance.needs_scrub
    with pytest.raises(StoreError):
        await journal.maintenance.scrub()
    assert journal.maintenance.needs_scrub
    assert await journal.maintenance.scrub()
    assert not journal.maintenance.needs_scrub


async def test_the_size_of_erasures_is_measured_again_when_they_are_added_or_packed():
    journal = await holding("blocks", sent(11, A), sizes=PACKING)
    assert 0 == (await journal.size()).erasure_bytes
    await erase(journal, [A])
    in_rows = (await journal.size()).erasure_bytes
    assert in_rows == (await journal.size()).erasure_bytes
    await journal.maintenance.scrub()

    await journal.engine.compactor.packer.pack()
    assert 0 < (await journal.size()).erasure_bytes < in_rows
    assert journal.maintenance.needs_scrub


async def test_forgotten_keys_take_no_space_and_make_a_scrub_due():
    journal = await holding("rows", sent(11, keyed(A)))
    await journal.maintenance.forget_keys(BEGIN_S + KEY_S)
    assert journal.maintenance.key_bytes > 0
    assert not journal.maintenance.needs_scrub

    await journal.maintenance.forget_keys(BEGIN_S + KEY_S + 1)
    assert 0 == journal.maintenance.key_bytes
    assert journal.maintenance.needs_scrub


async def test_maintenance_passes_its_arguments_to_the_jobs(monkeypatch):
    """The sealer keeps messages recent for as long as clients retry, and at least for its own minimum."""
    journal = await holding("rows")
    journal.engine.sealer = sealer = AsyncMock(error="")
    journal.engine.check_database = AsyncMock()
    maintenance = journal.maintenance

    for retries_s, expected_s in ((1, RETRIES_S), (2 * RETRIES_S, 2 * RETRIES_S)):
        await maintenance.run_sealer(retries_s)
        sealer.run.assert_awaited_with(expected_s)
    await maintenance.seal_topic("app")
    sealer.hurry.assert_awaited_once_with("app")
    await maintenance.wait_for_sealer()
    sealer.wait_if_behind.assert_awaited_once()
    await maintenance.check_database(share=0.1)
    journal.engine.check_database.assert_awaited_once_with(share=0.1)
    maintenance.client_pages += 2
    assert 2 == journal.engine.client_pages

    monkeypatch.setattr(journal.engine, "compactor", Mock(error="of the compactor"))
    assert "of the compactor" == maintenance.error
    sealer.error = "of the sealer"
    assert "of the sealer" == maintenance.error


async def test_a_check_in_the_shortest_steps_reads_each_block_and_row_once(monkeypatch):
    journal = await holding("blocks", sent(11, A, B), sent(12, C), sent(13, keyed(D), term=2, arrived_ms=5))
    monkeypatch.setattr(verification, "STEP_S", -1)
    check = verification.MessageCheck()

    assert [True, True, True, False] == [check.step(journal.tables.connection) for _ in range(4)]
    assert 2 == check.messages


async def test_a_load_and_a_page_end_at_their_limits_on_bytes_and_are_never_empty(monkeypatch):
    journal = await holding("rows", sent(11, A, B, C))
    size = content_bytes(A)
    for limit, loaded in ((1, [A]), (2 * size - 1, [A]), (2 * size, [A, B])):
        monkeypatch.setattr(replication_ranges, "LOAD_BYTES", limit)
        assert sent(11, *loaded) == await journal.load(11, 0, 3)
    for limit, paged in ((1, [A]), (size, [A]), (size + 1, [A, B])):
        monkeypatch.setattr(lookups, "PAGE_BYTES", limit)
        page = await journal.read("", 10)
        assert paged == bare(page.entries)
        assert paged[-1].id == page.next


async def test_an_empty_range_is_loaded_also_beyond_the_vector():
    journal = await holding("rows", sent(11, A))
    assert sent(11, after=5) == await journal.load(11, 5, 5)
