"""Tests of nodes.storage.journal beyond the contract in test_contract.py."""

import asyncio
import itertools
import sqlite3
import threading
from contextlib import closing
from functools import partial
from types import SimpleNamespace

import pytest

from common.errors import FatalError, StoreError
from common.ids import new_id
from common.protocol.replication import ERASURE, Record
from nodes.storage import transaction_runner
from nodes.storage.db.connections import Database, snapshot
from nodes.storage.journal import SqliteJournal
from nodes.storage.log import verification
from nodes.storage.value_types import Range, digest
from nodes.storage.write import commit
from tests.support.nodes.journals import (
    ORIGIN,
    check_journal,
    claim_of_key,
    execute,
    expire,
    messages_in,
    numbered_entries,
    opened,
    range_of,
)

QUICK_S = 60.0  # a limit for quick transactions that the disk of every machine meets


@pytest.fixture
def short_start(monkeypatch):
    """Each step of a check reads one message, and the opening takes one step."""
    monkeypatch.setattr(transaction_runner, "START_S", 0.0)
    monkeypatch.setattr(verification, "STEP_S", 0.0)


def test_a_file_that_is_no_journal_is_refused(tmp_path):
    """Nonsense in the file, or a folder in its place, is a fatal error, and the lock is released."""
    (tmp_path / "x.sqlite").write_bytes(b"nonsense" * 1_000)
    with pytest.raises(FatalError, match=r"cannot use .*x\.sqlite as a journal: file is not a database"):
        SqliteJournal(tmp_path / "x.sqlite", "test", "a:1")
    with pytest.raises(FatalError, match="cannot use"):
        SqliteJournal(tmp_path, "test", "a:1")
    (tmp_path / "x.sqlite").unlink()
    with opened(tmp_path / "x.sqlite"):
        pass


def test_a_journal_of_another_cluster_or_format_is_refused(path):
    """The error names the cluster or the format that was found, and the expected one."""
    with opened(path):
        pass
    with pytest.raises(FatalError, match=r"x\.sqlite is a journal of cluster 'test', not 'two'"):
        SqliteJournal(path, "two", "a:1")
    execute(path, "UPDATE meta SET value = '0' WHERE name = 'format'")
    with pytest.raises(FatalError, match=r"x\.sqlite is a journal of format '0', not '3'"):
        SqliteJournal(path, "test", "a:1")


@pytest.mark.slow
def test_a_journal_of_another_node_gets_a_new_name(path, logged):
    """It may be a copy, so it gets a new name, and the log names the node that made it."""
    with opened(path) as journal:
        name = journal.name
    with opened(path) as journal:
        assert name == journal.name
    assert [] == logged
    with opened(path, "b:2") as journal:
        assert name != journal.name
    assert [("the journal was made by another node", "a:1")] == [(line["event"], line["node"]) for line in logged]


@pytest.mark.slow
async def test_each_opening_begins_a_new_incarnation(path):
    """An incarnation has 63 bits, is never 0, and differs from all origins in the file."""
    found = []
    for _ in range(3):
        with opened(path) as journal:
            found.append(journal.opened.incarnation)
            await journal.commit([range_of(numbered_entries(1), origin=found[-1])], None)
    assert 3 == len(set(found))
    assert all(0 < incarnation < 2**63 for incarnation in found)
    numbers = iter([found[0], found[1], 99])
    with closing(SqliteJournal(path, "test", "a:1", draw=lambda _: next(numbers))) as journal:
        assert 99 == journal.opened.incarnation


async def test_the_arrivals_of_its_own_incarnations_carry_its_address(path):
    """The address is known before any in-sync set was committed."""
    with opened(path) as journal:
        messages = numbered_entries(2)
        for number, origin in enumerate([journal.opened.incarnation, await journal.new_incarnation()]):
            await journal.commit([Range(origin, 0, 1, (Record(1, messages[number].id, messages[number].msg),))], None)
        assert ["a:1", "a:1"] == [entry.node for entry in (await journal.arrivals(0, 2))[0]]


@pytest.mark.slow
async def test_a_closed_journal_can_be_opened_again(path):
    """While it is open it reports its size and its last flush."""
    commits_s = []
    with closing(SqliteJournal(path, "test", "a:1", on_commit=commits_s.append)) as journal:
        await journal.commit([range_of(numbered_entries(3))], None)
        size = await journal.size()
        assert 1 == len(commits_s)
        assert 3 == size.messages
        assert size.bytes >= path.stat().st_size > 0
        assert size.flushed_ms > 1_700_000_000_000
    with closing(SqliteJournal(path, "test", "a:1")) as journal:
        assert 0 == (await journal.size()).flushed_ms


async def test_a_journal_whose_file_was_removed_is_broken(path):
    """The operating system would accept writes to a file that nobody can open again."""
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
        for file in path.parent.glob("x.sqlite*"):
            file.unlink()
        with pytest.raises(StoreError, match=r"the journal is broken: .*x.sqlite: the file is gone"):
            await journal.commit([range_of(numbered_entries(1), after=1)], None)
        assert journal.health.broken.is_set()
        with pytest.raises(StoreError, match=r"the journal is broken: .*x.sqlite: the file is gone"):
            await messages_in(journal)


@pytest.mark.slow
async def test_a_check_runs_beside_commits(path):
    """A node checks its whole journal when it starts, and stores records of its peers at the same time."""
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(5_000))], None)
        checking = asyncio.create_task(check_journal(journal))
        after = 5_000
        while not checking.done():
            await journal.commit([range_of(numbered_entries(1), after=after)], None)
            after += 1
        await checking
        assert after > 5_000


@pytest.mark.slow
async def test_a_damaged_message_is_never_served(path):
    """A read finds it before any check does; the journal cannot be used any more, nor be opened again."""
    (entry,) = messages = numbered_entries(1)
    with opened(path) as journal:
        await journal.commit([range_of(messages)], None)
        execute(path, "UPDATE messages SET msg = 'test'")
        with pytest.raises(StoreError, match=f"the message {entry.id} is damaged"):
            await journal.load(ORIGIN, 0, 1)
        assert journal.health.broken.is_set()
        assert journal.health.why.startswith(f"{path}: the message {entry.id} is damaged; ")
        with pytest.raises(StoreError, match="the journal is broken"):
            await journal.commit([range_of(numbered_entries(1), after=1)], None)
    execute(path, "UPDATE messages SET msg = '0 text'")
    with pytest.raises(FatalError, match=r"x.sqlite: the message .* is damaged; .*threefold repair"):
        SqliteJournal(path, "test", "a:1")


@pytest.mark.slow
async def test_the_opening_reads_the_newest_messages(path):
    """A crash has most likely damaged those; the node does not start."""
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(10))], None)
    execute(path, "UPDATE messages SET msg = 'test' WHERE arrival = 10")
    with pytest.raises(
        FatalError, match=r"cannot use .*x.sqlite as a journal: the message .* is damaged; .*threefold repair"
    ):
        SqliteJournal(path, "test", "a:1")


@pytest.mark.slow
@pytest.mark.usefixtures("short_start")
@pytest.mark.parametrize(
    ("damage", "reason"),
    [
        ("UPDATE messages SET msg = 'test' WHERE arrival = 1", "the message .* is damaged"),
        ("DELETE FROM messages WHERE arrival = 1", "messages are gone"),
        ("", ".*threefold repair"),  # The ids are random, so the lost pages may be those of a tree or of a text.
    ],
)
async def test_a_check_finds_damage_anywhere(path, damage, reason):
    """It reads what the opening did not read, and misses messages that are gone and pages that the disk has lost."""
    with opened(path) as journal:
        await journal.commit([range_of(numbered_entries(1_000, "x" * 500))], None)
    if not damage:
        with path.open("r+b") as file:
            for start in range(150 * 4_096, 170 * 4_096, 512):
                file.seek(start)
                if b"x" * 20 in file.read(512):  # A page without a text may be an inner one, which the opening reads.
                    file.seek(start)
                    file.write(b"\xff" * 512)
    with opened(path) as journal:
        if damage:
            execute(path, damage)
        with pytest.raises(StoreError, match=rf"the journal is broken: .*x.sqlite: {reason}"):
            await check_journal(journal)
        assert journal.health.broken.is_set()


@pytest.mark.slow
@pytest.mark.usefixtures("short_start")
async def test_a_check_is_not_misled_by_what_is_removed_meanwhile(path):
    """Retention, and a message that takes the key of another one, change the sums of hours that are being read."""
    entries = numbered_entries(100)
    with opened(path) as journal:
        keyed = range_of([entries[50]], origin=1, key="key")
        await journal.commit([range_of(entries[:50]), range_of(entries[51:], after=50), keyed], None)
    with opened(path) as journal:
        assert 10 == await expire(journal, entries[9].id)
        await journal.commit([Range(2, 0, 1, (Record(1, new_id(), entries[50].msg, "key", 2),))], None)
        assert 90 == (await journal.size()).messages
        await check_journal(journal)


class GateObserver:
    """An observer of commits that can hold the thread of the journal while it commits."""

    def __init__(self):
        self.holds = False
        self.reached, self.may_go = threading.Event(), threading.Event()

    def __call__(self, _seconds):
        """Wait for `may_go` if this commit is to be held."""
        if self.holds:
            self.holds = False
            self.reached.set()
            assert self.may_go.wait(10.0)


@pytest.mark.slow
async def test_a_short_commit_is_done_within_the_call(tmp_path):
    """Once a commit was quick, `commit_now` commits; it leaves long ranges, and those that must wait, to the thread."""
    gate = GateObserver()
    path = tmp_path / "x.sqlite"
    with closing(SqliteJournal(path, "test", "a:1", on_commit=gate, short_s=QUICK_S)) as journal:
        assert not journal.commit_now([range_of(numbered_entries(1))], None)  # no commit has been timed yet
        await journal.commit([range_of(numbered_entries(1))], None)

        assert journal.commit_now([range_of(numbered_entries(1), after=1)], None)
        assert 2 == journal.last_arrival()
        assert not journal.commit_now([range_of(numbered_entries(commit.SHORT_RECORDS + 1), after=2)], None)
        assert not journal.commit_now([range_of(numbered_entries(1, "x" * commit.SHORT_CHARACTERS), after=2)], None)
        assert not journal.commit_now(
            [range_of(numbered_entries(1), after=2, key="key")], None
        )  # also forgets old keys

        gate.holds = True
        committing = asyncio.create_task(journal.commit([range_of(numbered_entries(1), after=2)], None))
        assert await asyncio.to_thread(gate.reached.wait, 10.0)
        assert not journal.commit_now([range_of(numbered_entries(1), after=3)], None)
        gate.may_go.set()
        await committing
    with opened(path, short_s=0.0) as journal:
        assert 3 == journal.opened.vector[ORIGIN]
        await journal.commit([range_of(numbered_entries(1), after=3)], None)
        assert not journal.commit_now([range_of(numbered_entries(1), after=4)], None)  # the commit before was slow


async def test_a_few_late_commits_do_not_make_the_disk_slow(tmp_path, monkeypatch):
    """On a busy machine they have waited for a core. After many in a row, or a very late one, the thread commits."""
    with opened(tmp_path / "x.sqlite", short_s=1.0) as journal:

        def commits_now(took_s):
            monkeypatch.setattr(
                transaction_runner, "time", SimpleNamespace(perf_counter=itertools.count(0.0, took_s).__next__)
            )
            return journal.commit_now([range_of(numbered_entries(1))], None)

        for slow_s, tolerated in ((2.0, transaction_runner.RECENT_COMMITS), (transaction_runner.LATE_FACTOR + 1.0, 1)):
            monkeypatch.setattr(transaction_runner, "time", SimpleNamespace(perf_counter=float))
            await journal.commit([range_of(numbered_entries(1))], None)
            assert [True] * tolerated + [False] == [commits_now(slow_s) for _ in range(tolerated + 1)]


async def test_after_a_stall_commits_stay_out_of_the_event_loop_for_a_while(tmp_path, monkeypatch):
    """Fast commits in between do not end that: the next stall would make the node look dead again."""
    now_s = 0.0
    monkeypatch.setattr(transaction_runner, "time", SimpleNamespace(perf_counter=lambda: now_s))
    new = [range_of(numbered_entries(1))]

    def stalling(connection, work):
        nonlocal now_s
        now_s += 1.0
        return work(connection)

    with opened(tmp_path / "x.sqlite") as journal:
        await journal.commit(new, None)
        with monkeypatch.context() as patch:
            patch.setattr(transaction_runner, "in_transaction", stalling)
            assert journal.commit_now(new, None)

        await journal.commit(new, None)
        assert not journal.commit_now(new, None)

        now_s += transaction_runner.STALL_MEMORY_S
        assert journal.commit_now(new, None)


def test_a_half_read_query_does_not_keep_its_snapshot(tmp_path):
    """A traceback may still refer to its cursor. The next read of the connection sees later commits."""
    with (
        closing(sqlite3.connect(tmp_path / "x.sqlite")) as writer,
        closing(sqlite3.connect(tmp_path / "x.sqlite")) as reader,
    ):
        writer.executescript("PRAGMA journal_mode = WAL; CREATE TABLE t (n); INSERT INTO t VALUES (1), (2), (3)")
        with snapshot(reader) as view:
            half_read = view.execute("SELECT n FROM t")
            assert (1,) == half_read.fetchone()
        writer.executescript("INSERT INTO t VALUES (4)")

        with snapshot(reader) as view:
            assert (4,) == view.execute("SELECT count(*) FROM t").fetchone()


async def test_commit_now_waits_for_no_lock(tmp_path, monkeypatch):
    """It returns without a commit while another program has a lock, and after the journal was closed."""
    monkeypatch.setattr("nodes.storage.db.connections.BUSY_MS", 700_000)  # a wait would exceed the timeout of tests
    with (
        opened(tmp_path / "x.sqlite", short_s=QUICK_S) as journal,
        closing(sqlite3.connect(tmp_path / "x.sqlite")) as other,
    ):
        await journal.commit([range_of(numbered_entries(1))], None)
        other.execute("BEGIN IMMEDIATE")
        assert not journal.commit_now([range_of(numbered_entries(1), after=1)], None)
        other.rollback()
        await journal.commit([range_of(numbered_entries(1), after=1)], None)
        assert journal.commit_now([range_of(numbered_entries(1), after=2)], None)
    assert not journal.commit_now([range_of(numbered_entries(1), after=3)], None)


async def test_commit_now_breaks_the_journal_like_any_commit(tmp_path):
    """A removed file breaks the journal, and every later commit raises the same error."""
    with opened(tmp_path / "x.sqlite", short_s=QUICK_S) as journal:
        await journal.commit([range_of(numbered_entries(1))], None)
        (tmp_path / "x.sqlite").unlink()

        for _ in range(2):
            with pytest.raises(StoreError, match=r"the journal is broken: .*the file is gone"):
                journal.commit_now([range_of(numbered_entries(1), after=1)], None)
        assert journal.health.broken.is_set()


class OldConnection(sqlite3.Connection):
    """A connection that knows the names of SQLite 3.26, which RHEL 8 has."""

    def execute(self, statement, *values):
        """Run a statement."""
        if "sqlite_schema" in statement:
            raise sqlite3.OperationalError("no such table: sqlite_schema")
        return super().execute(statement, *values)


@pytest.mark.slow
async def test_a_journal_needs_no_new_sqlite(path, monkeypatch):
    """It can be made and opened again, and each commit is flushed to the disk itself, also on macOS."""
    monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, factory=OldConnection))
    for after in range(2):
        with opened(path) as journal:
            await journal.commit([range_of(numbered_entries(1), after=after)], None)
    with closing(Database(path)) as database:
        assert [(1,), (2,)] == [
            database.connection.execute(f"PRAGMA {one}").fetchone() for one in ("fullfsync", "synchronous")
        ]


@pytest.mark.slow
async def test_no_file_has_an_erased_text_or_its_hash_once_readers_have_ended(path):
    """A backup delays that. The key stays taken, also at a joiner, and earlier versions refuse the journal."""
    (message,) = numbered_entries(1, "a password")
    with opened(path) as journal, closing(sqlite3.connect(path, isolation_level=None)) as backup:
        await journal.commit([range_of([message], key="k")], None)
        backup.execute("BEGIN")
        assert ("format", "3") in backup.execute("SELECT * FROM meta").fetchall()
        await journal.commit([Range(12, 0, 1, (Record(1, message.id, "", term=ERASURE),))], None)
        assert not await journal.maintenance.scrub()
        backup.rollback()
        assert await journal.maintenance.scrub()
        assert ("format", "4") in backup.execute("SELECT * FROM meta").fetchall()
        with opened(path.with_name("joiner")) as joiner:
            await joiner.commit([await journal.load(origin, 0, 1) for origin in (11, 12)], None)
            assert [message.id] * 2 == [(await claim_of_key(one, "k")).message_id for one in (journal, joiner)]
        content = b"".join(file.read_bytes() for file in path.parent.iterdir())

    assert [] == [text for text in (message.msg, digest(message)) if text.encode() in content]


async def test_hours_beyond_the_last_id_have_no_digests(path):
    """A peer may name any hour."""
    with opened(path) as journal:
        await journal.commit([range_of(entries := numbered_entries(1))], None)

        assert {} == await journal.hours(2**60, entries[0].id)
