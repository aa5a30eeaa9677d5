"""The time on which the logging nodes agree."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

import structlog

from common import ids
from common.errors import PeerError
from common.protocol.admin import HEALTH, Health
from common.protocol.messages import Lookup, LookupResult
from common.rpc.client import Network
from nodes.storage.journal import SqliteJournal

log = structlog.get_logger()

ANSWER_S = 1.0  # timeout for a peer that is asked for its clock
# A message must be too old in each of the last LOOKS looks. A clock that is wrong for some minutes removes nothing,
# even if all nodes share it.
LOOKS = 10


class AgreedClock:
    """The time by which messages expire. A decision reaches every disk, so one wrong clock must not advance it."""

    def __init__(
        self, journal: SqliteJournal, network: Network, peers: Sequence[str], now_ms: Callable[[], int]
    ) -> None:
        self._journal, self._network, self._peers, self._now_ms = journal, network, peers, now_ms
        self._offset_ms: int | None = None  # the last time that a peer confirmed, minus the monotonic clock
        self._looks: deque[int] = deque(maxlen=LOOKS)

    @property
    def steady_ms(self) -> int:
        """The earliest time of the last LOOKS looks, in milliseconds since 1970; 0 until there were so many."""
        return min(self._looks) if len(self._looks) == LOOKS else 0

    async def look(self) -> int:
        """Read the time, and return the earliest of the last looks; raises StoreError if the journal cannot be read."""
        self._looks.append(await self._read())
        return min(self._looks)

    async def _read(self) -> int:
        """The time by the slowest clock of this node and its peers, in milliseconds since 1970; 0 if it is unknown.

        While no peer answers, the last confirmed time advances with the monotonic clock. A node that has no peers takes
        the time of its newest message as the second clock.

        Raises:
            StoreError: the journal cannot be read.
        """
        now_ms, monotonic_ms = self._now_ms(), int(1_000 * asyncio.get_running_loop().time())
        if not self._peers:
            newest, _ = await self._journal.read("", 1, newest_first=True)
            return min([now_ms, *(ids.time_ms(message.id) for message in newest)])
        peers = tuple(self._peers)  # `threefold serve` may change the list while they answer
        answers = await asyncio.gather(*(_clock_of(self._network, peer) for peer in peers))
        if clocks := [(ms, peer) for peer, ms in zip(peers, answers, strict=True) if ms is not None]:
            slowest_ms, peer = min(clocks)
            if abs(ahead_ms := now_ms - slowest_ms) > ids.AHEAD_MS:
                log.warning("clocks differ, and retention goes by the slowest", peer=peer, ahead_s=ahead_ms // 1_000)
            self._offset_ms = min(now_ms, slowest_ms) - monotonic_ms
        if self._offset_ms is None:
            log.warning("retention by age waits until another logging node confirms the time")
            return 0
        return min(now_ms, self._offset_ms + monotonic_ms)


async def _clock_of(network: Network, peer: str) -> int | None:
    """The clock of a peer, in milliseconds since 1970; None if it does not answer."""
    try:
        reply = await network.call(peer, Lookup(name=HEALTH), timeout_s=ANSWER_S)
        return Health.of(reply).now_ms if isinstance(reply, LookupResult) else None
    except (PeerError, ValueError):
        return None
