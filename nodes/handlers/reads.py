"""Handles the reads of clients: pages, scans, reads by position, and long polls."""

import asyncio
import contextlib
import time
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from msgspec import structs

from common.alerts.protocol import Match, Matched
from common.protocol.codec import Reply
from common.protocol.content import Message
from common.protocol.messages import PAGE_MESSAGES, TAIL_S, Arrived, Page, Read, ReadSince, Tail, Tailed
from common.query.protocol.scans import ScanReply, ScanRequest
from common.query.protocol.tables import Tabulate, Tabulated
from common.telemetry.metrics import ms_since
from nodes.handlers.consistency import ReadBarrier
from nodes.query.reducers.table.pages import TablePager
from nodes.query.scanner import Scanner
from nodes.replication.runtime import Replicator
from nodes.storage.journal import SqliteJournal

if TYPE_CHECKING:
    from nodes.hazelcast.map import MessageMap


class ReadHandler:
    """Reads the journal, always through the barrier.

    Attributes:
        counts: the number of messages in pages that were read, by the source of their texts.
    """

    def __init__(self, journal: SqliteJournal, replicator: Replicator, barrier: ReadBarrier) -> None:
        self._address = replicator.core.replica.own
        self._journal, self._replicator, self._barrier = journal, replicator, barrier
        self._scanner = Scanner(journal)
        self._tables = TablePager(self._address, self._scanner.table, self._scanner.memory.answer_bytes)
        self.counts = {"map": 0, "disk": 0}
        self.map: MessageMap | None = None

    async def scan(self, request: ScanRequest) -> ScanReply:
        reply, vector = await self._barrier.read(request, lambda: self._scanner.scan(request))
        return cast("ScanReply", structs.replace(reply, node=self._address, vector=vector))

    async def tabulate(self, request: Tabulate) -> Tabulated:
        reply, vector = await self._barrier.read(request, lambda: self._tables.page(request))
        return structs.replace(reply, vector=vector)

    async def read(self, request: Read) -> Reply:
        began_s = time.perf_counter()
        self._journal.maintenance.client_pages += 1
        if request.needs_scan:
            page = await self.scan(request)
            self.counts["disk"] += page.results
            return structs.replace(page, took_ms=ms_since(began_s))
        if request.skips_damage and not request.newest_first:
            read_intact = partial(self._journal.repairs.read_intact, request)
            ((entries, following), skipped), vector = await self._barrier.read(request, read_intact)
            named = tuple(skipped[:PAGE_MESSAGES])
            return Page(entries=tuple(entries), next=following, node=self._address, vector=vector, skipped=named)
        (entries, following), vector = await self._barrier.read(
            request,
            lambda: self._journal.read(
                request.after,
                request.limit,
                before=request.before,
                newest_first=request.newest_first,
                topics=request.topics,
            ),
        )
        return Page(
            entries=await self._from_map(request, entries),
            next=following,
            node=self._address,
            took_ms=ms_since(began_s),
            vector=vector,
        )

    async def _from_map(self, request: Read, page: Sequence[Message]) -> tuple[Message, ...]:
        """Take the newest texts of a page from the map if the whole log is being read, as by `GET /facade`."""
        mapped = 0
        if self.map and request.limit == PAGE_MESSAGES and not (request.before or request.newest_first):
            page, mapped = await self.map.read(page)
        self.counts["map"] += mapped
        self.counts["disk"] += len(page) - mapped
        return tuple(page)

    async def read_since(self, request: ReadSince) -> Arrived:
        began_s, replica = time.perf_counter(), self._replicator.core.replica
        page, vector = await self._barrier.read(
            request, lambda: self._scanner.since(request, dict(replica.vector), sorted(replica.live_origins()))
        )
        self.counts["disk"] += len(page.entries)
        return Arrived(
            entries=tuple(page.entries),
            positions=tuple(page.positions),
            next=page.next,
            more=page.more,
            node=self._address,
            took_ms=ms_since(began_s),
            vector=vector,
            truncated=page.truncated,
            unmatched=page.unmatched,
        )

    async def match(self, request: Match) -> Matched:
        began_s, replica = time.perf_counter(), self._replicator.core.replica
        results, vector = await self._barrier.read(
            request, lambda: self._scanner.match(request, dict(replica.vector), sorted(replica.live_origins()))
        )
        return Matched(results=results, node=self._address, took_ms=ms_since(began_s), vector=vector)

    async def tail(self, request: Tail) -> Tailed:
        """The messages that arrived after a number, as a long poll: wait for one at most TAIL_S."""
        journal, replica = self._journal, self._replicator.core.replica

        async def poll() -> Tailed:
            if is_known := request.journal == journal.name:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(TAIL_S):
                        await self._replicator.until(lambda: journal.last_arrival() > request.after)
            last = journal.last_arrival()
            reply = Tailed(journal=journal.name, entries=(), next=last, more=False, node=self._address)
            if request.prefetch and request.wire:  # else `codec.for_sender` may drop the positions from the reply
                await self._replicator.may_be_shown(dict(replica.pending))  # then the vector includes `last`
                wanted = ReadSince(position=request.prefetch, limit=PAGE_MESSAGES, each=True, topics=request.topics)
                page = await self._scanner.since(wanted, dict(replica.vector), sorted(replica.live_origins()))
                reply = structs.replace(reply, entries=tuple(page.entries), more=page.more, truncated=page.truncated)
                return structs.replace(reply, position=page.next, positions=tuple(page.positions))
            if is_known and last > request.after:
                entries, reached = await journal.arrivals(request.after, last, request.topics)
                return structs.replace(reply, entries=tuple(entries), next=reached, more=reached < last)
            return reply

        reply, vector = await self._barrier.read(request, poll)
        return structs.replace(reply, vector=vector)
