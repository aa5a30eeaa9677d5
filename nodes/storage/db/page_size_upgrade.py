"""Rebuilds the SQLite file of a journal from 0.5.0 or earlier with the smaller page size that new journals have.

Every release opens both sizes. SQLite's VACUUM does the work in one transaction, with a rollback journal in the file
`-journal`. After a crash, the next connection that may write restores the old pages from it.
"""

import contextlib
import shutil
import sqlite3
from pathlib import Path

import structlog

from nodes.storage.db import raw_sqlite_file_parser, schema
from nodes.storage.db.connections import reason_of
from nodes.storage.db.metadata_tables import IN_LIST, as_list

logger = structlog.get_logger()

MOST_BYTES = 64_000_000  # A larger file would delay the start for long, and is copied in memory.
ROOM_FACTOR = 4  # The disk must have so many times the size of the file free.

# VACUUM creates the tables in the order of their rows in the schema.
_PUT_FIRST = f"UPDATE sqlite_master SET rowid = -abs(rowid) WHERE name {IN_LIST}"  # noqa: S608 (a constant)


def shrink_pages(path: Path) -> None:
    """Rebuild a locked journal that has larger pages, before it is opened.

    A file that is large, damaged, short of room or read by another program stays as it is until the next start.
    """
    if raw_sqlite_file_parser.stated_page_bytes(path) <= raw_sqlite_file_parser.NEW_PAGE_BYTES:
        return
    try:
        with contextlib.closing(sqlite3.connect(path, timeout=0, isolation_level=None)) as connection:
            for setting in ("synchronous = EXTRA", "fullfsync = ON", "secure_delete = ON", "temp_store = MEMORY"):
                connection.execute(f"PRAGMA {setting}").fetchone()
            if _may_be_rebuilt(connection, shutil.disk_usage(path.parent).free):
                _rebuild(connection)
                logger.info("the journal was rebuilt with smaller pages", path=str(path))
    except (sqlite3.Error, UnicodeDecodeError) as error:  # If that is damage, the opening reports it.
        logger.warning("the journal keeps its larger pages for now", path=str(path), reason=reason_of(error))


def _may_be_rebuilt(connection: sqlite3.Connection, free_bytes: int) -> bool:
    """Check that the file is small enough for the time and the free space, has a known format, and is undamaged."""
    query = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
    (size_bytes,) = connection.execute(query).fetchone()
    if size_bytes > min(MOST_BYTES, free_bytes // ROOM_FACTOR):
        return False
    journal_format, meta = schema.format_of(connection)
    if journal_format not in schema.FORMATS or "damage" in meta:  # An earlier run notes there the damage it has found.
        return False
    # A rebuild would drop the pages that a damaged tree has lost, in which a repair still finds the messages.
    return bool(connection.execute("PRAGMA integrity_check(1)").fetchone() == ("ok",))


def _rebuild(connection: sqlite3.Connection) -> None:
    """Rewrite the database with the new page size, and with the FIRST_TABLES at the start of the file."""
    connection.execute("PRAGMA journal_mode = DELETE").fetchone()  # The page size cannot change in WAL mode.

    # VACUUM creates the tables in the order of their rows in the schema, so give the FIRST_TABLES negative rowids.
    connection.execute("PRAGMA writable_schema = ON")
    connection.execute(_PUT_FIRST, (as_list(schema.FIRST_TABLES),))
    connection.execute("PRAGMA writable_schema = OFF")
    connection.execute(f"PRAGMA page_size = {raw_sqlite_file_parser.NEW_PAGE_BYTES}")
    connection.execute("VACUUM")
