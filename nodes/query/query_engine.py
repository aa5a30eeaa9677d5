"""The entry point of the query engine: runs scans, tables, feed reads and alert searches on snapshots of the journal.

It schedules them in *turns*, time slices of `journal.scan_s` in the journal's threads, and decides which query may use
much memory. A query is *large* when its state exceeds `QueryMemory.small_bytes`, and *slow* when it has used many
turns. The modules that need pyarrow are imported at the first scan, in its thread.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from common.alerts.evaluator_protocol import Match, Watched
from common.protocol.requests_and_replies import BaseScanReply, ReadSince
from common.query.protocol.summary_requests import ScanRequest
from common.query.protocol.tables import Tabulate, Tabulated
from nodes.query import live_feed, shortcuts
from nodes.query.resources import threads
from nodes.query.resources.memory import QueryMemory
from nodes.query.resources.scan_time_limits import ScanLimits, ScanQueue
from nodes.query.resources.scheduling import PrioritySemaphore, ScanThreads, WorkTime
from nodes.query.scan import restrict_to_topics
from nodes.query.scan.skip_scan_hook import reply_without_scan
from nodes.storage.journal import SqliteJournal
from nodes.storage.read_snapshot import Snapshot
from nodes.storage.value_types import FeedPage

if TYPE_CHECKING:
    from nodes.query.scan.loop import Scan
    from nodes.query.scan.table_query_steps import TableJob

TABLES = 8  # limit on the tables that are computed at once; others wait
TRIALS = 8  # limit on the waiting tables that try to finish beside those
CONTINUED_SCANS = 256  # limit on the unfinished scans whose usage is remembered
OVERTIME = 16  # a reply may take this multiple of `scan_s` to be exact: 4 s

T = TypeVar("T")


class Scanner:
    """Answers the scans, reads by position and watches of one node, each as far as it gets in `journal.scan_s`.

    Raises:
        InvalidMessageError: a search or a position is not valid, or a search is too costly.
        StoreError: the journal failed.
    """

    def __init__(self, journal: SqliteJournal) -> None:
        self.memory = QueryMemory.of(journal.memory.queries)
        self._journal, self._queue = journal, ScanQueue(self.memory)
        self._tables, self._trials = asyncio.Semaphore(TABLES), asyncio.Semaphore(TRIALS)
        self._large = asyncio.Lock()  # held by the one query that may take much memory
        self._passing = PrioritySemaphore(1)  # held by a quick query that takes much memory beside that one
        self._finishing_medium = PrioritySemaphore(1)  # the same for the last stages of a medium table, which are quick
        self._turns = ScanThreads(journal.scan_threads)
        self._continued: dict[int, WorkTime] = {}  # by `_continuation`
        self._active_queries = 0  # the scans and tables that run or wait

    async def scan(self, request: ScanRequest) -> BaseScanReply:
        """Run a scan request, and return its reply without `node` and `vector`.

        A scan usually gets one *turn*, a time slice of `journal.scan_s`, and returns a cursor if it is not done. If
        ending there would make its result approximate, as in the middle of a step with very many values, it gets
        further turns until its *overtime* ends. Each turn has a new snapshot.
        """
        scan: Scan | None = None
        start = request.before if request.newest_first else request.after

        # A long scan is a series of requests. Inherit the time that the earlier ones used, which lowers its priority.
        usage = self._continued.pop(_continuation(request, start), None) or WorkTime(self._journal.scan_s)
        overtime_ends_s = time.monotonic()
        if request.ticket:  # Only a request with a ticket can wait: its client asks again for the result.
            overtime_ends_s += OVERTIME * self._journal.scan_s

        def take_turn(snapshot: Snapshot, limits: ScanLimits) -> BaseScanReply | None:
            """Advance the scan, and return its reply; None if it needs another turn."""
            nonlocal scan
            if immediate := reply_without_scan(snapshot, request):
                return immediate
            from nodes.query.scan.loop import Scan  # noqa: PLC0415 (imports pyarrow)

            shortcuts.load()
            scan = Scan.of(request, limits, scan)

            # If this node's threads can occupy every processor of the cluster, dividing the scan among nodes is
            # useless.
            scan.fills_cluster = self._journal.shares_machine and threads.USES_ALL_PROCESSORS
            scan.advance(snapshot, limits)
            may_continue = not scan.is_done and time.monotonic() < overtime_ends_s
            scan.reducer.is_overdue = may_continue and scan.reducer.needs_overtime()
            return None if scan.reducer.is_overdue else scan.reply(snapshot)

        is_large = False
        async with contextlib.AsyncExitStack() as held:
            held.enter_context(self._counted_as_active())
            reply = await self._run(take_turn, request, usage, is_probe=request.brief)
            while reply is None:
                if scan and not is_large and scan.reducer.is_large():
                    # Only one query at a time may use much memory, by holding `_large`. A count cannot move its state
                    # to the disk, so it keeps that right until it ends.
                    is_large = True
                    # A query that has not run long yet need not wait for the holder. It may take the one extra permit,
                    # `_passing`.
                    may_pass = self._large.locked() and not usage.is_slow
                    try:
                        async with asyncio.timeout(overtime_ends_s - time.monotonic()):
                            await held.enter_async_context(self._passing.held(usage) if may_pass else self._large)
                    except TimeoutError:
                        scan.is_done = True  # The next turn then only returns what the scan has.
                reply = await self._run(take_turn, request, usage)

        # Remember the time used, so that the request which continues this scan inherits it. Drop the oldest entry.
        if reply.next:
            self._continued[_continuation(request, reply.next)] = usage
            if len(self._continued) > CONTINUED_SCANS:
                del self._continued[next(iter(self._continued))]
        return reply

    async def table(self, request: Tabulate) -> list[Tabulated]:
        """Compute a table query over its whole range, and return its pages. Other queries run between its turns.

        Raises:
            TableLimitError: the table is too large.
        """
        if self._tables.locked():  # A small table must not wait for large ones, so it gets a short trial at once.
            async with self._trials:
                if pages := await self._tabulate(request, is_trial=True):
                    return pages
        async with self._tables:
            return await self._tabulate(request, is_trial=False)

    async def _tabulate(self, request: Tabulate, *, is_trial: bool) -> list[Tabulated]:
        """Compute a table in turns (time slices), and return its pages.

        A *trial* runs although the limit on concurrent tables is reached, so that a small table need not wait. It gives
        up and returns [] if the table turns out to be slow.

        A table is *large* once its state needs much memory. Only one such query at a time may go on, by holding the
        lock `_large`, but a quick one may overtake it in `_pass_large`.
        """
        limits = ScanLimits(math.inf, memory=self.memory)
        usage = WorkTime(self._journal.scan_s)

        def start() -> "TableJob":
            from nodes.query.resources.spill import Workspace  # noqa: PLC0415 (imports pyarrow)
            from nodes.query.scan.table_query_steps import TableJob  # noqa: PLC0415

            shortcuts.load()
            return TableJob(request, limits, Workspace(self.memory, self._journal.folder))

        async with contextlib.AsyncExitStack() as held:
            held.enter_context(self._counted_as_active())
            held.callback(limits.cancel)

            # Scan until the table is complete or needs much memory.
            job = await self._journal.request(start)
            while not (job.is_scanned or job.is_large):
                if is_trial and usage.is_slow:
                    return []
                await self._advance(job, usage)

            # A large table first tries to pass the one that holds the right to much memory. If that gives no pages, it
            # waits for that right, unless it is a trial.
            if job.is_large:
                if is_trial or self._large.locked():
                    pages = await self._pass_large(job, usage)
                    if pages or is_trial:
                        return pages
                await held.enter_async_context(self._large)
                while not job.is_scanned:
                    await self._advance(job, usage)
            return await self._journal.request(job.finish)

    async def _pass_large(self, job: "TableJob", usage: WorkTime) -> list[Tabulated]:
        """Try to finish a large table without waiting for the query that holds the right to much memory.

        Its state is kept on the disk between its turns, and takes memory only during one. Return its pages, or [] once
        it has run so long that it counts as slow, and must queue after all.

        A *medium* table is a large one whose state can still be merged at once. Anything larger needs the single permit
        `_passing` for each turn.
        """
        await self._journal.request(job.spill)
        while not usage.is_slow:
            if not job.is_scanned:
                # A medium table needs no permit, because the number of threads limits how many are in memory. Waiting
                # for one would put a quick table behind those that still grow.
                async with contextlib.nullcontext() if job.is_medium else self._passing.held(usage):
                    await self._advance(job, usage)
                    await self._journal.request(job.spill)
            if job.is_scanned:
                finishing = self._finishing_medium if job.is_medium else self._passing
                async with finishing.held(usage):
                    return await self._journal.request(job.finish)
        return []

    async def _advance(self, job: "TableJob", usage: WorkTime) -> None:
        await self._run(job.advance, job.request, usage, merges_much=not job.is_medium)

    async def since(self, request: ReadSince, stored: Mapping[int, int], live: Sequence[int]) -> FeedPage:
        """The first messages that a position lacks, in the order of their arrival.

        Args:
            request: the position, and which messages are wanted.
            stored: a committed version vector; later records are not read.
            live: the origins that may accept records now.
        """

        def work(snapshot: Snapshot, limits: ScanLimits | None = None) -> FeedPage:
            if request.search:
                shortcuts.load()
            return live_feed.read(snapshot, request, limits, stored=stored, live=live)

        if request.search:
            return await self._run(work, request)
        return await self._journal.short_read(work, request.topics)

    async def match(self, request: Match, stored: Mapping[int, int], live: Sequence[int]) -> tuple[Watched, ...]:
        """Return the new matches of each search of the alert evaluator. The other arguments are those of `since`."""

        def work(snapshot: Snapshot, limits: ScanLimits) -> tuple[Watched, ...]:
            from nodes.query.alert_searches import matching  # noqa: PLC0415 (imports pyarrow)

            shortcuts.load()
            return matching.match(snapshot, request, limits, stored=stored, live=live)

        return await self._run(work, None)  # each watch has topics of its own

    @contextlib.contextmanager
    def _counted_as_active(self) -> Iterator[None]:
        """Count a query as active during the block, so that each scan can tell whether it has the node to itself."""
        self._active_queries += 1
        try:
            yield
        finally:
            self._active_queries -= 1

    async def _run(
        self,
        work: Callable[[Snapshot, ScanLimits], T],
        request: ScanRequest | Tabulate | ReadSince | None,
        usage: WorkTime | None = None,
        *,
        is_probe: bool = False,
        merges_much: bool = False,
    ) -> T:
        """Run `work` for one turn in a thread, on a snapshot that has only the topics that the request needs.

        `usage` accumulates the query's time for scheduling. `is_probe` shortens the turn, and `merges_much` says that
        it may be long.
        """
        view = partial(restrict_to_topics.of_request, topics=request.topics, search=request.search) if request else None
        # A query that has the node to itself reads large portions, so its turn may be long. Such a turn must not take
        # the thread that is reserved for new queries.
        is_alone = usage is not None and self._active_queries == 1
        turn = partial(self._turns.turn, usage or WorkTime(self._journal.scan_s), may_be_long=is_alone or merges_much)

        def timed(limits: ScanLimits, snapshot: Snapshot) -> T:
            limits.start_clock()
            limits.is_contended = lambda: self._active_queries > 1
            return work(snapshot, limits)

        return await self._queue.run(
            lambda limits: self._journal.long_read(partial(timed, limits), view, turn),
            self._journal.scan_s,
            is_probe=is_probe,
        )


def _continuation(request: ScanRequest, cursor: str) -> int:
    """Identifies the request that continues a scan from a cursor. A long scan consists of many short requests."""
    return hash((type(request), request.search, cursor))
