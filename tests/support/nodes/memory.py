"""The product's journal on an SQLite database in memory, without files or threads."""

import asyncio
import contextlib
import errno
import functools
import sqlite3
import threading
import weakref
from collections import ChainMap
from pathlib import Path
from types import SimpleNamespace

from common.protocol.log_message import Message
from common.protocol.replication import Record
from nodes.storage.db.connections import STATEMENTS
from nodes.storage.db.writer_cache import Change
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.value_types import ABOVE_ALL, KEEP_ALL
from nodes.storage.write import duplicate_records


class Connection(sqlite3.Connection):
    """A connection whose commits fail while its disk is `full`."""

    @property
    def full(self):
        return "execute" in vars(self)

    @full.setter
    def full(self, is_full):
        """Override `execute` only meanwhile, because a method in Python slows down every statement."""
        if is_full:
            self.execute = self._execute_without_room
        else:
            vars(self).pop("execute", None)

    def _execute_without_room(self, statement, values=()):
        if statement == "COMMIT":
            error = sqlite3.OperationalError("the disk is full")
            error.sqlite_errorcode = sqlite3.SQLITE_FULL
            raise error
        return super().execute(statement, values)


class MemoryFolder:
    """Segment files in the dict `files`, on the same disk as a connection. `written` has all names that it ever had."""

    path = Path("/nonexistent/journal.sqlite.segments")

    def __init__(self, connection):
        self.files, self.written, self._connection = {}, set(), connection

    def sizes(self, prefix=""):
        return {name: len(data) for name, data in self.files.items() if name[: name.rfind("/") + 1] == prefix}

    def names(self, prefix=""):
        return (name for name in self.sizes(prefix) if not name.endswith(".damaged"))

    def damaged_names(self, prefix):
        return [name.removesuffix(".damaged") for name in self.sizes(prefix) if name.endswith(".damaged")]

    def size(self, name):
        return len(self.files[name]) if name in self.files else None

    def has(self, name):
        return name in self.files

    def read(self, name):
        if name not in self.files:
            raise FileNotFoundError(name)
        return self.files[name]

    def read_if_exists(self, name):
        return self.files.get(name)

    def read_into(self, name, ranges, image):
        for start, end in ranges:
            if len(data := self.read_at(name, start, end)) < end - start:
                return False
            image[start:end] = data
        return True

    def read_at(self, name, start, end):
        return self.read(name)[start:end]

    def write(self, name, data):
        if self._connection.full:
            raise OSError(errno.ENOSPC, "the disk is full")
        self.files[name] = data
        self.written.add(name)

    def rename(self, name, new_name):
        self.files[new_name] = self.read(name)
        self.remove(name)

    def remove(self, name):
        self.files.pop(name, None)


class MemoryTables:
    """A database that outlives its journals. It stands in for locking_and_opening.Files and for their connections.

    Attributes:
        changed: locks the database for one thread.
        journal: the journal that opened it last.
        objects: the content of archived segments by name, for `view`.
    """

    path = Path("/nonexistent/journal.sqlite")
    log = SimpleNamespace(error=None, is_due=bool, checkpoint=bool, require=bool, empty=bool)  # there is none

    def __init__(self):
        self.connection = sqlite3.connect(
            ":memory:", isolation_level=None, check_same_thread=False, factory=Connection, cached_statements=STATEMENTS
        )
        self.connection.execute("PRAGMA temp_store = MEMORY")
        weakref.finalize(self, self.connection.close)
        self.writer = self.readers = self.scanners = self.jobs = self.key_readers = self
        self.folder = MemoryFolder(self.connection)
        self.changed = threading.Condition()
        self.journal, self._outdated = None, False
        self.objects, self._viewed = {}, Segments(MemoryFolder(self.connection))
        # A test may keep only a view or a writer. Their folders keep the garbage collector from closing the connection.
        self.folder.tables = self._viewed.folder.tables = self

    def start(self, work):
        done = asyncio.get_running_loop().create_future()
        with self.changed:
            done.set_result(work(self.connection))
        return done

    def run_here(self, work):
        with self.changed:
            work(self.connection)
        return True

    def request(self, call):
        done = asyncio.get_running_loop().create_future()
        try:
            done.set_result(call())
        except Exception as error:
            done.set_exception(error)
        return done

    def in_place(self):
        return True

    def checker(self):
        return contextlib.nullcontext(self)

    def sleep(self, _seconds):
        pass

    def size_bytes(self):
        return 0

    def free_bytes(self):
        return -1

    def is_outdated(self):
        return self._outdated

    def flag_outdated(self):
        self._outdated = True
        return True

    def clear_outdated_flag(self):
        self._outdated = False

    # For tests

    def backup(self):
        """A copy of the database."""
        copy = MemoryTables()
        self.connection.backup(copy.connection)
        copy.folder.files.update(self.folder.files)
        return copy

    def query(self, statement):
        """The rows of a query; none before a journal has made the tables."""
        with self.changed:
            exists = self.connection.execute("SELECT 1 FROM sqlite_master").fetchone()
            return self.connection.execute(statement).fetchall() if exists else []

    def view(self):
        """The log as reads see it, with caches of its own and without requests to a bucket."""
        self._viewed.folder.files, self._viewed.damaged = ChainMap({}, self.folder.files, self.objects), {}
        return Log(self.connection, self._viewed)

    @property
    def messages(self):
        """The messages that a read in id order shows, in the order of their arrival."""
        with self.changed:
            if self.query("SELECT 1 FROM segments UNION ALL SELECT 1 FROM cutoffs WHERE pending LIMIT 1"):
                shown = sorted(self.view().between("", ABOVE_ALL), key=lambda stored: stored.arrival)
                return [Message(record.id, record.msg, record.fields) for record, *_ in shown]
        return [Message(*row) for row in self.query("SELECT id, msg, fields FROM messages ORDER BY arrival")]

    @property
    def entries(self):
        """The same by id."""
        return {message.id: message for message in self.messages}

    @property
    def texts(self):
        """The texts of all messages."""
        return [message.msg for message in self.messages]

    @property
    def vector(self):
        """The version vector."""
        return dict(self.query("SELECT incarnation, upto FROM incarnations WHERE upto"))

    def insert_all(self, entries):
        """Add messages that replication does not know, as a defect would."""
        with self.changed:
            change = Change(self.journal.last_arrival(), expiring=False)
            duplicate_records.insert(
                LogWriter(self.connection, self.journal.engine.segments),
                change,
                [(0, Record.of(entry, 0)) for entry in entries],
            )
            self.journal.engine.cache.apply(change)


class MemoryJournal(SqliteJournal):
    """A journal on MemoryTables. By default `commit_now` declines, so that a test can hold up every commit."""

    def __init__(self, tables, draw, retention=KEEP_ALL, *, address="", short_s=0.0, **options):
        self.tables, tables.journal = tables, self
        if not tables.folder.files and not tables.query("SELECT 1"):
            _empty_journal().connection.backup(tables.connection)
        options = {"draw": lambda _known: draw(), "files": lambda *_: tables} | options
        super().__init__(tables.path, "test", address, retention=retention, short_s=short_s, **options)


@functools.cache
def _empty_journal():
    """The tables of a new journal without its identity. Copying them is faster than creating them for each test."""
    tables = MemoryTables()
    SqliteJournal(tables.path, "test", "", files=lambda *_: tables)
    tables.connection.execute("DELETE FROM meta WHERE name IN ('journal', 'address')")
    tables.connection.execute("DELETE FROM incarnations")
    return tables


class SealingJournal(MemoryJournal):
    """A journal that seals all rows after each commit."""

    async def commit(self, ranges, in_sync, listed=()):
        self.maintenance.sealing = True
        await super().commit(ranges, in_sync, listed)
        await self.engine.compactor.settle()
        await self.engine.sealer.seal_all()
