"""Tests of nodes.storage.db.connections through the journal that uses it: locks, disks that fail, the log."""

import shutil
import sqlite3
import stat
import subprocess
import sys
import textwrap
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from common.errors import FatalError, StoreError
from nodes.storage.db.connections import SIZE_CHECK_COMMITS
from nodes.storage.journal import SqliteJournal
from scripts.launcher.background_processes import ROOT
from tests.support.nodes.journals import ORIGIN, check_journal, expire, messages_in, numbered_entries, opened, range_of


@pytest.fixture
def small_disk(tmp_path):
    """A file system of 1 MB, for tests with the mark `needs("mount", "root")`."""
    folder = tmp_path / "disk"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1m", "none", str(folder)], check=True)
    yield folder
    subprocess.run(["umount", str(folder)], check=True)


def run_in_process(path, steps, *, under=()):
    """Run the steps on a journal in another process, for faults of a whole process; its output."""
    program = f"""
        import asyncio, contextlib, pathlib, resource
        from common.errors import StoreError
        from common.ids import new_id
        from common.protocol.replication import Record
        from nodes.storage.value_types import Range
        from nodes.storage.journal import SqliteJournal

        path = pathlib.Path({str(path)!r})
        done = 0

        def limit(size_bytes):
            resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))

        async def commit(journal, count, text="x" * 100):
            global done
            records = tuple(Record(done + 1 + number, new_id(), text, None) for number in range(count))
            await journal.commit([Range({ORIGIN}, done, done + count, records)], None)
            done += count

        async def run():
            with contextlib.closing(SqliteJournal(path, "test", "a:1")) as journal:
{textwrap.indent(textwrap.dedent(steps), " " * 16)}

        asyncio.run(run())
        """
    done = subprocess.run(
        [*under, sys.executable, "-c", textwrap.dedent(program)], cwd=ROOT, check=False, capture_output=True, text=True
    )
    assert "" == done.stderr
    return done.stdout


@contextmanager
def reading(path):
    """Another connection that reads, and so keeps its snapshot of the log, while the block runs."""
    with closing(sqlite3.connect(path, isolation_level=None)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM messages").fetchone()
        yield


@pytest.mark.slow
def test_a_journal_is_open_only_once(path):
    with opened(path), pytest.raises(FatalError, match=r"x\.sqlite as a journal: another logging node uses it"):
        SqliteJournal(path, "test", "a:1")
    with opened(path):
        pass


@pytest.mark.slow
def test_an_open_journal_is_refused_to_another_process(path):
    with opened(path):
        imports = "from pathlib import Path; import sys; from nodes.storage.journal import SqliteJournal"
        program = f"{imports}; SqliteJournal(Path(sys.argv[1]), 'test', 'a:1')"
        command = [sys.executable, "-c", program, str(path)]
        other = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
        assert "another logging node uses it" in other.stderr


@pytest.mark.slow
async def test_a_lock_of_another_program_fails_one_commit(path):
    """A backup that holds the file too long fails a commit, and the next one succeeds."""
    with opened(path) as journal:
        messages = numbered_entries(1)
        with closing(sqlite3.connect(path, isolation_level=None)) as other:
            other.execute("BEGIN IMMEDIATE")
            with pytest.raises(StoreError, match="the journal failed: database is locked"):
                await journal.commit([range_of(messages)], None)
        await journal.commit([range_of(messages)], None)
        assert messages == await messages_in(journal)
        assert not journal.health.broken.is_set()


@pytest.mark.slow
@pytest.mark.needs("mount", "root")
async def test_a_full_disk_fails_one_commit(small_disk):
    """Nothing of the failed commit is stored, and commits succeed once there is room again."""
    with opened(small_disk / "x.sqlite") as journal:
        first, large, last = numbered_entries(1), numbered_entries(100, "x" * 20_000), numbered_entries(1)
        await journal.commit([range_of(first)], None)
        with pytest.raises(StoreError, match="the journal failed: database or disk is full"):
            await journal.commit([range_of(large, after=1)], None)
        assert first == await messages_in(journal)
        await journal.commit([range_of(last, after=1)], None)
        assert first + last == await messages_in(journal)
        assert not journal.health.broken.is_set()


@pytest.mark.slow
def test_a_limit_on_the_file_size_fails_one_commit(path):
    """EFBIG, or a quota, is treated like a full disk."""
    steps = """
        await commit(journal, 1)
        limit(100_000)
        try:
            await commit(journal, 1_000, "x" * 1_000)
        except StoreError as error:
            print(error)
        print(len((await journal.read("", 10)).entries), journal.health.broken.is_set())
        limit(resource.RLIM_INFINITY)
        await commit(journal, 1_000)
        print((await journal.size()).messages, len((await journal.load(11, 0, 2)).records))
        """
    assert ["the journal failed: disk I/O error", "1 False", "1001 2"] == run_in_process(path, steps).splitlines()


@pytest.mark.slow
@pytest.mark.needs("strace")
def test_a_failed_flush_breaks_the_journal(path):
    """Later flushes may succeed although pages are not on the disk, so nothing is tried again."""
    inject = ["strace", "-f", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", "inject=fdatasync:error=EIO:when=20"]
    steps = """
        try:
            while not journal.health.broken.is_set():
                await commit(journal, 1)
        except StoreError as error:
            print(error)
        for _ in range(2):
            try:
                await journal.read("", 10)
            except StoreError as error:
                print(error)
        """
    printed = run_in_process(path, steps, under=inject).splitlines()
    assert [f"the journal is broken: {path}: disk I/O error"] * 3 == printed


@pytest.mark.slow
def test_a_failed_checkpoint_fails_the_next_commit(path):
    """The commits before it are stored; later ones fail until there is room for the checkpoint."""
    steps = """
        while path.stat().st_size < 8_000_000:
            await commit(journal, 1_000)
        limit(path.stat().st_size)
        try:
            while True:
                await commit(journal, 100)
        except StoreError as error:
            print(error)
        before = done
        try:
            await commit(journal, 1)
        except StoreError as error:
            print(error)
        limit(resource.RLIM_INFINITY)
        await commit(journal, 1)
        print(done - before, (await journal.size()).messages - before, journal.health.broken.is_set())
        """
    warning, *printed = run_in_process(path, steps).splitlines()
    assert "the journal's log could not be copied into its file" in warning
    assert ["the journal failed: disk I/O error"] * 2 + ["1 1 False"] == printed


@pytest.mark.slow
async def test_checkpoints_keep_the_write_ahead_log_small(path):
    """Otherwise the log would grow without limit, and opening the journal would take ever longer."""
    with opened(path) as journal:
        for number in range(20):
            await journal.commit([range_of(numbered_entries(1_000, "x" * 500), after=number * 1_000)], None)
        assert path.stat().st_size > 5_000_000
        assert Path(f"{path}-wal").stat().st_size < 10_000_000


async def test_a_commit_of_ten_lines_adds_little_to_the_log(path):
    log = Path(f"{path}-wal")
    with opened(path) as journal:
        for number in range(40):
            await journal.commit([range_of(numbered_entries(10, "x" * 350), after=10 * number)], None)
        assert log.stat().st_size / 40 < 17_000


async def test_a_large_log_is_truncated_once_no_reader_needs_it(path, monkeypatch):
    """A reader delays the truncation of the log, and no commit."""
    monkeypatch.setattr("nodes.storage.db.connections.CHECKPOINT_BYTES", 800_000)
    monkeypatch.setattr("nodes.storage.db.connections.LOG_BYTES", 1_000_000)
    log = Path(f"{path}-wal")

    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
        with reading(path):
            await journal.commit([range_of(numbered_entries(100, "x" * 20_000), after=1)], None)
            await journal.commit([range_of(numbered_entries(1), after=101)], None)
            assert log.stat().st_size > 2_000_000
        await journal.commit([range_of(numbered_entries(1), after=102)], None)
        await journal.commit([range_of(numbered_entries(1), after=103)], None)
        assert log.stat().st_size < 1_000_000
        assert 104 == (await journal.size()).messages


@pytest.mark.slow
async def test_a_long_log_is_truncated_although_few_pages_are_in_use(path):
    """After a long read the log is written from its start again, and its file would stay long for ever."""
    log = Path(f"{path}-wal")

    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
        with reading(path):
            await journal.commit([range_of(numbered_entries(1_000, "x" * 20_000), after=1)], None)
        with closing(sqlite3.connect(path, isolation_level=None)) as other:
            other.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
        with reading(path):
            for number in range(2):
                await journal.commit([range_of(numbered_entries(1), after=1_001 + number)], None)
            assert log.stat().st_size > 16_777_216
        for number in range(2 * SIZE_CHECK_COMMITS):
            await journal.commit([range_of(numbered_entries(1), after=1_003 + number)], None)
        assert log.stat().st_size < 9_000_000  # about CHECKPOINT_BYTES


@pytest.mark.slow
async def test_a_journal_is_readable_by_its_owner_only(path):
    """Also one that an earlier version made for everybody."""
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
    for file in path.parent.glob(f"{path.name}*"):
        file.chmod(0o644)
    with opened(path):
        modes = {stat.S_IMODE(file.stat().st_mode) for file in path.parent.glob(f"{path.name}*")}

    assert {0o600} == modes


@pytest.mark.slow
async def test_the_torn_end_of_a_journal_is_cut(path, tmp_path):
    """Writes that a power failure cut short are not served; everything before them is."""
    copy, messages = tmp_path / "copy.sqlite", numbered_entries(3, "x" * 5_000)
    with opened(path) as journal:
        await journal.maintenance.scrub()  # empties the log, so that it ends with the last commit
        for number, entry in enumerate(messages):
            await journal.commit([range_of([entry], after=number)], None)
        shutil.copy(path, copy)  # the files of a running node, without the last 3,000 bytes
        Path(f"{copy}-wal").write_bytes(Path(f"{path}-wal").read_bytes()[:-3_000])
    with opened(copy) as journal:
        assert {ORIGIN: 2} == journal.opened.vector
        assert messages[:2] == await messages_in(journal)
        await check_journal(journal)
        await journal.commit([range_of(messages[2:], after=2)], None)
        assert messages == await messages_in(journal)


@pytest.mark.slow
async def test_the_space_of_expired_messages_is_given_back(path):
    """The file becomes smaller."""
    with opened(path) as journal:
        messages = numbered_entries(250, "x" * 10_000)
        await journal.commit([range_of(messages)], None)
        assert 250 == await expire(journal, messages[-1].id)
        assert journal.maintenance.needs_scrub
        assert await journal.maintenance.scrub()
    assert path.stat().st_size < 1_000_000
