"""Finds missing, damaged and stray segment files, at a rate that does not depend on their number."""

import asyncio
import itertools
from collections.abc import AsyncIterator
from functools import partial

from nodes.storage.log.reader import Log
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment

STEP_FILES = 100  # that one step looks for, in about 2 ms
STEP_S = 15.0  # pause between two steps of a round
VERIFY_BYTES_PER_S = 200_000  # a second, which takes 0.05 % of a core
LEAST_BYTES = 100_000  # that a file counts for, because opening it has a cost too
BURST_S = 30.0  # files are verified in bursts, each with the bytes of this time


async def look_over(journal: JobHost, pause_s: float) -> None:
    """Compare the catalog and the folder once, with a pause after each full step; raises StoreError.

    Missing and truncated files are noted in `Segments.damaged`. Unlisted ones are left to the next sweep.
    """
    segments, strays, before = journal.segments, set[str](), None
    names = segments.folder.names()

    def step(log: Log, before: int | None) -> tuple[int, bool]:
        entries, present = catalog.page(log.sql, before, STEP_FILES), list(itertools.islice(names, STEP_FILES))
        segments.look_for(segment for _, segment in entries)
        known = {segment.name for _, segment in entries}
        strays.update(name for name in present if name not in known and not catalog.find(log.sql, name))
        return entries[-1][0] if entries else 0, STEP_FILES in (len(entries), len(present))

    while True:
        damaged = len(segments.damaged)
        before, has_more = await journal.in_background(partial(step, before=before))
        if not has_more:
            break
        await asyncio.sleep(pause_s if len(segments.damaged) == damaged else 0)  # files are seldom lost alone
    # If only an old SQLite file was restored, the strays have the data of the missing files, and stay until the repair.
    if strays and not await journal.in_thread(
        lambda: {name for name in segments.damaged if not segments.folder.has(name)}
    ):
        segments.mark_for_sweep(strays)
        journal.changes.note()


async def verify_slowly(journal: JobHost, start: float) -> None:
    """Compare each file and copy with its hash once, at VERIFY_BYTES_PER_S a second; raises StoreError.

    It begins at the share `start` of the catalog. Vary that, so that restarts keep no file from having its turn.
    """
    owed_s = 0.0
    async for segment in _from_place(journal, start):
        await journal.in_background(partial(verify_listed, name=segment.name))
        owed_s += max(segment.size_bytes, LEAST_BYTES) / VERIFY_BYTES_PER_S
        if owed_s >= BURST_S:
            await asyncio.sleep(owed_s)
            owed_s = 0.0


def verify_listed(log: Log, name: str) -> None:
    """Compare a file with its hash, unless it is no longer listed; `Segments.damaged` has the result."""
    if catalog.find(log.sql, name):
        log.segments.verify(name)
    else:
        log.segments.mark_for_sweep([name])  # the sweep forgets its damage


async def _from_place(journal: JobHost, start: float) -> AsyncIterator[Segment]:
    """Yield the local segments in reverse catalog order, beginning at the fraction `start` and wrapping around."""

    def step(log: Log, before: int | None, lowest: int) -> tuple[list[Segment], int | None]:
        entries = [entry for entry in catalog.page(log.sql, before, STEP_FILES) if entry[0] >= lowest]
        local = [segment for _, segment in entries if not (segment.is_block or log.segments.is_remote(segment))]
        return local, entries[-1][0] if len(entries) == STEP_FILES else None

    middle = await journal.in_background(lambda log: catalog.place_at(log.sql, start))
    for first, lowest in ((middle, 0), (None, middle)):
        before = first
        while True:
            local, before = await journal.in_background(partial(step, before=before, lowest=lowest))
            for segment in local:
                yield segment
            if before is None:
                break
            await asyncio.sleep(BURST_S)
