"""Checks segment files in the background: finds missing and damaged ones, and *strays*, which the catalog lacks.

It works at a fixed, low rate, so its cost does not grow with the number of files.
"""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Iterator
from functools import partial

from common.errors import StoreError
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log.reader import Log
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Segment
from nodes.storage.value_types import Stored

STEP_FILES = 100  # One step looks for this many files, in about 2 ms.
STEP_S = 15.0  # A round pauses this long between two steps.
VERIFY_BYTES_PER_S = 200_000  # Verifying at this rate takes 0.05 % of a core.
LEAST_BYTES = 100_000  # A file counts for at least this size, because opening it has a cost, too.
BURST_S = 30.0  # Files are verified in bursts, each with the bytes of this time.


async def compare_with_folder(journal: JobHost, pause_s: float) -> None:
    """Look once for files that the catalog lists but the folder lacks, and for *strays*, which only the folder has.

    Missing and truncated files are noted in `Segments.damaged`. A stray is queued for deletion if all its messages are
    stored elsewhere or were removed, and is noted in `Segments.strays` otherwise. The work is done in steps of
    STEP_FILES files, with `pause_s` between them. Raises StoreError.
    """
    segments = journal.segments
    file_names = _iter_file_names(segments.folder)
    folder_prefix = f"{segments.folder.path}/"

    # The known strays of this folder. Those that this pass does not meet again are forgotten at its end.
    unseen_strays = {location for location in segments.strays if location.startswith(folder_prefix)}

    def step(log: Log, below_rowid: int | None) -> tuple[int, list[str], bool]:
        """Check one page of the catalog, and one page of the folder.

        Returns: the next value of `below_rowid`, the names of the files that the catalog does not list, and whether the
        catalog or the folder may have another page.
        """
        entries = catalog.page(log.sql, below_rowid, STEP_FILES)
        names_on_disk = list(itertools.islice(file_names, STEP_FILES))

        # Look for the files of these catalog entries, and for the catalog entries of these files.
        segments.look_for(segment for _, segment in entries)
        listed = {segment.name for _, segment in entries}
        unlisted = [name for name in names_on_disk if name not in listed and not catalog.find(log.sql, name)]
        lowest_rowid = min((rowid for rowid, _ in entries), default=0)
        has_more = len(entries) == STEP_FILES or len(names_on_disk) == STEP_FILES
        return lowest_rowid, unlisted, has_more

    below_rowid = None
    while True:
        damaged_before = len(segments.damaged)
        below_rowid, unlisted, has_more = await journal.in_background(partial(step, below_rowid=below_rowid))
        for name in unlisted:
            if segments.is_queued_for_sweep(name):
                continue
            location = folder_prefix + name
            unseen_strays.discard(location)
            await _queue_deletion_if_redundant(journal, name, location)
        if not has_more:
            break
        # Files are seldom lost alone, so the next step follows at once if this one has found damage.
        has_found_damage = len(segments.damaged) != damaged_before
        await asyncio.sleep(0 if has_found_damage else pause_s)
    for location in unseen_strays:  # It was listed or removed meanwhile.
        segments.strays.pop(location, None)


def newer_file(log: Log) -> str:
    """Return the name of an unlisted file with records that the SQLite file has never seen, or "" if there is none.

    Such a file proves that the SQLite file is older than the folder of segments.
    """
    folder = log.segments.folder
    return safe_to_delete_check.newer_file(
        folder, (name for name in _iter_file_names(folder) if not catalog.find(log.sql, name)), log.vector
    )


async def verify_slowly(journal: JobHost, start: float) -> None:
    """Compare each local file with the hash in its name, at VERIFY_BYTES_PER_S. Raises StoreError.

    It begins at the fraction `start` of the catalog, and wraps around. Vary `start`, so that frequent restarts do not
    leave the same files unchecked.
    """
    owed_s = 0.0
    async for segment in _local_segments_from(journal, start):
        await journal.in_background(partial(verify_listed, name=segment.name))

        # Add up the time that these files should take at that rate, and sleep it off in one piece, to wake up rarely.
        owed_s += max(segment.size_bytes, LEAST_BYTES) / VERIFY_BYTES_PER_S
        if owed_s >= BURST_S:
            await asyncio.sleep(owed_s)
            owed_s = 0.0


def verify_listed(log: Log, name: str) -> None:
    """Compare a file with its hash, unless it is no longer listed; `Segments.damaged` has the result."""
    if catalog.find(log.sql, name):
        log.segments.verify(name)
    else:
        log.segments.clear_damage([name])


def _iter_file_names(folder: Folder) -> Iterator[str]:
    """Return the names of the segment files, including the local copies of archived objects (in HISTORY)."""
    return itertools.chain(folder.names(), folder.names(f"{HISTORY}/"))


async def _queue_deletion_if_redundant(journal: JobHost, name: str, location: str) -> None:
    """Read an unlisted file, and schedule its deletion if all its messages are stored elsewhere or were removed.

    Otherwise `may_delete_stray` notes it in `Segments.strays` under `location`, its full path, for a later check.
    """

    def read() -> Iterator[Stored]:
        try:
            data = journal.segments.folder.read_if_exists(name)
        except OSError:  # It is kept like a damaged one.
            data = b""
        return safe_to_delete_check.messages_in(name, data)

    with contextlib.suppress(StoreError):  # The bucket may be away. The next round tries again.
        if await safe_to_delete_check.may_delete_stray(journal, location, partial(journal.in_thread, read)):
            journal.segments.queue_for_sweep([name])
            journal.changes.note()  # This wakes the compactor, which runs the sweep.


async def _local_segments_from(journal: JobHost, start: float) -> AsyncIterator[Segment]:
    """Yield each segment that has a file on this disk once, going backwards through the catalog.

    `start` says where to begin, as a fraction of the catalog. With 0.5 the older half comes first, and then the newer.
    """

    def step(log: Log, below_rowid: int | None, lowest_rowid: int) -> tuple[list[Segment], int | None]:
        """Read one page of the catalog between two rowids.

        With `below_rowid=None`, the page begins at the highest rowid of the catalog.

        Returns: the page's segments that are on the disk, and the rowid below which the next page begins, or None if
        there is no next page.
        """
        page = catalog.page(log.sql, below_rowid, STEP_FILES)
        entries = [(rowid, segment) for rowid, segment in page if rowid >= lowest_rowid]
        local = [segment for _, segment in entries if not (segment.is_block or log.segments.is_remote(segment))]
        if len(entries) < STEP_FILES:
            return local, None
        last_rowid, _ = entries[-1]
        return local, last_rowid

    start_rowid = await journal.in_background(lambda log: catalog.place_at(log.sql, start))
    older_range = (start_rowid, 0)
    newer_range = (None, start_rowid)
    for top_rowid, lowest_rowid in (older_range, newer_range):
        below_rowid = top_rowid
        while True:
            local, next_below_rowid = await journal.in_background(
                partial(step, below_rowid=below_rowid, lowest_rowid=lowest_rowid)
            )
            for segment in local:
                yield segment
            if next_below_rowid is None:
                break
            below_rowid = next_below_rowid
            await asyncio.sleep(BURST_S)
