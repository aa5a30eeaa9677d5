"""Rebuilds this node's damaged or missing segment files from records that it fetches from its peers.

A peer's file cannot simply be copied, because each node cuts its log into segments at different places. So the records
are requested by their *origin*, the node incarnation that accepted them, and their sequence numbers.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Any

import cramjam
import msgspec
import structlog

from common.errors import PeerError, StoreError
from common.flow_control.backoff import Backoff
from common.protocol.codec import Reply
from common.protocol.replication import Record
from common.protocol.requests_and_replies import Code, failure
from common.protocol.snapshot_transfer import FetchedRecords, FetchRecords
from common.rpc.client import AsyncTransport, expected
from nodes.replication.core.state_machine import Core
from nodes.storage.interface import Journal
from nodes.storage.value_types import ABOVE_ALL, IdRange, Range

log = structlog.get_logger()

BACKOFF = Backoff(0.5, 30.0)  # before each attempt to repair the damaged segments
FETCH_S = 10.0  # timeout for one page of records


def describe_damage(journal: Journal) -> str:
    """Describe the damaged segments of a journal for operators; empty if there are none."""
    if not (damaged := sorted(journal.repairs.damaged)):
        return ""
    first, *others = damaged
    subject = f"the segment {first} and {len(others)} more are" if others else f"the segment {first} is"
    return f"{subject} damaged or missing; {journal.repairs.advice}"


class SegmentRepair:
    """Repairs this node's segments, also while it is not in sync, and serves records to peers that repair theirs."""

    def __init__(self, core: Core, journal: Journal, transport: AsyncTransport) -> None:
        self._core, self._journal, self._transport = core, journal, transport
        self._lock = asyncio.Lock()

    async def answer(self, request: FetchRecords) -> Reply:
        """Return the records that a peer needs for its own repair. Raises StoreError if they are damaged here too.

        The request names one origin's sequence numbers in (after, upto]. The reply may end earlier, and says where. The
        ids and topics of the damaged segment limit which files must be read; an empty `last_id` means no upper limit.
        """
        upto = min(request.upto, self._core.replica.vector.get(request.origin, 0))
        if upto <= request.after:
            return failure(Code.BEHIND, "this node has not received these records")
        needed = IdRange(request.first_id, request.last_id or ABOVE_ALL)
        loaded = await self._journal.load(request.origin, request.after, upto, needed, request.topics)
        return FetchedRecords(upto=loaded.upto, records=tuple(loaded.records))

    async def run(self) -> None:
        """Repair segments as soon as they are found damaged, until cancelled."""
        pauses = BACKOFF.pauses()
        while True:
            if not self._journal.repairs.damaged:
                await self._journal.changes.wait(self._journal.changes.count)
            await asyncio.sleep(next(pauses))
            await self.repair_all()
            if not self._journal.repairs.damaged:
                pauses = BACKOFF.pauses()

    async def repair_all(self) -> int:
        """Try once to rebuild each damaged segment; return the number of records in those that were rebuilt."""
        repaired, failures = 0, []
        async with self._lock:
            for name in sorted(self._journal.repairs.damaged):
                try:
                    repaired += await self._repair(name)
                except StoreError as error:
                    failures.append(f"{name}: {error}")
        if failures:
            log.warning("damaged segments could not be rebuilt", segments=len(failures), first=failures[0])
        return repaired

    async def _repair(self, name: str) -> int:
        """Rebuild one segment from the records of peers, and return the number of records fetched.

        The journal still knows the segment's *spans*: the range of sequence numbers that it held for each origin. A
        span may overlap many segments of a peer. So each request also names the range of ids, and the peer needs to
        read only the segments within it.
        """
        peers = self._core.known_peers()
        ranges = []
        first_id, last_id = await self._journal.repairs.ids(name)
        topics = await self._journal.repairs.topics(name)

        # A reply may cover only the start of a span, so keep asking from where the last one ended.
        for origin, after, upto in await self._journal.repairs.spans(name):
            reached = after
            while reached < upto:
                request = FetchRecords(
                    origin=origin, after=reached, upto=upto, first_id=first_id, last_id=last_id, topics=topics
                )
                ranges.append(await self._fetch(peers, request))
                reached = ranges[-1].upto
        await self._journal.repairs.rebuild(name, ranges)
        records = sum(len(part.records) for part in ranges)
        log.info("a damaged segment was rebuilt from the records of other nodes", segment=name, records=records)
        return records

    async def _fetch(self, peers: list[str], request: FetchRecords) -> Range:
        """Fetch a page of records from the first peer that can send it. Peers that fail move to the end of `peers`."""
        reason = "there is no other node"
        for peer in tuple(peers):
            try:
                reply = expected(peer, await self._transport.call(peer, request, timeout_s=FETCH_S), FetchedRecords)
                if reply.upto > request.after:
                    return Range(request.origin, request.after, reply.upto, CompressedRecords(reply.records))
            except PeerError as error:
                reason = str(error)
            peers.append(peers.pop(0))
        raise StoreError(f"no other node could send its records ({reason})")


class CompressedRecords(Sequence[Record]):
    """Holds fetched records compressed until the rebuild. As objects, those of a large segment would take 700 MB."""

    def __init__(self, records: Sequence[Record]) -> None:
        self._length, self._data = len(records), bytes(cramjam.zstd.compress(msgspec.msgpack.encode(records), level=1))

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Record]:
        return map(Record._make, msgspec.msgpack.decode(cramjam.zstd.decompress(self._data)))

    def __getitem__(self, index: Any) -> Any:
        return list(self)[index]
