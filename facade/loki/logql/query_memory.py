"""Accounts for the memory of one LogQL query, within the limits of `facade.memory_limits`."""

import math
from collections.abc import Callable
from contextlib import ExitStack

from common.errors import QuerySizeError
from facade.memory_limits import MemoryPool, ServerMemory, Shrink

SMALL_QUERIES = 16  # a LogQL query is small if so many of its size would fit into the pool for answers
ROOMY_TURNS = 4  # A roomy host computes this many large LogQL queries at once.


class LogqlMemory:
    """The memory of one LogQL query, whose size shows only while it runs.

    A small query needs no reservation. One that grows reserves once, for the most that it may need, so on a small host
    large queries take turns.

    Args:
        held: gets the reservation, and ends it when it is closed.
    """

    def __init__(self, pool: MemoryPool, limits: ServerMemory, held: ExitStack, must_end: Callable[[], bool]) -> None:
        self._held = held
        self._pool = pool
        self._limits = limits
        self._must_end = must_end
        self._bytes = 0
        self._has_reserved = False
        self._shrink: Shrink = lambda _bytes: None

    def add(self, size_bytes: int) -> None:
        """Account for `size_bytes` more that the query will keep in memory.

        When the query first stops being small, this blocks until the pool grants it a reservation.

        Raises:
            QuerySizeError: the query exceeds its memory limit.
            OverloadError: the reservation was not granted in time.
        """
        limit_bytes = self._limits.logql_bytes
        pool_bytes = self._limits.answer_bytes
        small_bytes = pool_bytes // SMALL_QUERIES
        self._bytes += size_bytes
        if self._bytes > limit_bytes:
            raise QuerySizeError(
                f"the query needs over {limit_bytes / 10**6:.0f} MB in the server; ask for fewer lines or labels, "
                "such as limit=100 or sum by (host) (…), or raise [memory] budget_mb"
            )

        if self._bytes > small_bytes and not self._has_reserved:
            self._has_reserved = True
            # On a small host, a large query takes the whole pool. On a roomy one, ROOMY_TURNS of them share it.
            is_roomy = math.isinf(limit_bytes)
            turn_bytes = pool_bytes // ROOMY_TURNS if is_roomy else pool_bytes
            self._shrink = self._held.enter_context(self._pool.reserved(turn_bytes, self._must_end))

    def start_over(self) -> None:
        """Note that the query has dropped all that it kept. Its reservation stays."""
        self._bytes = 0

    def kept_for_sending(self) -> ExitStack:
        """Shrink the reservation to what the finished query holds, and return an ExitStack that releases it."""
        self._shrink(self._bytes)
        return self._held.pop_all()
