"""The background job that seals messages: it moves them from SQLite's rows and blocks into segment files.

`unsealed_backlog` says when a topic is due, and `sqlite_to_segment_steps` has the steps. This module schedules them
beside the commits, and slows the senders down if sealing falls behind.
"""

import asyncio
import contextlib
import importlib
import itertools
import math
from collections import deque
from collections.abc import AsyncIterator, Callable, Collection
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING

import structlog

from common.errors import StoreError
from common.flow_control.batches import batched
from nodes.storage.db.metadata_tables import RECENT_AFTER, meta_number, raise_meta_number
from nodes.storage.db.schema import HAS_TOPICS
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.maintenance.seal import unsealed_backlog
from nodes.storage.maintenance.seal.unsealed_backlog import MANY, PAUSE_S, SealingSchedule
from nodes.storage.maintenance.throttling import Pace
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier

if TYPE_CHECKING:
    from nodes.storage.maintenance.seal.sqlite_to_segment_steps import SealInput

logger = structlog.get_logger()

TICK_S = 1.0  # While writes go on, the backlog is measured at this interval.
TRICKLE_S = 5.0  # It is measured only at this interval while each tick brings new messages ...
TRICKLE_SHARE = 0.005  # ... and together they fill less than this share of a segment.
RETRY_S = 10.0  # The sealer pauses this long after a failure.
SHRINK_S = 30.0  # While writes go on, which would reuse free pages, SQLite returns those only at this interval.
RETRIES_S = 30.0  # A repeated fresh id is recognised for this long. Clients send it as fresh for a third of this time.
# A batch waits for the sealer as long as its last segment took, but within these two limits.
WAIT_S = 1.0
LONGEST_WAIT_S = 20.0


class Sealer:
    """Moves messages from SQLite into segments. All methods but `run` raise StoreError, and may then be called again.

    Attributes:
        lock: is held while files are in the making.
        filling: is held for the shorter time in which new segments are listed, but do not have all their messages.
        error: why the last round of `run` failed; "" if it succeeded.
    """

    def __init__(self, journal: JobHost) -> None:
        self._journal = journal
        # All nodes seal at once after a flood, just when clients start to read it.
        self._pace = Pace(journal.last_arrival, journal.sleep, pages=lambda: journal.client_pages)
        self._hurrying = 0  # the number of running calls that seal without rests
        self._awaiting = 0  # the number of running calls that do not yield to readers
        self._has_freed = bool(journal.segments.last_id)  # SQLite may have free pages
        self._has_pyarrow = False
        self._schedule = SealingSchedule()
        self._keeps_up = asyncio.Event()
        self._keeps_up.set()
        self._sealed_s = 0.0  # how long the last segment that was due took
        self.lock = asyncio.Lock()
        self.filling = asyncio.Lock()
        self.error = ""

    async def wait_if_behind(self) -> None:
        """Wait for a while if sealing is far behind. Called before each batch, this slows their senders down.

        With a fixed wait, a slow machine would store faster than it seals, and every search would get slower.
        """
        if not self._keeps_up.is_set() and self._journal.sealing:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max(self._sealed_s, WAIT_S), LONGEST_WAIT_S)):
                    await self._keeps_up.wait()

    async def run(self, retries_s: float = RETRIES_S) -> None:
        """Until cancelled, seal the topics that are due while `sealing` is set, and give free space back.

        It also notes which messages arrived more than `retries_s` ago. No request repeats those any more, so commits
        need not compare new ids with their segments.
        """
        clock = asyncio.get_running_loop().time
        arrival = self._journal.last_arrival()
        written_s = shrunk_s = sampled_s = clock()
        # Arrival numbers count the messages that this node has stored. `samples` has the latest one at each tick. Ticks
        # are counted, not timed, because the process may be paused.
        samples = deque[int](maxlen=int(retries_s / TICK_S) + 1)
        retries_ended_at: int | None = None  # No message up to this arrival number is retried any more.
        measured_arrival = arrival
        measured_s = -math.inf  # the time of the last measurement, if it has found nothing due
        while True:
            seen_changes = self._journal.changes.count
            if arrival != self._journal.last_arrival():
                arrival = self._journal.last_arrival()
                written_s = clock()
                # While messages only trickle in, skip the measurement of the backlog for up to TRICKLE_S.
                is_little = arrival - measured_arrival < TRICKLE_SHARE * self._journal.sizes.segment_rows
                if is_little and written_s - measured_s < TRICKLE_S:
                    samples.append(arrival)
                    await asyncio.sleep(TICK_S)
                    continue
            try:
                # Take one sample a tick. Once the samples span `retries_s`, the messages up to the oldest one are too
                # old to be retried.
                if clock() - sampled_s >= TICK_S:
                    sampled_s = clock()
                    samples.append(arrival)
                    if len(samples) > retries_s / TICK_S:
                        retries_ended_at = samples[0]
                        await self._end_retries(retries_ended_at)
                else:
                    retries_ended_at = None
                # Seal what is due.
                due_in_s = await self._seal_if_due(written_s) if self._journal.sealing else math.inf
                measured_arrival = arrival
                measured_s = clock() if due_in_s > TICK_S else -math.inf
                # Give the freed space back in a pause of the writes, or at the latest after SHRINK_S.
                if self._has_freed and (clock() - written_s >= PAUSE_S or clock() - shrunk_s >= SHRINK_S):
                    self._has_freed = not await self._journal.scrub()
                    shrunk_s = clock()
                self.error = ""
                await asyncio.sleep(TICK_S if due_in_s else 0)
                # Stop ticking if even the newest message is too old for retries, and no space is left to give back. A
                # change of the journal or the next due topic ends that.
                if retries_ended_at == arrival and not self._has_freed and due_in_s > TICK_S:
                    await self._journal.changes.wait(seen_changes, due_in_s - TICK_S)
            except StoreError as error:
                logger.warning("segments could not be written", reason=str(error))
                self.error = str(error)
                self._keeps_up.set()  # Stop slowing the senders down, because that cannot help while sealing fails.
                await asyncio.sleep(RETRY_S)

    async def seal_all(self, topics: Collection[str] | None = None) -> None:
        """Seal the rows and blocks that are present now, of some topics or of all, if `sealing` is set."""
        journal, upto = self._journal, self._journal.last_arrival()
        if topics is None:
            topics = await journal.in_background(partial(unsealed_backlog.measure, limits=journal.sizes))
        async with self._awaited():
            for topic in sorted(topics):
                has_unsealed = partial(_has_unsealed, topic=topic, upto=upto)
                while await journal.in_background(has_unsealed) and await self.seal(topic):
                    # Give the space back at once, so that sealing a large journal needs little extra.
                    await journal.scrub()

    async def seal(self, topic: str | None = None) -> bool:
        """Move the oldest rows and blocks of a topic into new segments; by default of the topic that has most.

        Returns: False if there are none, or if `sealing` is not set.
        """
        if not self._journal.sealing:
            return False
        async with self.lock:
            await self.load_pyarrow()
            from nodes.storage.maintenance.seal import sqlite_to_segment_steps  # noqa: PLC0415

            def read(log: Log) -> "list[SealInput]":
                chosen = (
                    unsealed_backlog.largest(unsealed_backlog.measure(log, self._journal.sizes))
                    if topic is None
                    else topic
                )
                return sqlite_to_segment_steps.read_oldest(log, chosen, self._journal.sizes, self._rest)

            return await self._seal(read)

    async def hurry(self, topic: str) -> None:
        """Seal the present rows and blocks of a topic without rests, if `sealing` is set."""
        has_unsealed = partial(_has_unsealed, topic=topic, upto=self._journal.last_arrival())
        self._hurrying += 1
        try:
            while await self._journal.in_background(has_unsealed) and await self.seal(topic):
                pass
        finally:
            self._hurrying -= 1

    async def seal_wasteful_blocks(self, waste: float) -> None:
        """Seal the blocks that have erased messages, or in which more than the share `waste` has expired.

        Sealing is the only way to drop those bytes from a block, so this runs even if `sealing` is off. Empty blocks
        are simply deleted.
        """
        journal, limits = self._journal, self._journal.sizes
        wasteful = partial(_wasteful_blocks, waste=waste)

        def weight(block: Segment) -> int:
            """Return a block's size in rows: its messages, or the equivalent of its bytes if that is more."""
            return max(block.messages, block.content_bytes * limits.segment_rows // limits.segment_bytes)

        if not await journal.in_background(wasteful):
            return
        async with self._awaited(), self.lock:
            await self.load_pyarrow()
            from nodes.storage.maintenance.seal import sqlite_to_segment_steps  # noqa: PLC0415

            due = await journal.in_background(wasteful)  # They may have changed during the wait for the lock.
            empty = [block for block in due if not block.messages]
            if empty:
                await journal.in_transaction(partial(_drop, blocks=empty))
                journal.needs_scrub = True
            by_topic = sorted((block for block in due if block.messages), key=attrgetter("topic"))
            for _, of_topic in itertools.groupby(by_topic, attrgetter("topic")):
                # Each batch fills one segment. `max_bytes` limits the sum of the weights, which are in rows here.
                for blocks in batched(of_topic, weight, max_bytes=limits.segment_rows, max_items=limits.segment_rows):
                    await self._seal(
                        partial(sqlite_to_segment_steps.read_blocks, blocks=blocks, limits=limits, rest=self._rest)
                    )

    async def load_pyarrow(self) -> None:
        """Import the modules that need pyarrow, outside the event loop."""
        if self._has_pyarrow:
            return
        for module in (
            "storage.maintenance.seal.sqlite_to_segment_steps",
            "storage.log.bucket_read_ahead",
            "query.preload",
        ):
            await self._journal.in_thread(partial(importlib.import_module, f"nodes.{module}"))
        self._has_pyarrow = True

    async def _seal(self, read: "Callable[[Log], list[SealInput]]") -> bool:
        """Write the rows and blocks that `read` returns into new files, and move their messages out of SQLite.

        Returns False if `read` returns nothing.
        """
        import pyarrow as pa  # noqa: PLC0415

        from nodes.storage.maintenance.seal import sqlite_to_segment_steps  # noqa: PLC0415

        journal, segments = self._journal, self._journal.segments
        sources = await journal.in_background(read)
        if not sources:
            return False
        # Blocks may still contain erased or expired messages, hidden by a mask. A source's `place` is a list if it
        # consists of blocks, and a block with a mask is always a source of its own, so the first one tells.
        had_hidden_rows = any(isinstance(source.place, list) and source.place[0].mask for source in sources)
        arrival = journal.last_arrival()
        try:
            sealed = await journal.in_thread(
                partial(sqlite_to_segment_steps.write, segments, sources, journal.sizes, self._rest)
            )
            # Return the memory only if few messages have arrived meanwhile. Otherwise the next segment needs it at
            # once.
            if journal.last_arrival() - arrival < MANY:
                await journal.in_thread(pa.default_memory_pool().release_unused)

            # List the new files with all rows hidden. Then move the messages over in short transactions, so that
            # commits can run in between.
            async with self.filling:
                segments.unfinished = frozenset(segment.name for segment, _ in sealed.segments)
                await journal.in_transaction(partial(sqlite_to_segment_steps.list_hidden, sealed=sealed))
                for moves in sealed.transactions:
                    await journal.in_transaction(partial(sqlite_to_segment_steps.hand_over, moves=moves))
                    await journal.in_thread(self._rest)
        finally:
            segments.unfinished = frozenset()
            self._has_freed = True
            journal.needs_scrub |= had_hidden_rows  # The write-ahead log may still contain their text.
            journal.changes.note()
        return True

    @contextlib.asynccontextmanager
    async def _awaited(self) -> AsyncIterator[None]:
        """Sealing does not yield to readers in this block, because an operator or an erasure waits for it."""
        self._awaiting += 1
        try:
            yield
        finally:
            self._awaiting -= 1

    def _rest(self) -> None:
        if not self._hurrying and self._keeps_up.is_set():  # else batches wait, which looks like a pause in writes
            self._pace.rest(for_readers=not self._awaiting)

    async def _end_retries(self, arrival: int) -> None:
        """Record that clients can no longer retry the messages up to an arrival number.

        Commits then need not compare new ids with the segments of those messages. Nothing is written unless that frees
        at least one segment.
        """

        def is_passed(log: Log) -> bool:
            recent = catalog.recent(log.sql, meta_number(log.sql, RECENT_AFTER))
            return any(segment.newest_arrival <= arrival for segment in recent)

        def note(log: LogWriter) -> None:
            raise_meta_number(log.sql, RECENT_AFTER, arrival)

        if await self._journal.in_background(is_passed):
            await self._journal.in_transaction(note)

    async def _seal_if_due(self, written_s: float) -> float:
        """Seal the topic that is due, if any; returns the seconds until the next one may be due, or 0 if it sealed."""
        clock, limits = asyncio.get_running_loop().time, self._journal.sizes
        backlogs, has_topics = await self._journal.in_background(
            lambda log: (unsealed_backlog.measure(log, limits), bool(meta_number(log.sql, HAS_TOPICS)))
        )

        # Incoming batches wait for `_keeps_up`, so clearing it slows the senders down while sealing is behind.
        if unsealed_backlog.is_behind(backlogs):
            self._keeps_up.clear()
        else:
            self._keeps_up.set()

        now_s = clock()
        due_s, topic = self._schedule.next(backlogs, now_s, written_s, has_topics=has_topics)
        if due_s > now_s:
            return due_s - now_s
        has_sealed = await self.seal(topic)
        self._sealed_s = clock() - now_s
        self._schedule.note_sealed(topic, clock(), limits)
        return 0 if has_sealed else TICK_S


def _has_unsealed(log: Log, topic: str, upto: int) -> bool:
    has_block = any(block.first_arrival <= upto for block in catalog.blocks_of(log.sql, topic))
    return has_block or bool(messages_still_in_sqlite.arrivals(log, topic, upto, 1))


def _wasteful_blocks(log: Log, waste: float) -> list[Segment]:
    return catalog.wasteful(log.sql, [Tier.BLOCK], waste)


def _drop(log: LogWriter, blocks: list[Segment]) -> None:
    for block in blocks:
        log.drop(block.name)
