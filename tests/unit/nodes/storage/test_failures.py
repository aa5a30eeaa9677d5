"""What a journal does when its disk is full or fails, with imitated errors. test_full_disk has a real disk."""

import asyncio
import errno
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from common.errors import FatalError, StoreError
from common.protocol.replication import InSyncSet
from nodes.storage import transaction_runner
from nodes.storage.db import connections, disk_reserve, segment_folder
from nodes.storage.db.connections import WriteAheadLog
from nodes.storage.journal import SqliteJournal
from nodes.storage.migrations.embedded_engine_import import EMBEDDED
from nodes.storage.write.retention import record_of
from tests.support.nodes.journals import opened, packed_range
from tests.support.nodes.memory import MemoryTables
from tests.support.storage.damage import fail_commits, sqlite_error
from tests.unit.nodes.storage.segments.journals import erase, everything, messages
from tests.unit.nodes.storage.tiers import holding, journal_on, restarted, sent

A, B, C = messages(3)
RESERVE_BYTES = 4_096


@pytest.fixture(autouse=True)
def _small_reserve(monkeypatch):
    monkeypatch.setattr(disk_reserve, "RESERVE_BYTES", RESERVE_BYTES)


@pytest.mark.parametrize(
    ("error", "is_full", "is_final"),
    [
        (sqlite_error(sqlite3.SQLITE_FULL), True, False),
        (sqlite_error(sqlite3.SQLITE_IOERR_WRITE), True, False),
        (sqlite_error(sqlite3.SQLITE_IOERR_SHMSIZE), True, False),
        (OSError(errno.ENOSPC, "no space"), True, False),
        (OSError(errno.EDQUOT, "quota"), True, False),
        (sqlite_error(sqlite3.SQLITE_BUSY), False, False),
        (sqlite_error(sqlite3.SQLITE_IOERR_FSYNC), False, True),
        (sqlite_error(sqlite3.SQLITE_CORRUPT_INDEX), False, True),
        (sqlite_error(sqlite3.SQLITE_READONLY), False, True),
    ],
    ids=str,
)
def test_lack_of_room_and_locks_may_pass_and_other_errors_of_the_disk_are_final(error, is_full, is_final):
    assert is_full == connections.is_full(error)
    assert is_final == connections.is_final(error)


async def test_only_removals_may_take_more_than_half_of_the_reserve(tmp_path):
    tables, file = MemoryTables(), disk_reserve.reserve_of(tmp_path / "journal")
    tables.path = tmp_path / "journal"
    journal = journal_on(tables, seals=False, keeps_reserve=True)
    room_at_bytes = RESERVE_BYTES // 2
    fail_commits(tables, sqlite3.SQLITE_FULL, lambda: file.stat().st_size > room_at_bytes)
    await journal.commit([sent(11, A, B)], None)

    room_at_bytes -= 1
    cutoff = record_of(0, 11, 2, B.id)
    for refused in (sent(12, C), packed_range([C], origin=12), sent(12, cutoff, C)):
        with pytest.raises(StoreError):
            await journal.commit([refused], None)
    await erase(journal, [A])
    await journal.commit([sent(12, cutoff)], None)
    assert [] == await everything(journal)
    assert RESERVE_BYTES == file.stat().st_size


@pytest.mark.parametrize(
    ("code", "ranges"), [(sqlite3.SQLITE_FULL, [sent(11, A)]), (sqlite3.SQLITE_BUSY, [])], ids=["records", "a lock"]
)
async def test_a_commit_with_an_in_sync_set_fails_unless_only_the_set_lacks_room(code, ranges):
    journal = await holding("rows")
    fail_commits(journal.tables, code)
    with pytest.raises(StoreError):
        await journal.commit(ranges, InSyncSet(2, ()))


async def test_with_an_old_sqlite_a_lack_of_room_is_not_called_damage(path, monkeypatch):
    with opened(path) as journal:
        await journal.commit([sent(11, A)], None)
    monkeypatch.setattr(transaction_runner.FilesInMemory, "IS_SUPPORTED", False)
    no_room = Mock(side_effect=OSError(errno.ENOSPC, "no space"))

    with pytest.raises(FatalError, match="free some space"):
        SqliteJournal(path, "test", "a:1", files=no_room, keeps_reserve=True)


@pytest.mark.skipif(sqlite3.sqlite_version_info < (3, 36), reason="the copy needs SQLite 3.36")
async def test_a_journal_that_cannot_be_opened_for_lack_of_room_is_read_from_a_copy(path, monkeypatch):
    """It refuses writes, and is not opened like this beside a file that it would have to adopt."""
    with opened(path) as journal:
        await journal.commit([sent(11, A)], None)
    no_room = Mock(side_effect=OSError(errno.ENOSPC, "no space"))

    with closing(SqliteJournal(path, "test", "a:1", files=no_room, keeps_reserve=True)) as journal:
        assert journal.health.is_in_memory
        assert [A] == await everything(journal)
        assert "disk full" in journal.health.why_full()
        with pytest.raises(StoreError, match="disk full"):
            await journal.commit([sent(12, B)], None)
        monkeypatch.setattr(transaction_runner, "REOPEN_S", 0)
        await asyncio.wait_for(journal.health.wait_for_room(), 60)
    path.with_name(EMBEDDED).touch()
    with pytest.raises(FatalError, match="disk full"):
        SqliteJournal(path, "test", "a:1", files=no_room, keeps_reserve=True)


@pytest.mark.parametrize(("code", "is_final"), [(sqlite3.SQLITE_FULL, False), (sqlite3.SQLITE_IOERR_FSYNC, True)])
async def test_commits_fail_after_a_failed_checkpoint_until_it_can_be_repeated(tmp_path, code, is_final):
    """A failed flush is never repeated, because it could then succeed without having written the pages."""
    tables, is_failing = MemoryTables(), False
    tables.log = WriteAheadLog(tmp_path / "journal")
    (tmp_path / "journal-wal").touch()
    journal, execute = journal_on(tables, seals=False, short_s=60), tables.connection.execute
    await journal.commit([sent(11, A)], None)

    def failing(statement, values=()):
        if "wal_checkpoint" in statement and is_failing:
            raise sqlite_error(code)
        return execute(statement, values)

    tables.connection.execute, is_failing = failing, True
    with pytest.raises(sqlite3.Error):
        tables.log.checkpoint(tables.connection)
    is_failing = not is_final
    assert not journal.commit_now([sent(12, B)], None)
    with pytest.raises(StoreError):
        await journal.commit([sent(12, B)], None)
    assert is_final == journal.health.broken.is_set()

    if not is_final:
        is_failing = False
        await journal.commit([sent(12, B)], None)
        assert journal.commit_now([sent(13, C)], None)


@pytest.mark.slow
@pytest.mark.parametrize("removal", ["erasure", "cut-off"])
async def test_a_scrub_is_due_after_a_removal_and_after_a_restart_that_may_have_prevented_it(removal):
    journal = await holding("rows", sent(11, A))
    assert not restarted(journal).maintenance.needs_scrub
    record = (await journal.plan_erasure(A.id))[0] if removal == "erasure" else record_of(0, 11, 1, A.id)
    await journal.commit([sent(12, record)], None)

    assert journal.maintenance.needs_scrub
    assert await journal.maintenance.scrub()
    assert not journal.maintenance.needs_scrub
    assert restarted(journal).maintenance.needs_scrub


@pytest.mark.parametrize("job", ["load", "plan_cutoffs", "find_excess"])
async def test_a_long_catalog_is_checked_before_its_damage_can_reach_other_replicas(monkeypatch, job):
    monkeypatch.setattr(transaction_runner, "START_SEGMENTS", 0)
    monkeypatch.setattr(transaction_runner, "START_BYTES", -1)
    journal = restarted(await holding("blocks", sent(11, A, B)))
    journal.tables.query("UPDATE checksums SET value = value + 1 WHERE name = 'spans'")
    calls = {
        "load": lambda: journal.load(11, 0, 2),
        "plan_cutoffs": lambda: journal.plan_cutoffs(B.id),
        "find_excess": lambda: journal.find_excess("", 1, seals=True),
    }
    with pytest.raises(StoreError, match="damaged"):
        await calls[job]()
    assert journal.health.broken.is_set()


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE totals SET messages = messages + 1",
        "UPDATE topic_totals SET messages = messages + 1",
        "UPDATE hours SET digest = digest + 1",
        "UPDATE incarnations SET upto = upto + 1",
        "UPDATE messages SET term = 1",
        "UPDATE sqlite_sequence SET seq = 0",
    ],
)
async def test_a_check_finds_a_wrong_number(damage):
    journal = await holding("rows", sent(11, A._replace(topic="app")))
    journal.tables.query(damage)
    with pytest.raises(StoreError, match="broken"):
        await journal.maintenance.check_database()


def test_a_segment_file_is_flushed_with_its_folders_and_other_files_are_not_listed(tmp_path, monkeypatch):
    flushed = []
    monkeypatch.setattr(segment_folder, "flush_folder", flushed.append)
    segments = segment_folder.Folder(tmp_path / "segments")
    segments.write("history/1-hash.parquet", b"data")
    (segments.path / "history" / "notes.txt").touch()

    assert {segments.path / "history", segments.path} == set(flushed)
    assert {"history/1-hash.parquet": 4} == segments.sizes("history/")
