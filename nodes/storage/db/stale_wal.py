"""Detects an SQLite write-ahead log that is older than its database, as after it was put back from a disk snapshot.

Nothing in such a log says to which state of the database it belongs. So SQLite applies any log, and its next checkpoint
permanently overwrites the newer pages.
"""

import contextlib
import sqlite3
from pathlib import Path

from nodes.storage.db import metadata_tables
from nodes.storage.value_types import covers

REASON = "its write-ahead log is older than the file itself"


def is_stale(database: Path) -> bool:
    """Check whether applying the write-ahead log would take records away from a closed and intact database.

    The version vector says up to which sequence number the journal has the records of each node, and it only ever
    grows. So the log is stale if the file alone has a higher number than the file with the log applied. This changes
    neither file.
    """
    log = Path(f"{database}-wal")
    if not (log.exists() and log.stat().st_size and database.exists() and database.stat().st_size):
        return False
    uri = database.resolve().as_uri()
    with (
        contextlib.suppress(sqlite3.Error),  # Other checks report damage, and a full disk.
        contextlib.closing(sqlite3.connect(f"{uri}?mode=ro", uri=True)) as with_log,
        # With `immutable`, SQLite ignores the write-ahead log.
        contextlib.closing(sqlite3.connect(f"{uri}?immutable=1", uri=True)) as without_log,
    ):
        file_vector = metadata_tables.vector(without_log)
        # After a crash during a checkpoint, the file alone may hold anything. So it must be intact to count.
        is_vector_valid = all(type(upto) is int for upto in file_vector.values())
        is_ahead = is_vector_valid and not covers(_vector_with_log(with_log), file_vector)
        return is_ahead and without_log.execute("PRAGMA quick_check(1)").fetchone() == ("ok",)
    return False


def _vector_with_log(with_log: sqlite3.Connection) -> dict[int, int]:
    """Read the last sequence number of each origin, as SQLite sees them with the write-ahead log applied.

    A stale log can make the database look corrupt. The result is then {}, which the caller takes for lost records.
    """
    # Nothing is written. This pragma only makes SQLite accept a file whose header states a wrong size.
    with_log.execute("PRAGMA writable_schema = ON")
    try:
        return metadata_tables.vector(with_log)
    except sqlite3.DatabaseError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_CORRUPT:
            raise
        return {}
