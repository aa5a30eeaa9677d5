"""Reads of the journal that outlast their request, so that a client can wait for them over several requests."""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from typing import Any, TypeVar

from common.errors import RefusedError
from common.protocol.messages import PENDING_S, Code

ABANDONED_S = 2.0  # a pending read is cancelled if no request asks for it within this time
PENDING_READS = 64  # limit on pending reads, so that their clients leave most of a node's requests in flight to others

T = TypeVar("T")


class ResumableReads:
    """The running reads of the node at `address` (host:port), by their tickets."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._reads: dict[Hashable, tuple[asyncio.Future[Any], asyncio.TimerHandle]] = {}
        self._pending: set[Hashable] = set()  # only slow reads are limited, so that they never block quick ones

    def __contains__(self, ticket: Hashable) -> bool:
        """True if a read with this ticket has started, and nobody has taken its result."""
        return ticket in self._reads

    async def result(self, ticket: Hashable, read: Callable[[], Awaitable[T]]) -> T:
        """Start a read unless one with this ticket is running, and wait at most PENDING_S for its result.

        Raises:
            RefusedError: PENDING if the read continues; OVERLOADED if it was cancelled, because too many are pending.
        """
        task: asyncio.Future[T]
        if ticket in self._reads:
            task, expiry = self._reads[ticket]
            expiry.cancel()
        else:
            task = asyncio.ensure_future(read())
        self._reads[ticket] = task, asyncio.get_running_loop().call_later(PENDING_S + ABANDONED_S, self._end, ticket)
        await asyncio.wait([task], timeout=PENDING_S)
        has_room = ticket in self._pending or len(self._pending) < PENDING_READS
        if not task.done() and has_room and ticket in self._reads:
            self._pending.add(ticket)
            raise RefusedError(self._address, f"{self._address} is still reading its journal", Code.PENDING)
        self._end(ticket)
        if not task.done() or task.cancelled():
            reason = f"{PENDING_READS} slow reads are running at {self._address}"
            raise RefusedError(self._address, reason, Code.OVERLOADED)
        return task.result()

    def _end(self, ticket: Hashable) -> None:
        """Forget a read, and cancel it if it is still running."""
        self._pending.discard(ticket)
        for handle in self._reads.pop(ticket, ()):
            handle.cancel()
