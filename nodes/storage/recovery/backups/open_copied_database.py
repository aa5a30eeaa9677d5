"""Opens a draft, the copied database of a backup or a restore, as a real journal, so that the engine can work on it."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from common.errors import FatalError, StoreError
from common.runtime.memory_budget import ROOMY, MemoryShares
from nodes.storage.db.locking_and_opening import Files
from nodes.storage.db.segment_folder import Folder
from nodes.storage.journal import SqliteJournal
from nodes.storage.recovery import database_inspection
from nodes.storage.segments.bucket_range_reads import Remote


class _KeepingFolder(Folder):
    """A folder from which nothing is deleted, because the database that is in place may list it."""

    def remove(self, name: str) -> None:
        pass


@contextlib.contextmanager
def opened(
    draft: Path, segments: Path, remote: Remote | None = None, memory: MemoryShares = ROOMY
) -> Iterator[SqliteJournal]:
    """Open the database `draft` as a journal whose segment files are in the folder `segments`.

    The journal deletes no file from that folder. When the block ends, the write-ahead log is merged, so that the
    database is a single file again.
    """

    def files(path: Path, stack: contextlib.ExitStack) -> Files:
        draft_files = Files(path, stack)
        draft_files.folder = _KeepingFolder(segments)
        return draft_files

    meta = database_inspection.meta_of(draft)
    try:
        journal = SqliteJournal(
            draft, meta["cluster"], meta.get("address", ""), remote=remote, memory=memory, files=files
        )
        with contextlib.closing(journal):
            yield journal
        with database_inspection.connected(draft, "rw") as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchone()
    except FatalError as error:
        raise StoreError(str(error)) from error
    finally:
        for suffix in (".lock", "-wal", "-shm"):
            Path(f"{draft}{suffix}").unlink(missing_ok=True)
