"""A journal refuses to open if that would destroy the only copy of some messages."""

import sqlite3
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from common.errors import FatalError
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.locking_and_opening import REPAIRING, STAGING, Files, approval_of
from tests.support.disks import flip_bit
from tests.support.nodes.memory import MemoryTables
from tests.unit.nodes.storage.tiers import journal_on


@pytest.fixture
def crashed(tmp_path):
    """A database whose write-ahead log has three commits of one page each."""
    path = tmp_path / "journal.sqlite"
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.executescript("""PRAGMA page_size = 4096; CREATE TABLE incarnations (incarnation, upto);
            PRAGMA journal_mode = WAL""")
        connection.executemany("INSERT INTO incarnations VALUES (?, 1)", [(11,), (12,), (13,)])
        files = contents(path)
    for file, data in files.items():
        file.write_bytes(data)
    return path


def log_of(path):
    return Path(f"{path}-wal")


def contents(path):
    return {file: file.read_bytes() for file in (path, log_of(path)) if file.exists()}


def open_files(path):
    with ExitStack() as stack:
        Files(path, stack)


def check_refused(path, reason):
    """Assert that the opening fails, and changes neither the files nor the draft of a repair."""
    before = contents(path)
    draft = Path(f"{path}{REPAIRING}")
    draft.mkdir(exist_ok=True)
    with pytest.raises(UnusableError, match=reason):
        open_files(path)
    assert before == contents(path)
    assert draft.exists()


@pytest.mark.parametrize("offset", [13, 1_000, 5_000], ids=["header", "first commit", "last commit but one"])
def test_a_log_with_a_commit_behind_damage_is_kept(crashed, offset):
    flip_bit(log_of(crashed), offset)
    check_refused(crashed, "log is damaged")


def test_a_torn_last_commit_is_dropped(crashed):
    flip_bit(log_of(crashed), -1)
    open_files(crashed)
    with closing(sqlite3.connect(crashed)) as connection:
        assert [(11, 1), (12, 1)] == connection.execute("SELECT * FROM incarnations").fetchall()


@pytest.mark.parametrize("is_missing", [True, False])
def test_a_log_without_its_database_is_kept_even_if_its_end_is_torn(crashed, is_missing):
    flip_bit(log_of(crashed), -1)
    crashed.write_bytes(b"")
    if is_missing:
        crashed.unlink()
    check_refused(crashed, "log has messages")


@pytest.mark.parametrize("change", ["upto = 2", "incarnation = 14"])
def test_a_log_that_lacks_one_record_of_its_database_is_not_applied(crashed, change):
    older = log_of(crashed).read_bytes()
    with closing(sqlite3.connect(crashed, isolation_level=None)) as connection:
        connection.execute(f"UPDATE incarnations SET {change} WHERE incarnation = 13")  # noqa: S608
    log_of(crashed).write_bytes(older)
    check_refused(crashed, "older")


def test_the_draft_of_a_repair_that_was_exchanging_the_files_is_kept(crashed):
    approval_of(crashed).parent.mkdir()
    approval_of(crashed).touch()
    check_refused(crashed, "interrupted")


@pytest.mark.parametrize("database", ["present", "empty", "missing"])
def test_drafts_are_deleted_only_beside_a_database(crashed, database):
    path = crashed if database == "present" else crashed.with_name("other.sqlite")
    if database == "empty":
        path.touch()
    drafts = [Path(f"{path}{suffix}") for suffix in (REPAIRING, STAGING)]
    for draft in drafts:
        draft.mkdir()
    open_files(path)

    assert ([] if database == "present" else drafts) == [draft for draft in drafts if draft.exists()]


@pytest.mark.parametrize("name", ["1-ab.parquet", "history/1-ab.parquet"])
def test_no_new_database_is_made_beside_segments_or_copies_of_objects(name):
    tables = MemoryTables()
    tables.folder.write(name, b"messages")
    with pytest.raises(FatalError, match="only copy"):
        journal_on(tables, seals=True)
