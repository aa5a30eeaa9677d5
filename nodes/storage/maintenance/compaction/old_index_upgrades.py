"""Finds the segments that lack the present search index, and preloads the newest indexes."""

import asyncio
import contextlib
import itertools
from typing import NamedTuple

from common.errors import StoreError
from common.topics import has_blobs
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction.merge_policy import is_large
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Segment, Tier
from nodes.storage.value_types import ABOVE_ALL

STEP = 50  # One step looks at this many segments.
RETRY_S = 600.0
PRELOADED_PARTS = 1_200  # The indexes of about this many parts are loaded before a search needs them.
PRELOADED_BYTES = 32_000_000  # Preloading also stops at this size, or at what a small host reserves for indexes.


class UnindexedSegments:
    """Goes through the segments of one tier that may lack the present index, the newest first."""

    def __init__(self, journal: JobHost, tier: Tier) -> None:
        self._journal = journal
        self._tier = tier
        self._to_skip: set[str] = set()  # the segments that were tried, and are skipped until `_retry_s`
        self._retry_s = 0.0

    async def next(self) -> Segment | None:
        """Return the next segment that needs a rewrite to get the present index, or None.

        Segments that turn out to need none are flagged in the catalog on the way. A segment that was returned, or could
        not be read, is skipped for up to RETRY_S.

        Raises:
            StoreError: the journal has failed.
        """
        journal = self._journal

        def step(log: Log) -> list[Segment]:
            segments = catalog.unindexed(log.sql, self._tier)
            return list(itertools.islice((segment for segment in segments if segment.name not in self._to_skip), STEP))

        # Examine STEP untried segments at a time. `indexed` collects those that have the index already.
        while segments := await journal.in_background(step):
            indexed = list[str]()
            for segment in segments:
                self._to_skip.add(segment.name)
                with contextlib.suppress(StoreError):  # damage and failures of the bucket are reported elsewhere
                    if await self._lacks_index(segment):
                        await self._flag_as_indexed(indexed)
                        return segment
                    indexed.append(segment.name)
            await self._flag_as_indexed(indexed)

        # All have been tried. Once in RETRY_S, forget that, so that the skipped ones get another chance.
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._retry_s:
            self._to_skip = set()
            self._retry_s = now_s + RETRY_S
        return None

    async def _lacks_index(self, segment: Segment) -> bool:
        """Check whether a segment must be rewritten to get a search index. Very small segments, and blobs, need none.

        A local file must have the present index. For an object in the archive any index will do, even one that is too
        old to be read, because an upgrade must not download and upload everything. Large objects always have one, so
        they are not even fetched.
        """
        limits = self._journal.sizes
        if segment.messages < limits.indexed_rows or has_blobs(segment.topic):
            return False
        if segment.is_archived and (segment.has_index or is_large(segment, limits)):
            return False

        def lacks_index(log: Log) -> bool:
            if not catalog.find(log.sql, segment.name):  # It has been replaced meanwhile.
                return False
            reader = log.file_reader(segment)
            if segment.is_archived:
                return reader.stored_indexes() is None

            if not all(part.has_tried_numbers for part in reader.indexes):
                return True

            # A file of this size also stores the kind of each message, under the rules of this release. An attempt that
            # found too many kinds counts too, because another would end the same way.
            if limits.kind_indexer(segment.messages):
                return not any(part.has_tried_kinds for part in reader.indexes)
            return not reader.indexes

        return await self._journal.in_background(lacks_index)

    async def _flag_as_indexed(self, names: list[str]) -> None:
        """Record in the catalog that these segments need no new search index.

        The catalog then stops offering them for an upgrade, so they need not be skipped any longer.
        """
        if names:
            await self._journal.in_transaction(lambda log: log.flag_indexed(names))
            self._to_skip.difference_update(names)


class _Preloaded(NamedTuple):
    """How much of a segment's index was loaded. Each segment counts as at least one part."""

    parts: int
    size_bytes: int


class Preloader:
    """Loads what most searches need of the newest indexes on the disk, so that the first search is quick, too."""

    def __init__(self) -> None:
        self._loaded: dict[str, _Preloaded] = {}  # by the name of the segment

    def run(self, log: Log) -> None:
        """Go through the segments from the newest on, and load the indexes not loaded before, up to the limits."""
        earlier = self._loaded
        self._loaded = {}
        parts = 0
        size_bytes = 0
        for segment in catalog.overlapping(log.sql, "", ABOVE_ALL, newest_first=True, tiers=SEALED):
            loaded = earlier.get(segment.name) or _preload(log, segment)
            self._loaded[segment.name] = loaded
            parts += loaded.parts
            size_bytes += loaded.size_bytes
            if parts >= PRELOADED_PARTS or size_bytes >= min(PRELOADED_BYTES, log.segments.indexes.reserved_bytes):
                return


def _preload(log: Log, segment: Segment) -> _Preloaded:
    """Load the index of a local segment into the cache, and return how much that was."""
    if not log.segments.is_remote(segment):
        with contextlib.suppress(StoreError):  # The reader has noted the damage.
            indexes = log.file_reader(segment).indexes
            return _Preloaded(max(len(indexes), 1), sum(index.preload() for index in indexes))
    return _Preloaded(parts=1, size_bytes=0)
