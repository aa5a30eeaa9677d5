"""Maintenance of a journal: retention, scrubbing, and the check for damage."""

import asyncio
import contextlib
import zlib
from collections import deque
from collections.abc import Callable, Sequence

import structlog

from common import ids
from common.errors import PeerError, StoreError
from common.protocol.admin import HEALTH, Health
from common.protocol.messages import Lookup, LookupResult
from common.protocol.replication import ERASURE_WIRE, Record
from common.protocol.versions import HISTORY_WIRE
from common.rpc.client import Network
from nodes.replication.runtime import Replicator
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance import patrol

log = structlog.get_logger()

EXPIRE_S = 60.0  # pause between two removals
SCRUB_S = 0.5  # least pause between two looks for removed messages
CHECK_SHARE = 0.1  # of the time in which a check reads messages: 16 s for 1,000,000 messages
CHECK_REST = 100  # the pause after a check, as a multiple of its duration; at least EXPIRE_S, at most a day
# A check also reads the catalog, so it is put off by CATALOG_REST_S for each full CATALOG_SEGMENTS, up to a day.
CATALOG_SEGMENTS, CATALOG_REST_S = 1_000, 300.0
# A message must be too old at each of the last LOOKS removals. A clock that is wrong for some minutes removes nothing,
# even if all nodes share it.
LOOKS = 10
ANSWER_S = 1.0  # timeout for a peer that is asked for its clock
DAY_S, DAY_MS = 86_400, 86_400_000
GB = 1_000_000_000
# Messages that are not this much older than the newest one are kept whatever the size: followers need time to read.
YOUNG_MS = 60_000


async def run(
    journal: SqliteJournal,
    replicator: Replicator,
    transport: Network,
    peers: Sequence[str],
    *,
    now_ms: Callable[[], int] = ids.now_ms,
    pause_s: float = EXPIRE_S,
) -> None:
    """Remove messages from all replicas periodically, as `journal.retention` says, until cancelled.

    Wrong removal loses the log, and late removal costs some room. So a message is old only if it is old by the clock of
    this node, and by that of each peer (host:port) that answers.
    """
    days, gb = journal.retention
    times: deque[int] = deque(maxlen=LOOKS)
    clock = _AgreedClock(journal, transport, peers, now_ms)
    while days or gb:
        await replicator.until(lambda: replicator.wire > 0 and not replicator.core.why_not_written())
        try:
            times.append(await clock.read())
            await journal.forget_keys(min(times) / 1_000)
            if days and len(times) == LOOKS:
                await expire(journal, replicator, ids.last_id(max(0, min(times) - int(days * DAY_MS))))
            if gb and (newest_ms := await _time_of(journal, newest=True)):
                if (await journal.size()).bytes > gb * GB:  # sealing may free enough
                    with contextlib.suppress(StoreError):  # a full disk needs the removal all the more
                        await journal.sealer.seal_all()
                await expire(journal, replicator, ids.last_id(max(0, newest_ms - YOUNG_MS)), above_bytes=int(gb * GB))
        except StoreError as error:
            log.warning("old messages could not be removed", reason=str(error))
        await asyncio.sleep(pause_s)


async def expire(journal: SqliteJournal, replicator: Replicator, until: str, *, above_bytes: int = 0) -> None:
    """Remove the oldest messages up to the id `until` from all replicas, while the journal exceeds `above_bytes`.

    Raises:
        StoreError: the decision cannot be made or replicated now.
    """
    last: list[Record] = []
    while cutoffs := await journal.plan_cutoffs(until, above_bytes=above_bytes):
        if replicator.wire < HISTORY_WIRE:  # earlier versions remove a large cut-off message by message, in a commit
            raise StoreError("retention waits until every process is upgraded")
        if cutoffs == last:
            raise StoreError("the last cut-off has not taken effect")
        await replicator.may_be_shown(dict(replicator.core.replica.pending))  # only confirmed records are removed
        if reason := (await replicator.append(cutoffs)).reason:
            raise StoreError(reason)
        last = cutoffs
    if last:
        log.info("expired", until=ids.time_text(last[0].id))


async def scrub(journal: SqliteJournal, replicator: Replicator, *, pause_s: float = SCRUB_S) -> None:
    """Scrub the files after removals, and tell the other replicas further ids of erased messages, until cancelled."""
    while True:
        if not (journal.needs_scrub or journal.unannounced):
            await journal.changes.wait(journal.changes.count)
        await asyncio.sleep(pause_s)
        try:
            if journal.needs_scrub:
                await journal.scrub()
            for message_id in sorted(journal.unannounced) if replicator.wire >= ERASURE_WIRE else ():
                await replicator.append(await journal.plan_erasure(message_id))  # repeated until it is stored
        except StoreError as error:
            log.warning("erased messages could not be removed from the files", reason=str(error))
            await asyncio.sleep(EXPIRE_S)


async def check(journal: SqliteJournal, *, pause_s: float = EXPIRE_S) -> None:
    """Check the journal again and again, until cancelled or until damage breaks it, which ends the node."""
    async with asyncio.TaskGroup() as tasks:
        files = tasks.create_task(_check_files(journal, pause_s))
        await _check_database(journal, pause_s)
        files.cancel()


async def _check_files(journal: SqliteJournal, pause_s: float) -> None:
    start = zlib.crc32(str(journal.opened.incarnation).encode()) / 2**32
    while True:
        with contextlib.suppress(StoreError):  # the other check reports a journal that cannot be read
            await patrol.verify_slowly(journal, start)
        await asyncio.sleep(pause_s)


async def _check_database(journal: SqliteJournal, pause_s: float) -> None:
    clock, report = asyncio.get_running_loop().time, log.info
    while not journal.broken.is_set():
        try:
            await asyncio.sleep(min((await journal.size()).segments // CATALOG_SEGMENTS * CATALOG_REST_S, DAY_S))
            began_s = clock()
            await journal.check_database(share=CHECK_SHARE)
        except StoreError as error:
            log.warning("the journal could not be read", reason=str(error))
            await asyncio.sleep(pause_s)
        else:
            report("the whole journal was read, and no message in its SQLite file is damaged")
            report = log.debug
            await asyncio.sleep(min(max(CHECK_REST * (clock() - began_s), pause_s), DAY_S))


class _AgreedClock:
    """The time by which messages expire. A decision reaches every disk, so one wrong clock must not advance it."""

    def __init__(
        self, journal: SqliteJournal, transport: Network, peers: Sequence[str], now_ms: Callable[[], int]
    ) -> None:
        self._journal, self._transport, self._peers, self._now_ms = journal, transport, peers, now_ms
        self._offset_ms: int | None = None  # the last time that a peer confirmed, minus the monotonic clock

    async def read(self) -> int:
        """The time by the slowest clock of this node and its peers, in milliseconds since 1970; 0 if it is unknown.

        While no peer answers, the last confirmed time advances with the monotonic clock. A node that has no peers takes
        the time of its newest message as the second clock.

        Raises:
            StoreError: the journal cannot be read.
        """
        now_ms, monotonic_ms = self._now_ms(), int(1_000 * asyncio.get_running_loop().time())
        if not self._peers:
            return min(now_ms, await _time_of(self._journal, newest=True) or now_ms)
        peers = tuple(self._peers)  # `threefold serve` may change the list while they answer
        answers = await asyncio.gather(*(_clock_of(self._transport, peer) for peer in peers))
        if clocks := [(ms, peer) for peer, ms in zip(peers, answers, strict=True) if ms is not None]:
            slowest_ms, peer = min(clocks)
            if abs(ahead_ms := now_ms - slowest_ms) > ids.AHEAD_MS:
                log.warning("clocks differ, and retention goes by the slowest", peer=peer, ahead_s=ahead_ms // 1_000)
            self._offset_ms = min(now_ms, slowest_ms) - monotonic_ms
        if self._offset_ms is None:
            log.warning("retention by age waits until another logging node confirms the time")
            return 0
        return min(now_ms, self._offset_ms + monotonic_ms)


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
