"""The room of a journal: removes what is too old, too much or erased, and tells when the disk will be full."""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence

import structlog

from common import ids
from common.errors import PeerError, StoreError
from common.protocol.admin import HEALTH, Health
from common.protocol.messages import Lookup, LookupResult
from common.rpc.client import Network
from nodes.storage.sqlite import SqliteJournal
from nodes.storage.values import HOUR_MS, Size

log = structlog.get_logger()

EXPIRE_S = 60.0  # pause between two removals
SCRUB_S = 0.5  # pause between two looks for new erasures
# A message must be too old at each of the last LOOKS removals. A clock that is wrong for some minutes removes nothing,
# even if all nodes share it.
LOOKS = 10
ANSWER_S = 1.0  # timeout for a peer that is asked for its clock
DAY_MS = 86_400_000
GB = 1_000_000_000
# Messages that are not this much older than the newest one are kept whatever the size: they may still be replicating.
YOUNG_MS = 60_000
FORECAST_BYTES = 100_000_000  # a smaller journal says little about the size of a message


async def run(
    journal: SqliteJournal,
    transport: Network,
    peers: Sequence[str],
    *,
    now_ms: Callable[[], int] = ids.now_ms,
    pause_s: float = EXPIRE_S,
) -> None:
    """Remove messages periodically as `journal.retention` says, until cancelled.

    Wrong removal loses the log, and late removal costs some room. So a message is old only if it is old by the clock of
    this node, and by that of each peer (host:port) that answers.
    """
    days, gb = journal.retention
    times: deque[int] = deque(maxlen=LOOKS)
    while days or gb:
        try:
            removed = 0
            if days:
                times.append(await _earliest_ms(journal, transport, peers, now_ms()))
            if len(times) == LOOKS:
                removed += await journal.expire(ids.last_id(max(0, min(times) - int(days * DAY_MS))))
            if gb and (newest_ms := await _time_of(journal, newest=True)):
                until = ids.last_id(max(0, newest_ms - YOUNG_MS))
                removed += await journal.expire(until, above_bytes=int(gb * GB))
            if removed:
                log.info("expired", messages=removed)
        except StoreError as error:
            log.warning("old messages could not be removed", reason=str(error))
        await asyncio.sleep(pause_s)


async def scrub(journal: SqliteJournal, *, pause_s: float = SCRUB_S) -> None:
    """Scrub the journal after erasures, and once for those before the start, until cancelled."""
    scrubbed = 0
    while True:
        await asyncio.sleep(pause_s)
        try:
            if (erased := len(journal.erased)) > scrubbed and await journal.scrub():
                scrubbed = erased
        except StoreError as error:
            log.warning("erased messages could not be removed from the files", reason=str(error))
            await asyncio.sleep(EXPIRE_S)


async def _earliest_ms(journal: SqliteJournal, transport: Network, peers: Sequence[str], now_ms: int) -> int:
    """The time by the slowest clock of this node and its peers; without any answer, of the newest message if earlier.

    Raises:
        StoreError: the journal cannot be read.
    """
    answers = await asyncio.gather(*(_clock_of(transport, peer) for peer in peers))
    clocks = {peer: clock_ms for peer, clock_ms in zip(peers, answers, strict=True) if clock_ms is not None}
    if not clocks:
        return min(now_ms, await _time_of(journal, newest=True) or now_ms)
    slowest = min(clocks, key=clocks.__getitem__)
    if abs(ahead_ms := now_ms - clocks[slowest]) > ids.AHEAD_MS:
        log.warning("clocks differ, and retention goes by the slowest", peer=slowest, ahead_s=ahead_ms // 1_000)
    return min(now_ms, clocks[slowest])


async def _time_of(journal: SqliteJournal, *, newest: bool) -> int:
    """The time in the id of the newest or the oldest message, in milliseconds since 1970; 0 if there is none."""
    found, _ = await journal.read("", 1, newest_first=newest)
    return ids.time_ms(found[0].id) if found else 0


async def _clock_of(transport: Network, peer: str) -> int | None:
    """The clock of a peer, in milliseconds since 1970; None if it does not answer, or has another version."""
    try:
        reply = await transport.call(peer, Lookup(name=HEALTH), timeout_s=ANSWER_S)
        return Health.of(reply).now_ms if isinstance(reply, LookupResult) else None
    except (PeerError, ValueError):
        return None


async def health(journal: SqliteJournal, now_ms: int) -> Health:
    """The health of a node with this journal and this clock.

    Raises:
        StoreError: the journal cannot be read.
    """
    size = await journal.size()
    return Health(now_ms, size.free_bytes, await _full_s(journal, size, now_ms))


async def _full_s(journal: SqliteJournal, size: Size, now_ms: int) -> int:
    """Seconds until the disk is full if messages keep arriving as in the last day; -1 if it will not be.

    A message takes as many bytes as the average one, so that the number of messages is enough to know.
    """
    if size.free_bytes < 0 or not size.messages or size.bytes < FORECAST_BYTES:
        return -1
    from_hour = max(now_ms - DAY_MS, await _time_of(journal, newest=False)) // HOUR_MS
    hours = await journal.hours(from_hour, ids.last_id(now_ms))
    messages = sum(hour.messages for hour in hours.values())
    day_bytes = messages * size.bytes / size.messages * DAY_MS / max(now_ms - from_hour * HOUR_MS, HOUR_MS)
    days, gb = journal.retention
    largest = min(days * day_bytes if days else float("inf"), gb * GB if gb else float("inf"))
    if largest - size.bytes <= size.free_bytes or not day_bytes:
        return -1
    return int(size.free_bytes / day_bytes * DAY_MS / 1_000)
