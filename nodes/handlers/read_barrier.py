"""Makes the reads of a client consistent, even though each one may go to a different logging node.

A request carries the client's *session*, a version vector of all records that the client has seen. A node answers only
if it has those records, and only with records that every in-sync replica has. So the log never seems to go backwards.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from common.errors import RefusedError
from common.protocol.codec import Request
from common.protocol.log_message import Vector
from common.protocol.requests_and_replies import Code
from nodes.replication.core.state import Phase
from nodes.replication.io_runtime import Replicator
from nodes.storage.value_types import covers

BEHIND_S = 0.05  # how long a read waits until the journal covers its session vector

T = TypeVar("T")


class ReadBarrier:
    """Delays reads until their session is covered, and their results until they are replicated."""

    def __init__(self, replicator: Replicator) -> None:
        self._address, self._replicator = replicator.core.replica.own, replicator

    async def read(self, request: Request, read: Callable[[], Awaitable[T]]) -> tuple[T, Vector]:
        """Run a read of the journal for a client.

        The read starts when the journal covers the session. Its result is returned when all records that it may have
        seen are on the disks of a whole in-sync set, together with the vector to add to the session.

        Raises:
            RefusedError: this node is behind the session, or was fenced meanwhile.
        """
        replica = self._replicator.core.replica
        session = dict(getattr(request, "session", ()))
        try:
            if not covers(replica.vector, session):
                async with asyncio.timeout(BEHIND_S):
                    await self._replicator.until(lambda: covers(replica.vector, session))
        except TimeoutError:
            reason = f"{self._address} has less than this session has seen"
            raise RefusedError(self._address, reason, Code.BEHIND) from None
        result = await read()

        # The read may have seen any record that is on disk or being committed. Wait until all replicas have those. The
        # wait also ends if this node is removed from the in-sync set, and then the result must not be used.
        possibly_seen = dict(replica.pending)
        await self._replicator.wait_until_stable(possibly_seen)
        if replica.phase is Phase.JOINING:
            raise RefusedError(self._address, f"logging node {self._address} was fenced meanwhile", Code.STARTING)
        return result, replica.recent_of(possibly_seen)
