"""Tests of nodes.storage.db: connections, the write-ahead log, and the files of a journal."""

import contextlib
import os
import sqlite3
import stat
from contextlib import closing
from unittest.mock import Mock

import pytest

from common.errors import FatalError
from nodes.storage.db import connections, locking_and_opening, segment_folder
from nodes.storage.db.connections import BUSY_MS, Database, UnusableError, WriteAheadLog
from tests.support.storage.damage import sqlite_error


@pytest.fixture
def file(tmp_path):
    return tmp_path / "x.sqlite"


@pytest.fixture
def database(file):
    with closing(Database(file)) as database:
        database.connection.execute("CREATE TABLE t (value)")
        yield database


@pytest.fixture
def wal(file):
    with closing(WriteAheadLog(file)) as log:
        yield log


def pragma(connection, name):
    return connection.execute(f"PRAGMA {name}").fetchone()[0]


def log_bytes(file):
    return file.with_name(f"{file.name}-wal").stat().st_size


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def insert(connection):
    connection.execute("INSERT INTO t VALUES (1)")


def count(connection):
    return connection.execute("SELECT count(*) FROM t").fetchone()[0]


async def test_only_work_in_the_thread_of_a_connection_waits_for_locks(database):
    """Work in the caller's thread would block the event loop."""
    assert BUSY_MS == pragma(database.connection, "busy_timeout")
    for _ in range(2):
        assert database.run_here(insert)
        assert 0 == pragma(database.connection, "busy_timeout")
        assert BUSY_MS == await database.start(lambda connection: pragma(connection, "busy_timeout"))


def test_work_in_the_calling_thread_is_declined_only_while_the_database_is_busy(database):
    assert not database.run_here(Mock(side_effect=sqlite_error(sqlite3.SQLITE_BUSY_SNAPSHOT)))
    with pytest.raises(sqlite3.OperationalError):
        database.run_here(Mock(side_effect=sqlite_error(sqlite3.SQLITE_FULL)))

    nested = []
    assert database.run_here(lambda _: nested.append(database.run_here(insert)))
    assert [False] == nested
    assert 0 == count(database.connection)


async def test_closing_finishes_the_started_work_and_allows_no_more(file):
    database = Database(file)
    started = [database.start(lambda connection: pragma(connection, "synchronous")) for _ in range(3)]
    database.close()

    assert [2, 2, 2] == [await future for future in started]
    assert not database.run_here(insert)
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        count(database.connection)


async def test_work_fails_after_an_abort(database):
    database.abort()
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        await database.start(count)


def test_a_snapshot_does_not_see_later_commits_and_the_next_one_does(database, file):
    with closing(Database(file, read_only=True)) as reader:
        with connections.snapshot(reader.connection) as sql:
            assert 0 == count(sql)
            connections.in_transaction(database.connection, insert)
            assert 0 == count(sql)
        with connections.snapshot(reader.connection) as sql:
            assert 1 == count(sql)


def test_a_checkpoint_is_due_above_a_number_of_pages(database, wal, file, monkeypatch):
    insert(database.connection)
    _, pages, _ = database.connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
    monkeypatch.setattr(connections, "CHECKPOINT_BYTES", pages * 512)
    assert not wal.is_due()
    monkeypatch.setattr(connections, "CHECKPOINT_BYTES", pages * 512 - 1)
    assert wal.is_due()
    assert not WriteAheadLog(file.with_name("missing")).is_due()


@pytest.mark.parametrize(("excess_bytes", "is_long"), [(0, False), (1, True)])
def test_a_long_log_file_is_noticed_now_and_then_and_emptied(database, wal, file, monkeypatch, excess_bytes, is_long):
    monkeypatch.setattr(connections, "LOG_BYTES", log_bytes(file) - excess_bytes)
    monkeypatch.setattr(connections, "SIZE_CHECK_COMMITS", 3)
    assert 2 * [False, False, is_long] == [wal.is_due() for _ in range(6)]

    wal.checkpoint(database.connection)
    assert is_long == (log_bytes(file) == 0)
    assert BUSY_MS == pragma(database.connection, "busy_timeout")


def test_a_checkpoint_never_waits_for_readers_and_a_scrub_only_briefly(database, wal, monkeypatch):
    """Commits wait behind both."""
    monkeypatch.setattr(connections, "LOG_BYTES", 0)
    timeouts_ms = []

    def execute(statement):
        if "TRUNCATE" in statement:
            timeouts_ms.append(pragma(database.connection, "busy_timeout"))
        return database.connection.execute(statement)

    wal.checkpoint(Mock(execute=execute))
    assert wal.empty(Mock(execute=execute))
    assert [0, connections.READERS_MS] == timeouts_ms
    assert BUSY_MS == pragma(database.connection, "busy_timeout")


@pytest.mark.parametrize(
    ("error", "is_damage"),
    [
        (sqlite_error(sqlite3.SQLITE_CORRUPT_INDEX), True),
        (sqlite_error(sqlite3.SQLITE_NOTADB), True),
        (sqlite3.OperationalError("Could not decode to UTF-8 column 'msg'"), True),
        (UnusableError("wrong checksum"), True),
        (sqlite_error(sqlite3.SQLITE_IOERR_FSYNC), False),
        (OSError("other"), False),
    ],
    ids=str,
)
def test_wrong_content_is_damage_and_a_failing_disk_is_not(error, is_damage):
    assert is_damage == connections.is_damage(error)


def test_the_reason_of_an_error_quotes_no_stored_text():
    assert "secret" not in connections.reason_of(sqlite3.OperationalError("Could not decode to UTF-8 text 'secret'"))
    assert "locked" == connections.reason_of(sqlite3.OperationalError("locked"))


@pytest.mark.parametrize(
    ("error", "raised"),
    [
        *((kind("x"), UnusableError) for kind in (TypeError, ValueError, OverflowError)),
        *((kind("x"), UnusableError) for kind in (sqlite3.IntegrityError, sqlite3.DataError)),
        (sqlite3.OperationalError("no such table: hours"), UnusableError),
        (sqlite3.OperationalError("unsupported file format"), UnusableError),
        (sqlite3.OperationalError("database is locked"), sqlite3.OperationalError),
        (OSError("x"), OSError),
    ],
    ids=repr,
)
def test_an_unreadable_value_or_schema_counts_as_damage_and_a_lock_does_not(error, raised):
    with pytest.raises(raised), connections.suspecting_damage():
        raise error


@contextlib.contextmanager
def with_free_pages(auto_vacuum, *, kept, deleted):
    """A database from which some rows of about a page each were deleted."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        connection.execute(f"PRAGMA auto_vacuum = {auto_vacuum}")
        connection.execute("CREATE TABLE t (value)")
        connection.executemany("INSERT INTO t VALUES (zeroblob(4000))", [()] * (kept + deleted))
        connection.execute("DELETE FROM t WHERE rowid > ?", (kept,))
        yield connection


def test_free_pages_are_returned_in_steps(monkeypatch):
    monkeypatch.setattr(connections, "FREED_BYTES", 4 * 4_096)
    with with_free_pages("INCREMENTAL", kept=2, deleted=10) as connection:
        assert [6, 2, 0, 0] == [connections.free_pages(connection) for _ in range(4)]


@pytest.mark.parametrize(
    ("kept", "limit_bytes", "left"),
    [(2, 10**6, 0), (12, 10**6, 10), (2, 4_096, 10)],
    ids=["mostly free", "mostly used", "too large"],
)
def test_a_file_that_cannot_shrink_in_steps_is_rebuilt_only_if_that_is_cheap(monkeypatch, kept, limit_bytes, left):
    monkeypatch.setattr(connections, "REBUILT_BYTES", limit_bytes)
    with with_free_pages("NONE", kept=kept, deleted=10) as connection:
        assert left == connections.free_pages(connection)
        assert kept == count(connection)


def test_locking_makes_the_files_of_an_earlier_version_private_and_leaves_folders_alone(file):
    parts = [file, file.with_name("x.sqlite-wal"), file.with_name("x.sqlite.lock")]
    for part in parts:
        part.touch()
        part.chmod(0o644)
    misplaced = file.with_name("x.sqlite-shm")
    misplaced.mkdir(0o700)

    with connections.exclusive(file):
        assert [0o600] * 3 == list(map(mode_of, parts))
        assert 0o700 == mode_of(misplaced)


def test_a_file_of_another_owner_can_be_locked(file, monkeypatch):
    monkeypatch.setattr(type(file), "chmod", Mock(side_effect=PermissionError))
    with connections.exclusive(file), pytest.raises(FatalError, match="another"), connections.exclusive(file):
        pass


def test_a_connection_for_a_full_disk_needs_no_index_file(database, file):
    database.connection.close()
    with closing(connections.connect_without_room(file)) as connection:
        assert 0 == count(connection)
        assert not file.with_name("x.sqlite-shm").exists()


@pytest.mark.parametrize("kind", [locking_and_opening.Files, locking_and_opening.FilesInMemory])
async def test_readers_see_the_commits_of_the_writer_and_only_the_real_file_keeps_them(database, file, kind):
    if kind is locking_and_opening.FilesInMemory and sqlite3.sqlite_version_info < (3, 36):
        pytest.skip("the copy needs SQLite 3.36")
    database.connection.close()
    with contextlib.ExitStack() as stack:
        opened = kind(file, stack)
        await opened.writer.start(insert)
        assert 1 == await opened.readers.start(count)
        with opened.checker() as checker:
            assert 1 == await checker.start(count)
        if kind is locking_and_opening.Files:
            with pytest.raises(sqlite3.OperationalError, match="readonly"):
                await opened.jobs.start(insert)
            assert file.stat().st_size + log_bytes(file) == opened.size_bytes()

    with closing(sqlite3.connect(file)) as connection:
        assert int(kind is locking_and_opening.Files) == count(connection)


def test_the_mark_of_an_outdated_in_sync_set_is_private_durable_and_may_fail(file, monkeypatch):
    flush = Mock()
    monkeypatch.setattr(locking_and_opening, "flush_folder", flush)
    mark = file.with_name("x.sqlite.outdated")
    with contextlib.ExitStack() as stack:
        opened = locking_and_opening.Files(file, stack)
        assert opened.flag_outdated()
        assert opened.is_outdated()
        assert 0o600 == mode_of(mark)
        flush.assert_called_once_with(file.resolve().parent)
        opened.clear_outdated_flag()
        assert not opened.is_outdated()

        flush.side_effect = OSError("the disk has failed")
        assert not opened.flag_outdated()
        mark.unlink()
        mark.mkdir()
        opened.clear_outdated_flag()
        assert opened.is_outdated()


def test_ranges_of_a_segment_file_are_read_to_their_own_places_and_no_descriptor_stays_open(tmp_path, monkeypatch):
    segments, name = segment_folder.Folder(tmp_path / "segments"), "history/1-hash.parquet"
    segments.write(name, b"0123456789")
    assert 0o700 == mode_of(segments.path)
    assert 0o700 == mode_of(segments.path / "history")
    close = Mock(side_effect=os.close)
    monkeypatch.setattr(segment_folder, "os", Mock(wraps=os, O_RDONLY=os.O_RDONLY, close=close))

    image = memoryview(bytearray(b"." * 12))
    assert segments.read_into(name, [(1, 3), (8, 10)], image)
    assert b".12.....89.." == bytes(image)
    assert not segments.read_into(name, [(1, 3), (8, 11)], image)
    assert b"234" == segments.read_at(name, 2, 5)
    assert 3 == close.call_count


def test_a_failed_write_leaves_the_old_segment_file_and_no_partial_one(tmp_path, monkeypatch):
    def write_half(path, data):
        path.write_bytes(data[:1])
        raise OSError("no space")

    segments = segment_folder.Folder(tmp_path)
    (tmp_path / "1-hash.parquet").write_bytes(b"old")
    monkeypatch.setattr(segment_folder, "write_flushed", write_half)
    with pytest.raises(OSError, match="no space"):
        segments.write("1-hash.parquet", b"new")

    assert ["1-hash.parquet"] == list(segments.names())
    assert b"old" == segments.read("1-hash.parquet")


def test_a_missing_folder_of_segments_is_empty_also_if_a_file_has_its_place(tmp_path):
    (tmp_path / "file").touch()
    for name in ("missing", "file"):
        segments = segment_folder.Folder(tmp_path / name)
        assert [] == list(segments.names())
        assert segments.size("1-hash.parquet") is None
