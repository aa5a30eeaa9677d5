"""Decides when to seal, merge and rewrite, and runs one such job at a time beside the commits."""

import asyncio
import contextlib
import importlib
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol, TypeVar

import structlog

from common.batches import batched
from common.errors import StoreError
from nodes.storage.log import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.pace import Pace
from nodes.storage.segments.store import Segments
from nodes.storage.values import Range, Sizes

logger = structlog.get_logger()

TICK_S = 1.0  # pause between two looks at the rows
TIDY_S = 5.0  # and at the segments; erasures within this time share a rewrite
LISTED = 2_000  # sweeps and merges read the whole list, so they skip one tidy pass per this many segments
RETRY_S = 10.0  # pause after a failure
PAUSE_S = 3.0  # MANY rows are sealed when writes pause for so long,
BUSY_S = 60.0  # or after this time if they do not
QUIET_S = 30.0  # fewer rows are sealed when writes pause for so long
SHRINK_S = 30.0  # interval in which SQLite returns free pages while writes go on, which would reuse them
MANY = 1_000
BEHIND = 4  # new batches wait while the blocks would fill this many segments
WAIT_S = 1.0  # limit on that wait, far below a facade's timeout
REWRITTEN_BLOCKS = 32  # limit on the blocks that are rewritten into one segment, and deleted in one transaction
MERGED = 4  # small segments that are merged at the least
WASTE = 1 / 8  # share of expired rows at which a segment is rewritten,
EXPIRED_S = 3_600.0  # and the interval in which all others with expired rows are
RELEASE_S = 30.0  # time for which `compact` waits for reads that keep space in use

_BACKLOG = """SELECT count(*), (SELECT avg(length(msg) + length(fields))
    FROM (SELECT msg, fields FROM messages ORDER BY arrival DESC LIMIT 100)) FROM (SELECT 1 FROM messages LIMIT ?)"""
_BLOCK_BACKLOG = f"""SELECT total(messages), total(content_bytes * messages / length)
    FROM segments WHERE {catalog.BLOCKS}"""  # noqa: S608 (made of constants, also below)
_UNSEALED = f"""SELECT 1 FROM messages WHERE arrival <= :last
    UNION ALL SELECT 1 FROM segments WHERE {catalog.BLOCKS} AND messages AND +first_arrival <= :last"""  # noqa: S608

T = TypeVar("T")


class Journal(Protocol):
    """What the sealer needs of SqliteJournal."""

    sealing: bool
    needs_scrub: bool
    segments: Segments

    def last_arrival(self) -> int:
        """The arrival number of the last message."""

    async def in_background(self, work: Callable[[Log], T]) -> T:
        """Run `work` on a snapshot, in the sealer's thread."""

    async def in_thread(self, work: Callable[[], T]) -> T:
        """Run `work` in the sealer's thread, without a snapshot."""

    async def in_writer(self, work: Callable[[Log], T]) -> T:
        """Run `work` on a snapshot, after all transactions that were started."""

    async def in_transaction(self, work: Callable[[Log], T]) -> T:
        """Run `work` in a transaction."""

    async def scrub(self) -> bool:
        """Return free space to the file system."""


class Sealer:
    """Maintains the segments of a journal. All methods but `run` raise StoreError, and may then be called again.

    Attributes:
        error: why the last round of `run` failed; "" if it succeeded.
    """

    def __init__(self, journal: Journal, sizes: Sizes, sleep: Callable[[float], object]) -> None:
        self._journal, self._segments, self._sizes = journal, journal.segments, sizes
        self._rest = Pace(journal.last_arrival, sleep).rest
        self._job = asyncio.Lock()
        self._has_freed = bool(journal.segments.last_id)  # SQLite may have free pages
        self._skips = 0  # tidy passes left before the next sweep and merge
        self._keeps_up = asyncio.Event()
        self._keeps_up.set()
        self.error = ""

    async def wait_if_behind(self) -> None:
        """Wait up to WAIT_S while sealing is far behind. Called before each batch, this slows their senders down."""
        if not self._keeps_up.is_set() and self._journal.sealing:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    await self._keeps_up.wait()

    async def run(self) -> None:
        """Seal while the journal's `sealing` is set, and maintain its segments in any case, until cancelled."""
        clock, arrival = asyncio.get_running_loop().time, self._journal.last_arrival()
        written_s = sealed_s = purged_s = shrunk_s = clock()
        tidied_s = -math.inf
        while True:
            if arrival != self._journal.last_arrival():
                arrival, written_s = self._journal.last_arrival(), clock()
            try:
                if clock() - tidied_s >= TIDY_S:
                    is_purge = clock() - purged_s >= EXPIRED_S
                    await self._tidy(0 if is_purge else WASTE)
                    tidied_s, purged_s = clock(), clock() if is_purge else purged_s
                if is_due := self._journal.sealing and await self._is_due(clock() - written_s, clock() - sealed_s):
                    await self.seal()
                    sealed_s = clock()
                if self._has_freed and (clock() - written_s >= PAUSE_S or clock() - shrunk_s >= SHRINK_S):
                    self._has_freed, shrunk_s = not await self._journal.scrub(), clock()
                self.error = ""
                await asyncio.sleep(0 if is_due else TICK_S)
            except StoreError as error:
                logger.warning("segments could not be written", reason=str(error))
                self.error = str(error)
                self._keeps_up.set()  # waiting would not help
                await asyncio.sleep(RETRY_S)

    async def compact(self) -> None:
        """Seal the present rows if `sealing` is set, merge and rewrite, and return when the space is free."""
        await self.seal_all()
        await self.rewrite()
        while await self.merge(eager=True):
            pass
        for _ in range(int(RELEASE_S / 0.1)):
            async with self._job:
                if await self._sweep() and await self._journal.scrub():
                    return
            await asyncio.sleep(0.1)
        raise StoreError("a long read, such as a backup, keeps the space in use; it is freed when that read ends")

    async def seal_all(self) -> None:
        """Seal the rows and blocks that are present now, if `sealing` is set."""
        last = {"last": self._journal.last_arrival()}
        while await self._journal.in_background(lambda log: log.sql.execute(_UNSEALED, last).fetchone()):
            if not await self.seal():
                break
            await self._journal.scrub()  # so that a conversion needs little room

    async def seal(self) -> bool:
        """Move the oldest rows and blocks into a new segment; False if there are none, or if `sealing` is not set."""
        if not self._journal.sealing:
            return False
        async with self._job:
            await self._load_pyarrow()
            from nodes.storage.segments import steps  # noqa: PLC0415

            journal, sizes, rest = self._journal, self._sizes, self._rest
            parts, row_moves, block_moves = await journal.in_background(lambda log: steps.read(log, sizes, rest))
            if not parts:
                return False
            encoded = await journal.in_background(lambda log: steps.write(log, parts, sizes, rest))
            await journal.in_transaction(partial(steps.list_hidden, encoded=encoded))
            transactions = [partial(steps.move_rows, encoded=encoded, move=move) for move in row_moves]
            transactions += [partial(steps.move_blocks, encoded=encoded, moves=moves) for moves in block_moves]
            try:
                for transaction in transactions:
                    await journal.in_transaction(transaction)
                    await journal.in_thread(rest)
            finally:
                self._dropped([move.block for moves in block_moves for move in moves])
                self._has_freed = True
            return True

    async def merge(self, *, eager: bool = False) -> bool:
        """Merge one run of small segments; False if none is worth it. With `eager`, any two that fit are."""
        async with self._job:
            if run := self._mergeable(await self._listed(), eager=eager):
                await self._replace(run)
            return bool(run)

    async def rewrite(self, waste: float = 0) -> bool:
        """Rewrite the segments with erased rows, or with more than a share of expired ones; False if there are none."""
        async with self._job:
            condition = (
                f"{catalog.LOCAL} AND (urgent OR length - messages > length * ?) ORDER BY messages > 0, urgent DESC"
            )
            due = await self._journal.in_background(lambda log: list(catalog.select(log.sql, condition, waste)))
            due = [segment for segment in due if not segment.messages or segment.name not in self._segments.damaged]
            rows, size = self._sizes.segment_rows, self._sizes.segment_bytes
            runs = batched(
                (segment for segment in due if segment.is_block),
                lambda block: max(block.messages, block.content_bytes * rows // size),
                max_bytes=rows,
                max_items=REWRITTEN_BLOCKS,
            )
            for run in [*runs, *([segment] for segment in due if not segment.is_block)]:
                await self._replace([await self._find(one.name) for one in run])  # more may have been hidden meanwhile
            return bool(due)

    def paused(self) -> asyncio.Lock:
        """Return a lock; no job runs while the caller holds it."""
        return self._job

    async def drop_empty(self) -> None:
        """Delete the segments that have no message left."""
        async with self._job:
            await self._replace([segment for segment in await self._listed() if not segment.messages])
        self._has_freed = True

    async def spans(self, name: str) -> list[Span]:
        """The ranges of records from which a segment can be rebuilt."""
        return await self._journal.in_background(lambda log: catalog.spans(log.sql, name))

    async def rebuild(self, name: str, ranges: Sequence[Range]) -> None:
        """Replace a damaged segment, given another replica's records for all of its spans."""
        async with self._job:
            await self._load_pyarrow()
            from nodes.storage.segments import steps  # noqa: PLC0415

            if name in self._segments.damaged:
                old = await self._find(name)
                new = await self._journal.in_background(lambda log: steps.write_rebuilt(log, old, ranges, self._sizes))
                await self._journal.in_transaction(lambda log: steps.swap_rebuilt(log, old, *new))
                self._segments.clear_damage([name])
                await self._sweep()

    async def verify(self, *, share: float = 1.0) -> None:
        """Compare each file with its hash, in a `share` of the time; `Segments.damaged` has the result."""
        clock = asyncio.get_running_loop().time
        copies = [f"{catalog.HISTORY}/{name}" for name in await self._journal.in_thread(self._segments.history.sizes)]
        for name in [*(segment.name for segment in await self._listed()), *copies]:
            began_s = clock()
            await self._journal.in_background(partial(_verify, name=name))
            await asyncio.sleep(min(clock() - began_s, 0.1) * (1 / share - 1))  # a longer time was spent in the queue

    async def _is_due(self, paused_s: float, waited_s: float) -> bool:
        rows, size, block_segments = await self._journal.in_background(partial(_backlog, sizes=self._sizes))
        if block_segments < BEHIND:
            self._keeps_up.set()
        else:
            self._keeps_up.clear()
        if not rows:
            return False
        is_full = rows >= self._sizes.segment_rows or size >= self._sizes.segment_bytes
        return bool(is_full or paused_s >= QUIET_S or (rows >= MANY and (paused_s >= PAUSE_S or waited_s >= BUSY_S)))

    async def _tidy(self, waste: float) -> None:
        reads_list, self._skips = not self._skips, max(self._skips - 1, 0)
        async with self._job:
            for name in self._segments.damaged:  # an operator may have restored the file
                await self._journal.in_background(partial(_verify, name=name))
            if reads_list:
                await self._sweep()
        if self._segments.last_id:
            await self._load_pyarrow()  # before a commit needs it
            await self.rewrite(waste)
            while reads_list and await self.merge():
                pass

    def _mergeable(self, listed: Sequence[Segment], *, eager: bool) -> Sequence[Segment]:
        """The first run of neighbours that fits into one segment.

        None may have more than half of its rows, so a message is rewritten only a logarithmic number of times.
        """
        for start in range(len(listed)):
            run, rows, size = list[Segment](), 0, 0
            for segment in (listed[index] for index in range(start, len(listed))):
                rows, size = rows + segment.length, size + segment.content_bytes
                is_too_large = rows > self._sizes.segment_rows or size > self._sizes.segment_bytes
                if is_too_large or segment.name in self._segments.damaged:
                    break
                run.append(segment)
            lengths = [segment.length for segment in run]
            if len(run) > 1 if eager else len(run) >= MERGED and 2 * max(lengths) <= sum(lengths):
                return run
        return ()

    async def _replace(self, old: Sequence[Segment]) -> None:
        """Replace segments by one with their visible rows, or by none."""
        if any(segment.messages for segment in old):
            await self._load_pyarrow()
            from nodes.storage.segments import steps  # noqa: PLC0415

            encoded = await self._journal.in_background(
                lambda log: steps.write_merged(log, old, self._sizes, self._rest)
            )
            await self._journal.in_transaction(lambda log: steps.swap(log, old, encoded))
        else:
            await self._journal.in_transaction(lambda log: [catalog.drop(log.sql, segment.name) for segment in old])
        self._dropped([segment for segment in old if segment.is_block])
        await self._sweep()

    def _dropped(self, blocks: Sequence[Segment]) -> None:
        """Request a scrub if a deleted block had hidden rows, because the write-ahead log may still contain them."""
        if any(block.messages < block.length for block in blocks):
            self._journal.needs_scrub = True

    async def _sweep(self) -> bool:
        await self._journal.in_writer(lambda _: None)  # waits for any transaction of a job that was cancelled
        listed = await self._listed()
        is_clean = await self._journal.in_thread(lambda: self._segments.sweep(listed))
        self._skips = len(listed) // LISTED if is_clean else 0  # a file that waits may have erased messages
        return is_clean

    async def _listed(self) -> list[Segment]:
        return await self._journal.in_background(lambda log: catalog.listed(log.sql))

    async def _find(self, name: str) -> Segment:
        if segment := await self._journal.in_background(lambda log: catalog.find(log.sql, name)):
            return segment
        raise StoreError(f"the journal has no segment {name}")

    async def _load_pyarrow(self) -> None:
        """Import the modules that need pyarrow, outside the event loop."""
        for module in ("steps", "reader"):
            await self._journal.in_thread(partial(importlib.import_module, f"{__package__}.{module}"))


def _backlog(log: Log, sizes: Sizes) -> tuple[float, float, float]:
    """The number of unsealed messages, their estimated bytes, and the number of segments that the blocks would fill.

    Rows are counted only up to one segment.
    """
    rows, row_bytes = log.sql.execute(_BACKLOG, (sizes.segment_rows,)).fetchone()
    in_blocks, block_bytes = log.sql.execute(_BLOCK_BACKLOG).fetchone()
    block_segments = max(in_blocks / sizes.segment_rows, block_bytes / sizes.segment_bytes)
    return rows + in_blocks, rows * (row_bytes or 0) + block_bytes, block_segments


def _verify(log: Log, name: str) -> None:
    if catalog.find(log.sql, name):
        log.segments.verify(name)
