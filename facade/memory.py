"""How a facade divides its share of the host's memory (`common.memory`), and the pool for its large answers."""

import math
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from common.errors import OverloadError, TableLimitError
from common.memory import MIB, ROOMY
from facade.scheduler import Event, Scheduler

WAIT_S = 30.0  # an answer gives up waiting for memory if no other one has released any for so long
LEAST_UPLOAD_BYTES = 24 * MIB  # enough for the default batches of common shippers


class ServerMemory(NamedTuple):
    """Limits in bytes. They add up to more than the share, because they are rarely reached at once.

    Attributes:
        batch_bytes: of all uploads of a usual size.
        upload_bytes: of the one large upload. On a roomy host, only `[limits] batch_bytes` limits it.
        answer_bytes: of all tables of several pages that are being sent.
        sample_bytes: of the sample of one comparison.
    """

    batch_bytes: int
    upload_bytes: float
    answer_bytes: int
    sample_bytes: int

    @classmethod
    def of(cls, share_bytes: int) -> "ServerMemory":
        is_roomy = share_bytes >= ROOMY.server
        return cls(
            batch_bytes=share_bytes // 4,
            upload_bytes=math.inf if is_roomy else max(share_bytes * 3 // 4, LEAST_UPLOAD_BYTES),
            answer_bytes=share_bytes // 2,
            sample_bytes=min(share_bytes // 5, 100 * MIB),
        )


class MemoryPool:
    """Hands out bytes in the order of arrival. Nobody asks for more while holding some, so there is no deadlock."""

    def __init__(self, scheduler: Scheduler, limit_bytes: int) -> None:
        self._scheduler = scheduler
        self._limit_bytes = self._free_bytes = limit_bytes
        self._releases = 0
        self._waiting: deque[tuple[int, Event]] = deque()

    @contextmanager
    def reserved(self, size_bytes: int) -> Iterator[None]:
        """Run the block when so many bytes are free.

        Raises:
            TableLimitError: the pool is smaller.
            OverloadError: nothing has been released for WAIT_S.
        """
        if size_bytes > self._limit_bytes:
            raise TableLimitError(
                f"the rows need {size_bytes / 10**6:.0f} MB in the server, which has "
                f"{self._limit_bytes / 10**6:.0f} MB for answers; add a stage such as | limit 1000, "
                "or raise [memory] budget_mb"
            )
        granted = self._scheduler.event()
        self._waiting.append((size_bytes, granted))
        self._grant()
        releases = self._releases
        while not granted.wait(WAIT_S):
            if self._releases == releases:
                self._waiting.remove((size_bytes, granted))
                self._grant()
                raise OverloadError("other large tables are still being sent")
            releases = self._releases
        try:
            yield
        finally:
            self._free_bytes += size_bytes
            self._releases += 1
            self._grant()

    def _grant(self) -> None:
        while self._waiting and self._waiting[0][0] <= self._free_bytes:
            size_bytes, granted = self._waiting.popleft()
            self._free_bytes -= size_bytes
            granted.set()
