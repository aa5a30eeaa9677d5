"""Provides a time that is safe for deleting old messages, even if the clock of one node is far ahead.

Retention deletes on all nodes, so one wrong clock must not be able to expire the whole log. A node therefore takes
regular *readings* of its own clock and those of its peers, and uses the earliest time of the last few readings. A
*lone* host has no peer to ask, so it ignores forward jumps of its clock for a day.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

import structlog

from common import ids
from common.errors import PeerError
from common.protocol.admin import HEALTH, Health
from common.protocol.requests_and_replies import Lookup, LookupResult
from common.rpc.client import Network

log = structlog.get_logger()

ANSWER_S = 1.0  # timeout for a peer that is asked for its clock
# A message must be too old in each of this many readings. So a clock that is wrong for some minutes removes nothing,
# even if all nodes share it.
READINGS = 10
# A lone host ignores a jump of its clock for this long, so an operator has a day to see the warning.
DOUBT_MS = 86_400_000


class _Reading(NamedTuple):
    """One reading of the clocks, in milliseconds since 1970.

    Attributes:
        confirmed_ms: the time as far as a peer has confirmed it; 0 if none has answered since this node started.
        lone_ms: the time by the clock of this node, without its recent jumps ahead.
    """

    confirmed_ms: int
    lone_ms: int


class _Offset(NamedTuple):
    """The wall clock minus the monotonic clock, and when that was measured. It changes only if the clock jumps."""

    offset_ms: int
    monotonic_ms: int


class AgreedClock:
    """The time by which messages expire. A decision reaches every disk, so one wrong clock must not advance it.

    With peers, the slowest clock counts, and while none answers, the last confirmed time advances with the monotonic
    clock. A lone host has no second clock but the monotonic one, so it trusts its clock as far as that runs steadily.

    Args:
        peers: host:port of the other nodes; the caller may change the list.
        is_lone: returns True if no peer can be expected to confirm the time.

    Attributes:
        jumped_ms: how far the clock of this node was ahead of its steady course at the last reading.
    """

    def __init__(
        self, network: Network, peers: Sequence[str], is_lone: Callable[[], bool], now_ms: Callable[[], int]
    ) -> None:
        self._network = network
        self._peers = peers
        self._is_lone = is_lone
        self._now_ms = now_ms
        self._confirmed_offset_ms: int | None = None
        self._offsets: deque[_Offset] = deque()  # the lowest one of the last DOUBT_MS, then the lowest after it, …
        self._readings: deque[_Reading] = deque(maxlen=READINGS)
        self.jumped_ms = 0

    @property
    def steady_ms(self) -> int:
        """The earliest time of the last READINGS readings, in ms since 1970; 0 until there are that many."""
        if len(self._readings) < READINGS:
            return 0
        if self._is_lone():
            return min(reading.lone_ms for reading in self._readings)
        return self.confirmed_ms

    @property
    def confirmed_ms(self) -> int:
        """The earliest time that a peer has confirmed in the recent readings; 0 if any of them was unconfirmed."""
        return min((reading.confirmed_ms for reading in self._readings), default=0)

    @property
    def needs_peer(self) -> bool:
        """True if the time is unknown until a peer answers."""
        return bool(self._readings) and self._confirmed_offset_ms is None and not self._is_lone()

    async def read_clocks(self) -> None:
        """Ask the peers for the time, and record two estimates of it that are safe if this clock jumps ahead.

        - `confirmed_ms` is the time of the slowest clock when a peer last answered, plus the time since then.
          It is never later than this node's clock, and 0 if no peer has ever answered.
        - `lone_ms` is for a host without peers. It is this node's time without the jumps ahead of the last day.

        Both are computed as the monotonic clock, which cannot jump, plus an *offset*. If the wall clock jumps ahead by
        an hour, its offset grows by an hour, but the earlier, lower offset stays in use. On a host without peers,
        `jumped_ms` is then that hour.
        """
        wall_clock_ms = self._now_ms()
        monotonic_ms = int(1_000 * asyncio.get_running_loop().time())

        # Without an answer, note the offset of this node's own clock. An answer replaces all earlier offsets.
        slowest_ms = await self._slowest_clock(wall_clock_ms)
        if slowest_ms is None:
            self._note_offset(_Offset(wall_clock_ms - monotonic_ms, monotonic_ms))
        else:
            self._confirmed_offset_ms = slowest_ms - monotonic_ms
            self._offsets = deque([_Offset(self._confirmed_offset_ms, monotonic_ms)])

        lowest_of_last_day = self._offsets[0]
        lone_ms = monotonic_ms + lowest_of_last_day.offset_ms
        confirmed_ms = 0
        if self._confirmed_offset_ms is not None:
            confirmed_ms = min(wall_clock_ms, monotonic_ms + self._confirmed_offset_ms)

        self._readings.append(_Reading(confirmed_ms, lone_ms))
        self.jumped_ms = wall_clock_ms - lone_ms if self._is_lone() else 0
        if self.needs_peer:
            log.warning("retention by age waits until another logging node confirms the time")

    def _note_offset(self, latest: _Offset) -> None:
        """Add an offset to the queue, whose first item is always the lowest offset of the last DOUBT_MS.

        An offset is the wall clock minus the monotonic clock, so a jump ahead raises it. The queue is a sliding
        minimum: an offset is dropped once a later one is as low, because it can never be the lowest again, or once it
        is too old.
        """
        while self._offsets and self._offsets[-1].offset_ms >= latest.offset_ms:
            self._offsets.pop()
        self._offsets.append(latest)
        while self._offsets[0].monotonic_ms < latest.monotonic_ms - DOUBT_MS:
            self._offsets.popleft()

    async def _slowest_clock(self, now_ms: int) -> int | None:
        """Return the earliest time among this node and the peers that answer, or None if no peer answers."""
        peers = tuple(self._peers)  # `threefold serve` may change the list while they answer
        answers = await asyncio.gather(*(_clock_of(self._network, peer) for peer in peers))
        clocks = [(ms, peer) for peer, ms in zip(peers, answers, strict=True) if ms is not None]
        if not clocks:
            return None
        slowest_ms, peer = min(clocks)
        ahead_ms = now_ms - slowest_ms
        if abs(ahead_ms) > ids.AHEAD_MS:
            log.warning("clocks differ, and retention goes by the slowest", peer=peer, ahead_s=ahead_ms // 1_000)
        return min(now_ms, slowest_ms)


async def _clock_of(network: Network, peer: str) -> int | None:
    """Ask a peer for its time in milliseconds since 1970. Return None if it does not answer."""
    try:
        reply = await network.call(peer, Lookup(name=HEALTH), timeout_s=ANSWER_S)
        return Health.of(reply).now_ms if isinstance(reply, LookupResult) else None
    except (PeerError, ValueError):
        return None
