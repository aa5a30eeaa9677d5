"""Limits the time that a scan may take, so that no search keeps a node from answering others.

A scan reads the log in *portions*, ranges of ids whose size depends on the cost of the search and the average length of
messages. A batch with long messages can still take too long. The scan is then repeated with narrower portions. A search
that takes too long for a single message is refused. Such repetitions, and all very costly searches, run one at a time,
which leaves a connection to the other scans.

A client may divide a long scan into *splits* for several nodes. Its first request, the *probe*, is then kept short.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from common.errors import Cause, InvalidMessageError, OverrunError
from common.protocol.search import TOO_COSTLY
from common.query.conditions.search_cost_limits import TimeBudget
from nodes.query.resources.memory import DEFAULT_MEMORY, QueryMemory

BATCH_S = 1.0  # limit on the processor time for testing the messages of one batch
UNLIMITED_COST = 16  # up to this cost, a portion has whole row groups, whose size is known, so it needs no limit
ORDINARY_COST = 128  # up to this cost, a search is expected to take about as long as one for a word
QUEUED_COST = 1_000  # from this cost on, one long message may take half a second
PROBE_SHARE = 0.2  # A probe gets this share of the usual time of a scan.
SPLIT_SHARE = 0.75  # A split is planned to take this share of the usual time. Each split costs some extra milliseconds.
GROWING_SHARE = 0.5  # Beside other queries, portions grow until one takes this share of that time.
GRACE = 4  # a late scan gets so many times its usual time to add the portions that it has already read
NARROWINGS = [1, 32, 10**9]  # Each attempt multiplies the cost by one of these. The last leaves one message a portion.

T = TypeVar("T")


class _MustQueueError(Exception):
    """Raised by a costly scan that was started beside others."""


class ScanLimits:
    """The limits of one attempt at a scan.

    Args:
        scan_s: seconds after which the scan returns what it has, with a cursor.
        is_queued: no other costly scan runs.
        narrowing: one of NARROWINGS.
        is_probe: the scan returns after a share of `scan_s`.
        memory: limits on the state of its reducer.

    Attributes:
        budget: for the tests of the current batch.
        messages: the length of that batch.
        split_s: the seconds that a split of a divided scan should take.
        is_contended: tells whether the node has other queries, which may wait for the thread of this one.
    """

    def __init__(
        self,
        scan_s: float,
        *,
        is_queued: bool = True,
        narrowing: int = 1,
        is_probe: bool = False,
        memory: QueryMemory = DEFAULT_MEMORY,
    ) -> None:
        self.memory = memory
        self.budget = TimeBudget(math.inf)
        self.messages = 0
        self.split_s = SPLIT_SHARE * scan_s
        self.is_contended: Callable[[], bool] = lambda: False
        self._began_s = time.monotonic()
        self._has_thread = False
        self._usual_s = scan_s
        self._allowed_s = scan_s * (PROBE_SHARE if is_probe else 1)
        self._grace_s = GRACE * scan_s
        self._is_queued = is_queued
        self._narrowing = narrowing
        self._forks: list[ScanLimits] = []

    @property
    def allows_threads(self) -> bool:
        """False for a costly scan, which must leave the other processors to posts."""
        return not self._is_queued

    @property
    def is_narrowed(self) -> bool:
        """True if a batch of an earlier attempt took too long, so that this one needs small portions."""
        return self._narrowing > 1

    def start_clock(self) -> None:
        """Start to count the scan's time, at the first call only.

        The wait for a thread does not count, because a scan that is late from its start would read one tiny portion.
        """
        if not self._has_thread:
            self._has_thread = True
            self._began_s = time.monotonic()

    def end_as_usual(self) -> None:
        """Give a probe the time of any other scan."""
        self._allowed_s = self._usual_s

    def fork(self) -> "ScanLimits":
        """Return the limits for a batch in another thread: it has its own time budget, and is cancelled with this."""
        fork = ScanLimits(math.inf)
        self._forks.append(fork)
        fork.budget.limit_s = self.budget.limit_s
        fork.budget.is_cancelled = self.budget.is_cancelled
        return fork

    def cancel(self) -> None:
        """Make all threads of the scan stop after their current step."""
        self.budget.is_cancelled = True
        for fork in self._forks:
            fork.cancel()

    def admit(self, cost: int) -> int:
        """Begin a scan whose search has this cost, and return the cost by which to size its portions.

        A higher cost means fewer messages in a portion, so a retry after a timeout multiplies it by `_narrowing`. Any
        search that is not cheap gets a time limit for each batch. A very costly one is interrupted with an exception,
        so that `ScanQueue` can start it again alone.
        """
        if cost >= QUEUED_COST and not self._is_queued:
            raise _MustQueueError
        if cost > UNLIMITED_COST:
            self.budget.limit_s = BATCH_S
        return cost * self._narrowing

    def expect(self, cost: int) -> int:
        """Return the cost that the search will probably have in practice, by which its portions may grow.

        `cost` is the worst case. An ordinary search is usually as fast as one for a single word, which has the cost 1.
        In case it is not, a time limit stops a slow batch. A costlier search, or a retry after a timeout, keeps its
        cost.
        """
        if cost > ORDINARY_COST or self._narrowing > 1:
            return cost * self._narrowing
        if cost > 1:
            self.budget.limit_s = BATCH_S
        return 1

    def start_batch(self, messages: int) -> None:
        """Renew the budget. It is not shared by a portion, which has a batch for each overlapping segment."""
        self.budget.spent_s = 0.0
        self.messages = messages

    def is_late(self) -> bool:
        """True if the scan should return. The time for which it has waited for the bucket counts."""
        return self.budget.is_cancelled or time.monotonic() >= self._began_s + self._allowed_s

    def may_grow(self, portion_s: float) -> bool:
        """False if a portion that is larger than one of this duration would keep other queries waiting."""
        return portion_s < GROWING_SHARE * self._usual_s or not self.is_contended()

    def is_very_late(self) -> bool:
        """True if the scan should return even if that wastes portions which it has read."""
        return self.budget.is_cancelled or time.monotonic() >= self._began_s + self._allowed_s + self._grace_s


class ScanQueue:
    """Runs the scans of one journal."""

    def __init__(self, memory: QueryMemory = DEFAULT_MEMORY) -> None:
        self._memory = memory
        self._costly = asyncio.Lock()

    async def run(self, scan: Callable[[ScanLimits], Awaitable[T]], scan_s: float, *, is_probe: bool = False) -> T:
        """Run a scan and return its result. If a batch takes too long, repeat it alone with narrower portions.

        If the caller is cancelled, the scan's thread stops after its current step.

        Raises:
            InvalidMessageError: the search takes longer than BATCH_S for one message.
        """
        limits = ScanLimits(scan_s, is_queued=False, is_probe=is_probe, memory=self._memory)
        narrowings = NARROWINGS
        try:
            return await _attempt(scan, limits)
        except _MustQueueError:
            pass  # The search is very costly, so it starts over in the queue.
        except OverrunError:
            narrowings = NARROWINGS[1:]  # Portions of the usual width have just failed.

        # Run alone, with ever narrower portions. A narrowing multiplies the assumed cost of the search, and so divides
        # the number of messages in a portion. The last one leaves a single message.
        async with self._costly:
            for narrowing in narrowings:
                if narrowing == 1:
                    limits = ScanLimits(scan_s, is_probe=is_probe, memory=self._memory)
                else:  # A repetition may take as long as the attempt that was wasted.
                    limits = ScanLimits(scan_s + BATCH_S, narrowing=narrowing, memory=self._memory)
                try:
                    return await _attempt(scan, limits)
                except OverrunError:
                    continue
        raise InvalidMessageError(TOO_COSTLY, Cause.COSTLY_SEARCH)


async def _attempt(scan: Callable[[ScanLimits], Awaitable[T]], limits: ScanLimits) -> T:
    """Run one attempt at a scan, and stop its threads afterwards. An overrun on one message refuses the search."""
    try:
        return await scan(limits)
    except OverrunError as error:
        if limits.messages == 1:  # no portion is narrower
            raise InvalidMessageError(TOO_COSTLY, Cause.COSTLY_SEARCH) from error
        raise
    finally:
        limits.cancel()
