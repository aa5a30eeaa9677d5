"""Limits the memory that a facade uses for uploads and large query results.

`ServerMemory` divides the facade's share of the host's memory into limits. `MemoryPool` makes
requests wait for memory. A host is *roomy* if the facade's share is at least `ROOMY.server`; some limits then do not
apply.
"""

import math
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from common.client.progress_deadlines import LONGEST_QUESTION_S
from common.errors import OverloadError, TableLimitError
from common.runtime.memory_budget import MIB, ROOMY
from facade.greenlet_scheduler import Event, Scheduler

CHECK_S = 1.0  # an answer that waits for memory checks so often whether its client still wants it
SMALL_HOST_QUERIES = 8  # LogQL queries that run at once on other hosts; each holds a page of messages, too
LEAST_UPLOAD_BYTES = 24 * MIB  # enough for the default batches of common shippers

Shrink = Callable[[int], None]


class ServerMemory(NamedTuple):
    """Limits in bytes. They add up to more than the share, because they are rarely reached at once.

    Attributes:
        batch_bytes: of all uploads of a usual size.
        upload_bytes: of the one large upload. On a roomy host, only `[limits] batch_bytes` limits it.
        answer_bytes: of all tables of several pages that are being sent, and of all large LogQL queries.
        logql_bytes: of one LogQL query. On a roomy host, only the numbers of its lines and series limit it.
        logql_queries: how many LogQL queries may run at once.
        sample_bytes: of the sample of one comparison.
        source_map_bytes: of all loaded source maps, and the one that is being parsed.
    """

    batch_bytes: int
    upload_bytes: float
    answer_bytes: int
    logql_bytes: float
    logql_queries: int
    sample_bytes: int
    source_map_bytes: int = 0

    @classmethod
    def of(cls, share_bytes: int) -> "ServerMemory":
        """Derive the limits from the facade's share of the host's memory, in bytes."""
        is_roomy = share_bytes >= ROOMY.server
        return cls(
            batch_bytes=share_bytes // 4,
            upload_bytes=math.inf if is_roomy else max(share_bytes * 3 // 4, LEAST_UPLOAD_BYTES),
            answer_bytes=share_bytes // 2,
            logql_bytes=math.inf if is_roomy else share_bytes // 2,
            logql_queries=sys.maxsize if is_roomy else SMALL_HOST_QUERIES,
            sample_bytes=min(share_bytes // 5, 100 * MIB),
            source_map_bytes=share_bytes,
        )


class MemoryPool:
    """A semaphore that counts bytes, and grants them in order of arrival.

    No caller asks for more while holding some, so it cannot deadlock.
    """

    def __init__(self, scheduler: Scheduler, limit_bytes: int) -> None:
        self._scheduler = scheduler
        self._limit_bytes = self._free_bytes = limit_bytes
        self._waiting: deque[tuple[int, Event]] = deque()

    @contextmanager
    def reserved(self, size_bytes: int, must_end: Callable[[], bool] = lambda: False) -> Iterator[Shrink]:
        """Wait until `size_bytes` are free, and reserve them for the duration of the `with` block.

        The block receives a function that shrinks the reservation to a given number of bytes.

        Raises:
            TableLimitError: the whole pool is smaller than `size_bytes`.
            OverloadError: `must_end` returned True while waiting, or the wait reached LONGEST_QUESTION_S.
        """
        if size_bytes > self._limit_bytes:
            raise TableLimitError(
                f"the rows need {size_bytes / 10**6:.0f} MB in the server, which has "
                f"{self._limit_bytes / 10**6:.0f} MB for answers; add a stage such as | limit 1000, "
                "or raise [memory] budget_mb"
            )

        # Join the queue. `_grant` sets the event when it is this request's turn and enough bytes are free.
        granted = self._scheduler.event()
        self._waiting.append((size_bytes, granted))
        self._grant()
        waited_s = 0.0
        while not granted.wait(CHECK_S):
            waited_s += CHECK_S
            if must_end() or waited_s >= LONGEST_QUESTION_S:
                # Leaving the queue may let the requests behind this one go ahead.
                self._waiting.remove((size_bytes, granted))
                self._grant()
                raise OverloadError("other large answers still hold the memory of the server")

        def shrink(kept_bytes: int) -> None:
            nonlocal size_bytes
            kept_bytes = min(kept_bytes, size_bytes)
            self._free_bytes += size_bytes - kept_bytes
            size_bytes = kept_bytes
            self._grant()

        try:
            yield shrink
        finally:
            shrink(0)

    def _grant(self) -> None:
        """Admit those who wait, strictly in order, so that small requests cannot starve a large one."""
        while self._waiting:
            size_bytes, granted = self._waiting[0]
            if size_bytes > self._free_bytes:
                return
            self._waiting.popleft()
            self._free_bytes -= size_bytes
            granted.set()
