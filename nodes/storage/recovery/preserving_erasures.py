"""Keeps the erasures of a wiped or replaced journal in `erasures/`, so that a restore does not bring messages back.

Each such journal leaves one gzipped file in that subfolder of the data folder, with a JSON list of erasures in each
line. They have ids and keys, but no texts.
"""

import gzip
import secrets
import sqlite3
import zlib
from collections.abc import Collection, Iterable, Iterator, Sequence, Set
from pathlib import Path
from typing import Protocol

import msgspec
import structlog

from common.file_helpers import flush_folder, matching, write_flushed
from common.flow_control.batches import batched
from common.protocol.log_message import content_bytes
from common.protocol.replication import InSyncSet, Record
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES
from nodes.storage.db import checksums, raw_sqlite_file_parser, schema, stale_wal
from nodes.storage.db.connections import UnusableError, snapshot, suspecting_damage
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log.reader import Log
from nodes.storage.migrations import journal_upgrade
from nodes.storage.recovery.database_inspection import connected, has_orphaned_log
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.value_types import Range
from nodes.storage.write import erasures

logger = structlog.get_logger()

FOLDER = "erasures"
# In `meta`: the files whose erasures a plain restore has undone. They do not apply to that log, or to its backups.
UNDONE = "undone_erasures"
_PAGE = msgspec.json.Decoder(list[Record])


class ErasureTarget(Protocol):
    """What `apply` needs of the engine of an open journal."""

    @property
    def erased(self) -> Set[str]: ...

    async def new_incarnation(self) -> int: ...

    async def commit(self, new: Sequence[Range], in_sync: InSyncSet | None, listed: Collection[int]) -> None: ...


def save(journal: Path) -> bool:
    """Write the erasures of a closed journal to a new file, and delete earlier files that this one includes.

    Returns False if damage in the journal may have hidden some. Raises OSError.
    """
    # No journal means no erasures, unless its write-ahead log was left behind. An empty file has lost its content.
    if not journal.exists():
        return not has_orphaned_log(journal)
    if not journal.stat().st_size:
        return False
    content = bytearray()
    saved_ids = set[str]()
    # SQLite ignores the commits behind damage in the log, and a stale log hides the later ones.
    is_complete = not (
        raw_sqlite_file_parser.is_log_damaged(journal.resolve()) or stale_wal.is_stale(journal.resolve())
    )
    try:
        for page in _pages_in_journal(journal):
            line = msgspec.json.encode(page)
            saved_ids.update(erasure.id for erasure in _PAGE.decode(line))  # Decoding rejects a damaged value.
            content += gzip.compress(line + b"\n", compresslevel=1)
    except (sqlite3.Error, UnusableError, msgspec.DecodeError):
        is_complete = False
    if not content:
        return is_complete

    earlier = list(filter(is_intact, files(journal.parent)))
    _write_new_file(journal.parent / FOLDER, bytes(content))

    # Delete the earlier files whose erasures are all in the new one.
    for file in earlier:
        if all(erasure.id in saved_ids for erasure in _in_file(file)):
            file.unlink()
    return is_complete


def _write_new_file(folder: Path, content: bytes) -> None:
    """Store a file of erasures durably under a random name. It is written as a draft first, and then renamed."""
    folder.mkdir(mode=0o700, exist_ok=True)
    draft = folder / "draft"
    write_flushed(draft, content)
    draft.replace(folder / f"{secrets.token_hex(8)}.jsonl.gz")
    flush_folder(folder)
    flush_folder(folder.parent)


def files(data: Path) -> list[Path]:
    """Return the files with erasures in a data folder. Raises OSError."""
    return matching(data / FOLDER, "*.jsonl.gz")


def is_intact(file: Path) -> bool:
    """Check whether a file of erasures can be read to its end.

    A PermissionError is raised, because it is not damage.
    """
    try:
        return sum(1 for _ in _in_file(file)) > 0
    except PermissionError:
        raise
    except (OSError, EOFError, zlib.error, msgspec.DecodeError):
        return False


def read(data: Path, *, ignoring: Collection[str] = ()) -> Iterator[Record]:
    """Yield the kept erasures, except for those in the files named in `ignoring`.

    A damaged file is logged and skipped.
    """
    for file in files(data):
        if not is_intact(file):
            logger.warning("a record of erasures is damaged, so erased messages may return", path=str(file))
        elif file.name not in ignoring:
            yield from _in_file(file)


def lacking(engine: ErasureTarget, records: Iterable[Record]) -> Iterator[list[Record]]:
    """Yield pages of those erasures that a journal does not have."""
    new = (erasure for erasure in records if erasure.id not in engine.erased)
    for page in batched(new, content_bytes, max_bytes=PAGE_BYTES, max_items=PAGE_MESSAGES):
        yield list({erasure.id: erasure for erasure in page}.values())


async def apply(engine: ErasureTarget, records: Iterable[Record]) -> None:
    """Commit the erasures that a journal lacks, as records of a new origin, so that they also reach its peers."""
    origin = await engine.new_incarnation()
    sequence = 0
    for page in lacking(engine, records):
        numbered = tuple(erasure._replace(sequence=number) for number, erasure in enumerate(page, sequence + 1))
        await engine.commit([Range(origin, sequence, sequence + len(page), numbered)], None, ())
        sequence += len(page)


def _in_file(file: Path) -> Iterator[Record]:
    with gzip.open(file) as lines:
        for line in lines:
            yield from _PAGE.decode(line)


def _pages_in_journal(journal: Path) -> Iterator[list[Record]]:
    """Yield all erasures of a closed journal, a page at a time, and then verify that they were read correctly.

    Raises UnusableError or sqlite3.Error on damage, possibly after some pages.
    """
    with suspecting_damage(), connected(journal) as connection:
        if not schema.columns(connection, "erasures"):
            return
        journal_upgrade.add_temporary_erasure_tables(connection)
        with snapshot(connection):
            log = Log(connection, Segments(Folder(segments_of(journal))))
            after = ""
            # Page through the erasures by id. A damaged index could make this loop forever, so each page must advance.
            while page := erasures.page(log, after):
                if page[-1].id <= after:
                    raise UnusableError("the index of the erasures is damaged")
                yield page
                after = page[-1].id
            if checksums.has_checksums(connection):
                checksums.check_tables(connection, checksums.REMOVING)
            # The pages were read from an index, which has no checksum.
            if connection.execute(f"PRAGMA integrity_check({schema.erasure_rows(connection)})").fetchone() != ("ok",):
                raise UnusableError("the index of the erasures is damaged")
