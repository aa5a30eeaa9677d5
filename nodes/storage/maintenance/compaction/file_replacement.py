"""Carries out a merge or a rewrite: writes new files with the visible rows of old ones, and swaps them in the catalog.

The caller holds the compactor's lock during each call.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Self

from common.errors import StoreError
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.maintenance.seal.sealer import Sealer
from nodes.storage.maintenance.throttling import LargeMergePace
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment

if TYPE_CHECKING:
    from nodes.storage.maintenance.compaction.write_surviving_rows import NewSegment

RETRY_LARGE_S = 60.0  # pause before the next large merge after one has failed, as on a full disk


class Replacement:
    """One merge or rewrite. It holds one new file at a time, and needs no snapshot.

    Raises:
        StoreError: a file could not be read or written.
        ChangedError: an input has changed.
    """

    def __init__(self, journal: JobHost, inputs: Sequence[Segment], steps: "Iterator[NewSegment | None]") -> None:
        self._journal = journal
        self._inputs = inputs
        self._steps = steps
        self._written: list[NewSegment] = []

    @classmethod
    async def prepare(cls, journal: JobHost, sealer: Sealer, rest: Callable[[], None], merge: Merge) -> Self:
        """Open the input files of a merge, and set up its lazy encoding. `rest` is called between the steps of that."""
        await journal.require_checked_catalog()

        # If no input has a visible message, the inputs are simply dropped, and nothing is encoded.
        if not (inputs := [segment for segment in merge.inputs if segment.messages]):
            return cls(journal, merge.inputs, iter(()))
        await sealer.load_pyarrow()
        from nodes.storage.maintenance.compaction import write_surviving_rows  # noqa: PLC0415

        readers = await journal.in_background(lambda log: list(map(log.file_reader, inputs)))
        return cls(journal, merge.inputs, write_surviving_rows.encode_merge(merge, readers, journal.sizes, rest))

    async def is_outdated(self) -> bool:
        """Return True if another job has changed an input."""
        inputs = self._inputs
        entries = await self._journal.in_background(lambda log: [catalog.find(log.sql, old.name) for old in inputs])
        return any(not present or present.mask != old.mask for present, old in zip(entries, inputs, strict=True))

    async def advance(self) -> bool:
        """Do one step. Returns True if the inputs have been replaced.

        Once a file is written, all remaining steps follow, because a sweep would delete a file that is not listed.
        """
        has_stepped = await self._journal.in_thread(self._step)
        if has_stepped and not self._written:
            return False
        await self.finish()
        return True

    async def finish(self) -> None:
        """Do all remaining steps, and replace the inputs in the catalog."""
        while await self._journal.in_thread(self._step):
            pass
        await self._journal.in_transaction(self._swap)

    def _step(self) -> bool:
        """Encode a part, and write the file that it completes; False if no step was left."""
        try:
            new = next(self._steps)
        except StopIteration:
            return False
        if new:
            self._journal.segments.write(new.segment.name, new.data)
            self._written.append(new._replace(data=b""))
        return True

    def _swap(self, log: LogWriter) -> None:
        """Drop the inputs from the catalog, and add the new files, which inherit the inputs' outstanding work."""
        entries = log.require_unchanged(self._inputs)
        for segment in entries:
            log.drop(segment.name)

        # `stale` counts the retention cut-offs that are still to be applied, and `has_claims` says that the idempotency
        # keys are indexed. If any input has such work left, all new files do.
        stale = max(segment.stale for segment in entries)
        has_claims = all(segment.has_claims for segment in entries)
        for _, segment, spans, sums in self._written:
            log.add(segment._replace(stale=stale, has_claims=has_claims), spans, sums)


class LargeMerger:
    """Runs one large merge at a time, part by part, so that other jobs can run in between.

    If one of them changes an input, the merge is given up, and the next one runs without pauses. So a trickle of
    erasures cannot undo it again and again. Any error also ends the merge.
    """

    def __init__(self, journal: JobHost, prepare: Callable[[Merge], Awaitable[Replacement]]) -> None:
        self._prepare = prepare
        self._pace = LargeMergePace(journal.last_arrival, _now_s)
        self._current: Replacement | None = None
        self._due_s = -math.inf  # After a failure, only an eager merge starts before this time.
        self._was_interrupted = False  # The last merge was given up because an input had changed.

    @property
    def is_running(self) -> bool:
        """True if a merge is under way. Its result is only in memory."""
        return self._current is not None

    def must_wait(self) -> bool:
        """Return True if heavy ingestion holds back the next part.

        Otherwise the caller should `advance` a running merge.
        """
        return self.is_running and not self._pace.allows(1)

    async def start(self, merge: Merge, *, eager: bool) -> bool:
        """Begin a large merge. Return False instead if one has failed recently, unless this one is `eager`.

        An eager merge, or one that follows an interrupted merge, is run to its end at once.
        """
        if not eager and _now_s() < self._due_s:
            return False
        self._current = await self._prepare(merge)
        if eager or self._was_interrupted:
            while self.is_running:
                await self.advance()
        return True

    async def advance(self) -> None:
        """Do the next step of the running merge, or give it up if an input has changed."""
        current, self._current = self._current, None  # It is put back only if it goes on, so any error ends it.
        if not current:
            return
        self._was_interrupted = await current.is_outdated()
        try:
            # `current.advance` returns True when the merge is complete.
            if not (self._was_interrupted or await current.advance()):
                self._current = current
        except StoreError:
            self._due_s = _now_s() + RETRY_LARGE_S
            raise


def _now_s() -> float:
    return asyncio.get_running_loop().time()
