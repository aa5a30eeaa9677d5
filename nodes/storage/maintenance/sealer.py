"""Decides when rows and blocks are sealed, and runs the steps beside the commits."""

import asyncio
import contextlib
import importlib
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

import structlog

from common.batches import batched
from common.errors import StoreError
from nodes.storage.db.tables import RECENT_AFTER, meta_number, raise_meta_number
from nodes.storage.log import unsealed
from nodes.storage.log.snapshot import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.maintenance.pace import Pace
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier
from nodes.storage.values import AFTER_ARRIVALS, BEFORE_ARRIVALS, SegmentLimits

if TYPE_CHECKING:
    from nodes.storage.maintenance.sealing import SealInput

logger = structlog.get_logger()

TICK_S = 1.0  # pause between two looks at the rows, while there are any
RETRY_S = 10.0  # pause after a failure
PAUSE_S = 3.0  # MANY rows are sealed when writes pause for so long,
BUSY_S = 60.0  # or after this time if they do not
QUIET_S = 30.0  # fewer rows are sealed when writes pause for so long
SHRINK_S = 30.0  # interval in which SQLite returns free pages while writes go on, which would reuse them
RETRIES_S = 30.0  # for which a facade may repeat a request: three times its default deadline
MANY = 1_000
BEHIND = 4  # new batches wait while the blocks would fill this many segments
WAIT_S = 1.0  # limit on that wait, far below a facade's timeout


class Sealer:
    """Moves messages from SQLite into segments. All methods but `run` raise StoreError, and may then be called again.

    Attributes:
        lock: is held while files are in the making.
        error: why the last round of `run` failed; "" if it succeeded.
    """

    def __init__(self, journal: JobHost) -> None:
        self._journal = journal
        self._rest = Pace(journal.last_arrival, journal.sleep).rest
        self._has_freed = bool(journal.segments.last_id)  # SQLite may have free pages
        self._has_backlog = False
        self._keeps_up = asyncio.Event()
        self._keeps_up.set()
        self.lock, self.error = asyncio.Lock(), ""

    async def wait_if_behind(self) -> None:
        """Wait up to WAIT_S while sealing is far behind. Called before each batch, this slows their senders down."""
        if not self._keeps_up.is_set() and self._journal.sealing:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    await self._keeps_up.wait()

    async def run(self, retries_s: float = RETRIES_S) -> None:
        """Seal while the journal's `sealing` is set, until cancelled; a request may be repeated for `retries_s`."""
        clock, arrival = asyncio.get_running_loop().time, self._journal.last_arrival()
        written_s = sealed_s = shrunk_s = sampled_s = clock()
        samples = deque[int]()  # of the last arrival. They are counted, not timed, because the process may stand still.
        ended: int | None = None  # the arrival number up to which retries have ended
        while True:
            seen = self._journal.changes.count
            if arrival != self._journal.last_arrival():
                arrival, written_s = self._journal.last_arrival(), clock()
            try:
                if clock() - sampled_s >= TICK_S:
                    sampled_s = clock()
                    samples.append(arrival)
                    if len(samples) > retries_s / TICK_S:
                        await self._end_retries(ended := samples.popleft())
                else:
                    ended = None
                if is_due := self._journal.sealing and await self._is_due(clock() - written_s, clock() - sealed_s):
                    await self.seal()
                    sealed_s = clock()
                if self._has_freed and (clock() - written_s >= PAUSE_S or clock() - shrunk_s >= SHRINK_S):
                    self._has_freed, shrunk_s = not await self._journal.scrub(), clock()
                self.error = ""
                await asyncio.sleep(0 if is_due else TICK_S)
                if ended == arrival and not (self._has_freed or (self._journal.sealing and self._has_backlog)):
                    await self._journal.changes.wait(seen)
            except StoreError as error:
                logger.warning("segments could not be written", reason=str(error))
                self.error = str(error)
                self._keeps_up.set()  # waiting would not help
                await asyncio.sleep(RETRY_S)

    async def seal_all(self) -> None:
        """Seal the rows and blocks that are present now, if `sealing` is set."""
        has_unsealed = partial(_has_unsealed, upto=self._journal.last_arrival())
        while await self._journal.in_background(has_unsealed) and await self.seal():
            await self._journal.scrub()  # so that a conversion needs little room

    async def seal(self) -> bool:
        """Move the oldest rows and blocks into new segments; False if there are none, or if `sealing` is not set."""
        if not self._journal.sealing:
            return False
        async with self.lock:
            await self.load_pyarrow()
            from nodes.storage.maintenance import sealing  # noqa: PLC0415

            return await self._seal(lambda log: sealing.read_oldest(log, self._journal.sizes, self._rest))

    async def seal_wasteful_blocks(self, waste: float) -> None:
        """Seal the blocks that have erased messages, or more than a share of expired ones; also if `sealing` is off."""
        journal, limits = self._journal, self._journal.sizes
        wasteful = partial(_wasteful_blocks, waste=waste)
        if not await journal.in_background(wasteful):
            return
        async with self.lock:
            await self.load_pyarrow()
            from nodes.storage.maintenance import sealing  # noqa: PLC0415

            due = await journal.in_background(wasteful)
            if empty := [block for block in due if not block.messages]:
                await journal.in_transaction(partial(_drop, blocks=empty))
                journal.needs_scrub = True
            for blocks in batched(
                (block for block in due if block.messages),
                lambda block: max(block.messages, block.content_bytes * limits.segment_rows // limits.segment_bytes),
                max_bytes=limits.segment_rows,
                max_items=limits.segment_rows,
            ):
                await self._seal(partial(sealing.read_blocks, blocks=blocks, rest=self._rest))

    async def load_pyarrow(self) -> None:
        """Import the modules that need pyarrow, outside the event loop."""
        for module in ("maintenance.sealing", "log.read_ahead", "read.pages", "read.counts", "read.fields"):
            await self._journal.in_thread(partial(importlib.import_module, f"nodes.storage.{module}"))
        await self._journal.in_thread(partial(importlib.import_module, "pyarrow.acero"))  # or the first count would

    async def _seal(self, read: "Callable[[Log], list[SealInput]]") -> bool:
        import pyarrow as pa  # noqa: PLC0415

        from nodes.storage.maintenance import sealing  # noqa: PLC0415

        journal, segments = self._journal, self._journal.segments
        if not (sources := await journal.in_background(read)):
            return False
        had_hidden_rows = any(isinstance(source.place, Segment) and source.place.mask for source in sources)
        arrival = journal.last_arrival()
        try:
            sealed = await journal.in_thread(partial(sealing.write, segments, sources, journal.sizes, self._rest))
            if journal.last_arrival() - arrival < MANY:  # else the next segment would soon take the memory again
                await journal.in_thread(pa.default_memory_pool().release_unused)
            segments.unfinished = frozenset(segment.name for segment, _ in sealed.segments)
            await journal.in_transaction(partial(sealing.list_hidden, sealed=sealed))
            for moves in sealed.transactions:
                await journal.in_transaction(partial(sealing.hand_over, moves=moves))
                await journal.in_thread(self._rest)
        finally:
            segments.unfinished, self._has_freed = frozenset(), True
            journal.needs_scrub |= had_hidden_rows  # the write-ahead log may still contain them
            journal.changes.note()
        return True

    async def _end_retries(self, arrival: int) -> None:
        """Note that no retry can repeat the messages up to an arrival number, if that spares commits a segment."""

        def is_passed(log: Log) -> bool:
            recent = catalog.recent(log.sql, meta_number(log.sql, RECENT_AFTER))
            return any(segment.newest_arrival <= arrival for segment in recent)

        def note(log: LogWriter) -> None:
            raise_meta_number(log.sql, RECENT_AFTER, arrival)

        if await self._journal.in_background(is_passed):
            await self._journal.in_transaction(note)

    async def _is_due(self, paused_s: float, waited_s: float) -> bool:
        limits = self._journal.sizes
        rows, size, block_segments = await self._journal.in_background(partial(_backlog, limits=limits))
        self._has_backlog = bool(rows)
        if block_segments < BEHIND:
            self._keeps_up.set()
        else:
            self._keeps_up.clear()
        if not rows:
            return False
        is_full = rows >= limits.segment_rows or size >= limits.segment_bytes
        return bool(is_full or paused_s >= QUIET_S or (rows >= MANY and (paused_s >= PAUSE_S or waited_s >= BUSY_S)))


def _backlog(log: Log, limits: SegmentLimits) -> tuple[float, float, float]:
    """The number of unsealed messages, their estimated bytes, and the number of segments that the blocks would fill.

    Rows are counted only up to one segment.
    """
    rows = unsealed.count(log, BEFORE_ARRIVALS, AFTER_ARRIVALS, limits.segment_rows)
    blocks = catalog.totals(log.sql, Tier.BLOCK)
    block_segments = max(blocks.messages / limits.segment_rows, blocks.content_bytes / limits.segment_bytes)
    return rows + blocks.messages, rows * unsealed.average_bytes(log) + blocks.content_bytes, block_segments


def _has_unsealed(log: Log, upto: int) -> bool:
    blocks = catalog.in_tier(log.sql, Tier.BLOCK)
    has_block = any(block.messages and block.first_arrival <= upto for block in blocks)
    return has_block or bool(unsealed.count(log, BEFORE_ARRIVALS, upto, 1))


def _wasteful_blocks(log: Log, waste: float) -> list[Segment]:
    return catalog.wasteful(log.sql, [Tier.BLOCK], waste)


def _drop(log: LogWriter, blocks: list[Segment]) -> None:
    for block in blocks:
        log.drop(block.name)
