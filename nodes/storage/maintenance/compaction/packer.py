"""Packs the rows of erasures into pages once they are many. The first page ends the way back to 0.3.0."""

import asyncio

import structlog

from common.errors import StoreError
from nodes.storage.db.cache import Change
from nodes.storage.db.schema import ERASURE_PAGES, HAS_TOPICS, NO_ROLLBACK
from nodes.storage.db.tables import meta
from nodes.storage.log import tombstones
from nodes.storage.log.snapshot import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.write import keys

logger = structlog.get_logger()

RETRY_S = 5.0  # pause after a failure


class ErasurePacker:
    """Keeps the erasures of a journal small."""

    def __init__(self, journal: JobHost) -> None:
        self._journal, self._woken = journal, asyncio.Event()
        self._may_begin = self._keeps_rollback = False

    def allow(self, *, may_begin: bool, keeps_rollback: bool = False) -> None:
        """Set whether the journal may get its first page. One that has pages always gets more.

        With `keeps_rollback`, that page also waits for as long as 0.2.0 could open the journal.
        """
        self._may_begin, self._keeps_rollback = may_begin, keeps_rollback
        self.wake()

    def wake(self) -> None:
        """Note that the journal may have more erasures."""
        if self._is_due():
            self._woken.set()

    async def run(self) -> None:
        while True:
            self._woken.clear()
            try:
                await self.pack()
            except StoreError as error:
                logger.warning("erasures could not be packed", reason=str(error))
                await asyncio.sleep(RETRY_S)
            else:
                await self._woken.wait()

    async def pack(self) -> None:
        """Write the pages that are due, each in its own transaction so that commits get in between."""
        if self._is_due() and self._keeps_rollback and await self._journal.in_background(_can_roll_back):
            return
        while self._is_due():
            await self._journal.in_transaction(self._pack_page)

    def _is_due(self) -> bool:
        journal = self._journal
        if journal.segments.erasures.pages:
            return journal.cache.erasure_rows >= journal.sizes.page_erasures
        return self._may_begin and journal.cache.erasure_rows >= journal.sizes.unpacked_erasures

    def _pack_page(self, log: LogWriter) -> Change:
        change = self._journal.cache.new_change()
        if self._is_due():  # another caller may have been first
            packed = tombstones.pack(log, self._journal.sizes.page_erasures)
            change.packed, change.erasure_rows = [tombstone.id for tombstone in packed], -len(packed)
            if self._journal.sealing:
                keys.pack_blank(log, {tombstone.key for tombstone in packed if tombstone.key})
        return change


def _can_roll_back(log: Log) -> bool:
    return meta(log.sql).keys().isdisjoint({HAS_TOPICS, NO_ROLLBACK, ERASURE_PAGES})
