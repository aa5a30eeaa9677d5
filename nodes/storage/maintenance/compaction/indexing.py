"""Finds the segments of earlier versions that lack the present search index, and preloads the newest indexes."""

import asyncio
import contextlib
import itertools

from common.errors import StoreError
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction.merge_policy import is_large
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Segment, Tier
from nodes.storage.values import ABOVE_ALL

STEP = 50  # segments that one step looks at
RETRY_S = 600.0
PRELOADED_PARTS, PRELOADED_BYTES = 200, 24_000_000  # limits on the indexes that are loaded before a search needs them


class UnindexedSegments:
    """Goes through the segments of one tier that may lack the present index, the newest first."""

    def __init__(self, journal: JobHost, tier: Tier) -> None:
        self._journal, self._tier = journal, tier
        self._passed: set[str] = set()  # those that were tried
        self._retry_s = 0.0

    async def next(self) -> Segment | None:
        """A segment that the caller should rewrite, or None. One that failed is tried again after RETRY_S.

        Raises:
            StoreError: the journal has failed.
        """
        journal = self._journal

        def step(log: Log) -> list[Segment]:
            segments = catalog.unindexed(log.sql, self._tier)
            return list(itertools.islice((segment for segment in segments if segment.name not in self._passed), STEP))

        while segments := await journal.in_background(step):
            indexed = list[str]()
            for segment in segments:
                self._passed.add(segment.name)
                with contextlib.suppress(StoreError):  # damage and failures of the bucket are reported elsewhere
                    if await self._lacks_index(segment):
                        await self._mark(indexed)
                        return segment
                    indexed.append(segment.name)
            await self._mark(indexed)
        if (now_s := asyncio.get_running_loop().time()) >= self._retry_s:
            self._passed, self._retry_s = set(), now_s + RETRY_S
        return None

    async def _lacks_index(self, segment: Segment) -> bool:
        """True if a segment needs an index and has none, or is a file with that of an earlier version.

        An object keeps any index, because an upgrade must not download and upload the whole archive. Large ones
        always have one, so they are not fetched.
        """
        limits = self._journal.sizes
        if segment.messages < limits.indexed_rows or (
            segment.is_archived and (segment.has_index or is_large(segment, limits))
        ):
            return False
        return await self._journal.in_background(
            lambda log: (
                bool(catalog.find(log.sql, segment.name))
                and not any(part.is_current or segment.is_archived for part in log.file_reader(segment).indexes)
            )
        )

    async def _mark(self, names: list[str]) -> None:
        if names:
            await self._journal.in_transaction(lambda log: log.mark_indexed(names))
            self._passed.difference_update(names)


class Preloader:
    """Loads what most searches need of the newest indexes on the disk, so that the first search is quick, too."""

    def __init__(self) -> None:
        self._loaded: dict[str, tuple[int, int]] = {}  # the parts and the bytes of each segment

    def run(self, log: Log) -> None:
        """Load those that are new since the last call."""
        earlier, self._loaded, parts, size = self._loaded, {}, 0, 0
        for segment in catalog.overlapping(log.sql, "", ABOVE_ALL, newest_first=True, tiers=SEALED):
            self._loaded[segment.name] = more = earlier.get(segment.name) or _preload(log, segment)
            parts, size = parts + more[0], size + more[1]
            if parts >= PRELOADED_PARTS or size >= PRELOADED_BYTES:
                return


def _preload(log: Log, segment: Segment) -> tuple[int, int]:
    if not log.segments.is_remote(segment):
        with contextlib.suppress(StoreError):  # the damage is noted
            indexes = log.file_reader(segment).indexes
            return max(len(indexes), 1), sum(index.preload() for index in indexes)
    return 1, 0
