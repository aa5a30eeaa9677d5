"""Runs questions on snapshots of a journal, in its threads and within the `limits`.

The modules that need pyarrow are imported at the first scan, in its thread.
"""

import asyncio
import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from common import ids
from common.errors import Cause, InvalidMessageError, OverrunError, TableLimitError
from common.protocol.alerts import Match, Watched
from common.protocol.messages import PAGE_MESSAGES, BaseScanReply, Count, Counted, ReadSince, ScanRequest, StepCount
from common.protocol.search import TOO_COSTLY
from common.protocol.summaries import SentSummary
from common.protocol.tables import Tabulate, Tabulated
from common.query.steps import step_at
from nodes.query import feed, threads, views
from nodes.query.limits import ScanLimits, ScanQueue
from nodes.query.memory import QueryMemory
from nodes.storage.journal import SqliteJournal
from nodes.storage.snapshot import Snapshot
from nodes.storage.values import ABOVE_ALL, HOUR_MS

if TYPE_CHECKING:
    from nodes.query.scan import Scan
    from nodes.query.table.reducer import TableReducer

TABLES = 8  # limit on the tables that are computed at once; others wait
TRIALS = 2  # limit on the waiting tables that try to finish beside those
TRIAL_TURNS = 8  # a trial gives up after this multiple of `scan_s`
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

    async def scan(self, request: ScanRequest) -> BaseScanReply:
        """The reply of the request's reducer, without `node` and `vector`.

        A scan usually gets one turn of `journal.scan_s`. If ending there would make its result approximate, it gets
        further turns, each on a new snapshot, until its overtime ends.
        """
        scan: Scan | None = None
        overtime_ends_s = time.monotonic()
        if request.ticket:  # Only a request with a ticket can wait: its client asks again for the result.
            overtime_ends_s += OVERTIME * self._journal.scan_s

        def take_turn(snapshot: Snapshot, limits: ScanLimits) -> BaseScanReply | None:
            """Advance the scan, and return its reply; None if it needs another turn."""
            nonlocal scan
            if isinstance(request, Count) and not request.needs_scan:
                return _count_whole_hours(snapshot, request)
            from nodes.query.scan import Scan  # noqa: PLC0415 (imports pyarrow)

            scan = Scan.of(request, limits, scan)
            scan.fills_cluster = self._journal.shares_machine and threads.USES_ALL_PROCESSORS
            scan.advance(snapshot, limits)
            may_continue = not scan.is_done and time.monotonic() < overtime_ends_s
            scan.reducer.is_overdue = may_continue and scan.reducer.needs_overtime()
            return None if scan.reducer.is_overdue else scan.reply(snapshot)

        reply = await self._run(take_turn, request, is_probe=request.brief)
        is_large = False
        async with contextlib.AsyncExitStack() as held:
            while reply is None:
                if scan and not is_large and scan.reducer.is_large():
                    # Only one query with a large state may continue at a time. It holds the lock until it ends.
                    is_large = True
                    try:
                        remaining_s = overtime_ends_s - time.monotonic()
                        await asyncio.wait_for(held.enter_async_context(self._large), remaining_s)
                    except TimeoutError:
                        scan.is_done = True  # The next turn then only returns what the scan has.
                reply = await self._run(take_turn, request)
        return reply

    async def table(self, request: Tabulate) -> list[Tabulated]:
        """The pages of a table about the whole range. Its scan yields the connection to others after each `scan_s`.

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
        """Compute a table in turns, and return its pages. A trial returns none if the table turns out slow or large."""
        limits = ScanLimits(math.inf, memory=self.memory)
        unmatched = turns = 0
        is_large = False

        def start() -> "tuple[Scan, TableReducer]":
            from nodes.query.scan import Scan  # noqa: PLC0415 (imports pyarrow)
            from nodes.query.spill import Workspace  # noqa: PLC0415
            from nodes.query.table.reducer import TableReducer  # noqa: PLC0415

            reducer = TableReducer(request, limits, Workspace(self.memory, self._journal.folder))
            return Scan(reducer), reducer

        def finish() -> list[Tabulated]:
            from nodes.query.table.answer import pages_of  # noqa: PLC0415 (imports pyarrow)

            return pages_of(reducer, unmatched, limits)

        async with contextlib.AsyncExitStack() as held:
            held.callback(limits.cancel)
            scan, reducer = await self._journal.request(start)
            while not scan.is_done:
                await self._run(scan.advance, request)
                unmatched += sum(map(len, scan.unmatched))
                scan.unmatched.clear()
                turns += 1
                if is_trial and (reducer.is_large() or (turns == TRIAL_TURNS and not scan.is_done)):
                    return []
                if not is_large and reducer.is_large():
                    is_large = True
                    if self._large.locked():  # its turn may be far away, and the running table needs the memory
                        with contextlib.suppress(TableLimitError):  # on a full disk, it waits in memory
                            await self._journal.request(reducer.spill)
                    await held.enter_async_context(self._large)
            try:
                return await self._journal.request(finish)
            except OverrunError as error:
                raise InvalidMessageError(TOO_COSTLY, Cause.COSTLY_SEARCH) from error

    async def since(self, request: ReadSince, stored: Mapping[int, int], live: Sequence[int]) -> feed.FeedPage:
        """The first messages that a position lacks, in the order of their arrival.

        Args:
            request: the position, and which messages are wanted.
            stored: a committed version vector; later records are not read.
            live: the origins that may accept records now.
        """

        def work(snapshot: Snapshot, limits: ScanLimits | None = None) -> feed.FeedPage:
            return feed.read(snapshot, request, limits, stored=stored, live=live)

        if request.search:
            return await self._run(work, request)
        return await self._journal.short_read(work, request.topics)

    async def match(self, request: Match, stored: Mapping[int, int], live: Sequence[int]) -> tuple[Watched, ...]:
        """The matches of each watch; the other arguments are those of `since`."""

        def work(snapshot: Snapshot, limits: ScanLimits) -> tuple[Watched, ...]:
            from nodes.query.watches import matching  # noqa: PLC0415 (imports pyarrow)

            return matching.match(snapshot, request, limits, stored=stored, live=live)

        return await self._run(work, None)  # each watch has topics of its own

    async def _run(
        self,
        work: Callable[[Snapshot, ScanLimits], T],
        request: ScanRequest | Tabulate | ReadSince | None,
        *,
        is_probe: bool = False,
    ) -> T:
        """Run `work` on a snapshot that has only the topics in which a request may find something."""
        view = partial(views.of_request, topics=request.topics, search=request.search) if request else None
        return await self._queue.run(
            lambda limits: self._journal.long_read(lambda snapshot: work(snapshot, limits), view),
            self._journal.scan_s,
            is_probe=is_probe,
        )


def _count_whole_hours(snapshot: Snapshot, request: Count) -> Counted:
    """Answer an unfiltered count, whose steps consist of whole hours, from the journal's sums for each hour."""
    after = request.after
    before = request.before or ABOVE_ALL
    first_ms = ids.time_ms(after) if after else 0
    last_ms = ids.time_ms(before) if request.before else ids.HIGHEST_MS
    first_hour = first_ms // HOUR_MS
    last_hour = last_ms // HOUR_MS
    by_step = Counter[int]()
    cursor = None
    for hour, messages in snapshot.hourly_counts(first_hour, last_hour):
        begin_ms, _ = step_at(hour * HOUR_MS, request.step_ms)
        if begin_ms not in by_step and len(by_step) == PAGE_MESSAGES:
            cursor = ids.last_id(begin_ms - 1)  # The reply is full, so the next one begins with this step.
            break
        if hour in (first_hour, last_hour):
            # The range may cover only a part of this hour, so its messages are counted. All bounds are exclusive.
            id_before_hour = ids.previous(ids.first_id(hour * HOUR_MS))
            id_after_hour = ids.first_id((hour + 1) * HOUR_MS)
            by_step[begin_ms] += snapshot.count_between(max(after, id_before_hour), min(before, id_after_hour))
        else:
            by_step[begin_ms] += messages
    steps = tuple(StepCount(begin_ms, messages) for begin_ms, messages in by_step.items() if messages)
    return Counted(steps=steps, summaries=tuple(SentSummary(step.messages) for step in steps), next=cursor, node="")
