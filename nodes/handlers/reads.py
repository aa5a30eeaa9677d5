"""Handles the reads of clients: pages, the total, reads by position, and long polls."""

import asyncio
import contextlib
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Protocol

from msgspec import structs

from common.protocol.codec import Reply
from common.protocol.requests_and_replies import (
    PAGE_MESSAGES,
    TAIL_S,
    Arrived,
    BaseScanReply,
    KeyOwners,
    Page,
    Read,
    ReadKeys,
    ReadSince,
    ReadTotal,
    Tail,
    Tailed,
    Total,
)
from common.telemetry.metrics import ms_since
from nodes.handlers.read_barrier import ReadBarrier
from nodes.replication.io_runtime import Replicator
from nodes.storage.interface import Journal
from nodes.storage.value_types import FeedPage, Matches

if TYPE_CHECKING:
    from nodes.hazelcast.map import MessageMap


class Searcher(Protocol):
    """Runs the reads that may have a search. `nodes.query.query_engine.Scanner` implements it."""

    async def scan(self, request: Read) -> BaseScanReply:
        """A page of the matching messages, without `node` and `vector`."""

    async def since(self, request: ReadSince, stored: Mapping[int, int], live: Sequence[int]) -> FeedPage:
        """The matching messages after a position, given the journal's version vector and the live origins."""


class ReadHandler:
    """Reads the journal, always through the barrier.

    Attributes:
        counts: the number of messages in pages that were read, by the source of their texts.
    """

    def __init__(self, journal: Journal, replicator: Replicator, barrier: ReadBarrier, scanner: Searcher) -> None:
        self._address = replicator.core.replica.own
        self._journal, self._replicator, self._barrier = journal, replicator, barrier
        self._scanner = scanner
        self.counts = {"map": 0, "disk": 0}
        self.map: MessageMap | None = None

    async def read(self, request: Read) -> Reply:
        """Return a page of messages: from a search, from the undamaged segments only, or from a plain read."""
        began_s = time.perf_counter()
        self._journal.maintenance.client_pages += 1
        if request.needs_scan:
            page, vector = await self._barrier.read(request, lambda: self._scanner.scan(request))
            self.counts["disk"] += page.results
            return structs.replace(page, node=self._address, vector=vector, took_ms=ms_since(began_s))
        if request.skips_damage and not request.newest_first:
            read_intact = partial(self._journal.repairs.read_intact, request)
            ((entries, next_id), skipped), vector = await self._barrier.read(request, read_intact)
            skipped_segments = tuple(skipped[:PAGE_MESSAGES])
            return Page(
                entries=tuple(entries), next=next_id, node=self._address, vector=vector, skipped=skipped_segments
            )
        (entries, next_id), vector = await self._barrier.read(request, partial(self._read_page, request))
        return Page(
            entries=tuple(entries),
            next=next_id,
            node=self._address,
            took_ms=ms_since(began_s),
            vector=vector,
        )

    async def _read_page(self, request: Read) -> Matches:
        """Read a page: through the map if the whole log is being read, as by `GET /facade`, else from the journal."""
        from_map = 0
        if request.ids:
            page = Matches(await self._journal.get(request.ids, request.topics), None)
        elif self.map and request.limit == PAGE_MESSAGES and not (request.before or request.newest_first):
            page, from_map = await self.map.read(request.after, request.limit, request.topics)
        else:
            page = await self._journal.read(
                request.after,
                request.limit,
                before=request.before,
                newest_first=request.newest_first,
                topics=request.topics,
            )
        self.counts["map"] += from_map
        self.counts["disk"] += len(page.entries) - from_map
        return page

    async def total(self, request: ReadTotal) -> Total:
        (messages, last_id), _ = await self._barrier.read(request, partial(self._journal.total, request.topics))
        return Total(messages=messages, last_id=last_id)

    async def read_keys(self, request: ReadKeys) -> KeyOwners:
        claims, recent = await self._barrier.read(request, partial(self._journal.find_keys, request.keys))
        owners = tuple((key, claims[key].message_id) for key in request.keys if key in claims)
        vector = self._replicator.core.replica.with_earlier_origins(recent) if owners else ()
        return KeyOwners(owners=owners, vector=vector)

    async def read_since(self, request: ReadSince) -> Arrived:
        """Return the matching messages that arrived after a client's position, and the position to resume from."""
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
            removals=page.removals,
        )

    async def tail(self, request: Tail) -> Tailed:
        """Answer a long poll: wait up to TAIL_S for messages after the arrival number `request.after`.

        Arrival numbers belong to one journal, so a client that names another journal is told the current number.
        """
        journal, replica = self._journal, self._replicator.core.replica

        async def poll() -> Tailed:
            """Wait for news, and reply with the page that `prefetch` asks for, the new arrivals, or nothing."""
            if is_same_journal := request.journal == journal.name:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(TAIL_S):
                        await self._replicator.until(lambda: journal.last_arrival() > request.after)
            last_arrival = journal.last_arrival()
            reply = Tailed(journal=journal.name, entries=(), next=last_arrival, more=False, node=self._address)
            # Also answer the client's next read (`prefetch`).
            if request.prefetch:
                # After this wait, the replica's vector includes every record up to `last_arrival`.
                await self._replicator.wait_until_stable(dict(replica.pending))
                wanted = ReadSince(position=request.prefetch, limit=PAGE_MESSAGES, each=True, topics=request.topics)
                page = await self._scanner.since(wanted, dict(replica.vector), sorted(replica.live_origins()))
                reply = structs.replace(reply, entries=tuple(page.entries), more=page.more, truncated=page.truncated)
                return structs.replace(reply, position=page.next, positions=tuple(page.positions))
            if is_same_journal and last_arrival > request.after:
                entries, reached = await journal.arrivals(request.after, last_arrival, request.topics)
                return structs.replace(reply, entries=tuple(entries), next=reached, more=reached < last_arrival)
            return reply

        reply, vector = await self._barrier.read(request, poll)
        return structs.replace(reply, vector=vector)
