"""Runs the background maintenance of a logging node.

Its jobs wipe removed messages from the files (*scrubbing*), measure the idempotency keys, check the journal for damage,
and release unused memory.
"""

import asyncio
import contextlib
import zlib

import structlog

from common.errors import StoreError
from common.flow_control.pacing import Pacer
from common.runtime import idle_memory_release
from nodes.replication.io_runtime import Replicator
from nodes.storage.journal import SqliteJournal
from nodes.topics.retention import DAY_S

log = structlog.get_logger()

PAUSE_S = 60.0  # after a failure, and at least between two checks or measurements
SCRUB_S = 0.5  # least pause between two looks for removed messages
CHECK_SHARE = 0.1  # A check reads messages during this share of the time: 16 s for 1,000,000 messages.
CHECK_REST = 100  # the pause after a check, as a multiple of its duration; at least PAUSE_S, at most a day
# A check also reads the catalog, so it is put off by CATALOG_REST_S for each full CATALOG_SEGMENTS, up to a day.
CATALOG_SEGMENTS, CATALOG_REST_S = 1_000, 300.0


async def scrub(journal: SqliteJournal, replicator: Replicator) -> None:
    """Wipe the remains of removed messages from the journal's files, until cancelled.

    It also makes an erasure record for each *unannounced* id. That is an id which this node has erased only because it
    shares an idempotency key with an erased message, so that the other replicas may not know about it.
    """
    while True:
        if not (journal.maintenance.needs_scrub or journal.maintenance.unannounced):
            await journal.changes.wait(journal.changes.count)
        await asyncio.sleep(SCRUB_S)
        try:
            if journal.maintenance.needs_scrub:
                await journal.maintenance.scrub()
            for message_id in sorted(journal.maintenance.unannounced):
                await replicator.append(await journal.plan_erasure(message_id))  # repeated until it is stored
        except StoreError as error:
            log.warning("erased messages could not be removed from the files", reason=str(error))
            await asyncio.sleep(PAUSE_S)


async def measure_keys(journal: SqliteJournal) -> None:
    """Keep `journal.maintenance.key_bytes` up to date for the status, until cancelled."""
    while True:
        seen = journal.changes.count
        with contextlib.suppress(StoreError):  # `check` reports a journal that cannot be read
            await journal.maintenance.measure_keys()
        await asyncio.sleep(PAUSE_S)
        await journal.changes.wait(seen)


async def release_idle_memory() -> None:
    """Return unused memory whenever the node has become idle, until cancelled."""
    memory = idle_memory_release.IdleMemory()
    while True:
        await asyncio.sleep(idle_memory_release.CHECK_S)
        await asyncio.to_thread(memory.check)  # trimming a large heap would stall the event loop


async def check(journal: SqliteJournal, *, pause_s: float = PAUSE_S) -> None:
    """Check the journal again and again, until cancelled or until damage breaks it, which ends the node."""
    async with asyncio.TaskGroup() as tasks:
        files = tasks.create_task(_check_files(journal, pause_s))
        await _check_database(journal, pause_s)
        files.cancel()


async def _check_files(journal: SqliteJournal, pause_s: float) -> None:
    """Compare the segment files with their hashes again and again, beginning at a random file, until cancelled."""
    # The incarnation is random and new at each start, so this is a random fraction from 0 to 1.
    start = zlib.crc32(str(journal.opened.incarnation).encode()) / 2**32
    while True:
        with contextlib.suppress(StoreError):  # the other check reports a journal that cannot be read
            await journal.maintenance.check_files(start)
        await asyncio.sleep(pause_s)


async def _check_database(journal: SqliteJournal, pause_s: float) -> None:
    """Read the whole SQLite file again and again, with long rests, until it turns out to be damaged.

    Only the first success is logged at the level info.
    """
    clock = asyncio.get_running_loop().time
    log_success = log.info
    while not journal.health.broken.is_set():
        try:
            # A check also reads the catalog of segments, so the longer that is, the longer the check is put off.
            segments = (await journal.size()).segments
            await asyncio.sleep(min(segments // CATALOG_SEGMENTS * CATALOG_REST_S, DAY_S))
            began_s = clock()
            await journal.maintenance.check_database(share=CHECK_SHARE)
        except StoreError as error:
            log.warning("the journal could not be read", reason=str(error))
            await asyncio.sleep(pause_s)
        else:
            log_success("the whole journal was read, and no message in its SQLite file is damaged")
            log_success = log.debug
            # Rest CHECK_REST times as long as the check took, but at least `pause_s` and at most a day.
            await asyncio.sleep(Pacer(CHECK_REST, pause_s, DAY_S).rest_s(clock() - began_s))
