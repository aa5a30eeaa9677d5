"""Imports the messages that the embedded engine of release 0.0.1 left in `messages.sqlite` into a node's journal."""

import contextlib
import fcntl
import os
import sqlite3
import time
from collections.abc import Iterator
from pathlib import Path

import structlog

from common.errors import FatalError
from common.protocol.replication import Record
from common.protocol.requests_and_replies import PAGE_MESSAGES
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.metadata_tables import checked, meta
from nodes.storage.db.writer_cache import read_cache
from nodes.storage.log.writer import LogWriter
from nodes.storage.migrations import format_1
from nodes.storage.value_types import Range
from nodes.storage.write import commit
from nodes.storage.write.duplicate_screening import NO_SUSPECTS, Suspects

logger = structlog.get_logger()


EMBEDDED = "messages.sqlite"  # of format 1: all nodes of a machine shared it with the embedded engine of 0.0.1
ADOPTED = ".adopted"  # is added to its name when a node has its messages
EMBEDDED_FILES = (EMBEDDED, EMBEDDED + ADOPTED)


@contextlib.contextmanager
def left_by_embedded(folder: Path, cluster_name: str) -> Iterator[Path | None]:
    """Provide the path of the embedded engine's database if there is one to import, and otherwise None.

    It locks the folder meanwhile. Nodes that start at once wait here for the one that imports the file, and then get
    its messages by replication. The file is renamed when the `with` block has ended without an error, so an import that
    a crash interrupts is repeated at the next start.

    Raises:
        FatalError: another program uses the file, or it cannot be read.
    """
    file = folder / EMBEDDED
    if not file.exists():
        yield None
        return
    lock = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not file.exists():  # Another node has adopted it while this one waited for the lock.
            yield None
            return
        its_cluster = _cluster_of(file)
        if its_cluster != cluster_name:
            if file.exists():
                logger.warning(
                    "a file with no messages of this cluster is not adopted", path=str(file), cluster=its_cluster
                )
            yield None
            return
        yield file
        file.rename(f"{file}{ADOPTED}")
        os.fsync(lock)  # This flushes the folder, which makes the new name durable.
    finally:
        os.close(lock)


def _cluster_of(file: Path) -> str | None:
    """Return the cluster name in a database of the embedded engine, or None if it is not such a database.

    This also merges its write-ahead log into the file, which fails while another process uses it.
    """
    try:
        with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchone()
            tables = {row[0] for row in connection.execute("SELECT name FROM sqlite_master")}
            return meta(connection).get("cluster") if {"meta", "messages", "keys"} <= tables else None
    except sqlite3.Error as error:
        raise _not_adopted(file, error) from error


def _not_adopted(file: Path, error: Exception) -> FatalError:
    cure = "stop every process of the earlier version, or move the file away to start without its messages"
    return FatalError(f"cannot adopt the messages in {file}: {error}; {cure}")


def adopt(target: LogWriter, file: Path) -> None:
    """Import the messages of a database of release 0.0.1 into the journal.

    They are numbered under an origin that is derived from the file's content. So a second attempt gives them the same
    numbers, and stores nothing twice. Messages that the journal already has stay as they are.
    """
    cache = read_cache(target.sql, target.segments.erasures)
    count = 0
    for part in _embedded_records(file):
        # Suspects are ids that a segment may have already. If the journal has segments, treat all ids as such, so that
        # the compactor checks them for duplicates later.
        suspects = Suspects({record.id for record in part.records}, set()) if target.last_id else NO_SUSPECTS
        cache.apply(commit.store(target, cache, [part], None, time.time(), suspects=suspects))
        count += len(part.records)
    logger.info("the messages of the embedded engine were adopted", messages=count, path=str(file))


def _embedded_records(file: Path) -> Iterator[Range]:
    """Read the messages of a file of format 1 as ranges of records, numbered from 1 under one derived origin.

    An error is reported as a failure to adopt that file, so that it is not taken for damage of the journal.
    """
    count = 0
    try:
        with contextlib.closing(sqlite3.connect(file)) as connection:
            incarnation = format_1.derived_incarnation(connection, meta(connection).get("journal", ""))
            # A message's idempotency key is either in its row, or in this separate table.
            keys = dict(connection.execute("SELECT id, key FROM keys"))
            rows = format_1.messages(connection)
            while part := rows.fetchmany(PAGE_MESSAGES):
                records = tuple(
                    checked(Record(number, message_id, text, key or keys.get(message_id)), crc)
                    for number, (message_id, text, key, crc) in enumerate(part, count + 1)
                )
                yield Range(incarnation, count, count + len(records), records)
                count += len(records)
    except (sqlite3.Error, UnusableError) as error:
        raise _not_adopted(file, error) from error
