"""Finds messages that this node's journal lacks, and copies them from the other replicas (anti-entropy).

Replication itself leaves no differences, but a defect or a faulty disk can. So each node regularly compares one digest
for each hour of its log with the digests of the other replicas, and lists the messages only of the hours that differ. A
comparison of all hours first copies the missing erasures, so that no erased message comes back.
"""

import asyncio
import itertools
from collections.abc import Callable, Sequence

import structlog
from msgspec import structs

from common import ids
from common.errors import PeerError, StoreError
from common.protocol.codec import Reply, Request
from common.protocol.replication import (
    REPEATED,
    Digest,
    Digested,
    HourDigest,
    ListedErasures,
    ListEntries,
    ListErasures,
    Record,
    Verified,
    Verify,
)
from common.protocol.requests_and_replies import PAGE_MESSAGES, Page
from common.rpc.client import Network
from nodes.replication.io_runtime import Replicator
from nodes.replication.segment_repair import SegmentRepair, describe_damage
from nodes.storage.interface import Journal
from nodes.storage.value_types import HOUR_MS, last_id_of

log = structlog.get_logger()

COMPARE_S = 60.0  # pause between two comparisons
RECENT_HOURS = 2  # compared each time; all hours are compared once a day, and by `scripts.cluster verify`
COMPARISONS_A_DAY = 1_440
OLD_HOURS = 1_000  # limit on the hours with messages in each step of the daily comparison
IN_FLIGHT_MS = 30_000  # messages younger than this are not compared: they may still be replicating
SETTLE_S = 1.0  # an hour must differ in the same way after this time: records with an old time may be replicating
ANSWER_S = 10.0  # timeout for one answer of a peer
ERASURES_AT_ONCE = 100  # in one append, so that posts do not wait long behind its commit

AntiEntropyRequest = Digest | ListEntries | ListErasures | Verify


class AntiEntropy:
    """Compares this node's journal with the journals of other replicas, and answers their comparisons.

    Args:
        replicator: knows the in-sync set, and stores the messages that are missing here.
        transport: sends requests to the other replicas.
        now_ms: milliseconds since 1970.
        settle_s: seconds for which a difference must last; see SETTLE_S.

    Attributes:
        repair: rebuilds damaged segments; the node runs it.
    """

    def __init__(
        self,
        replicator: Replicator,
        journal: Journal,
        transport: Network,
        *,
        now_ms: Callable[[], int] = ids.now_ms,
        settle_s: float = SETTLE_S,
    ) -> None:
        self._settle_s = settle_s
        self._now_ms = now_ms
        self._replicator = replicator
        self._address = replicator.core.replica.own
        self._journal = journal
        self._transport = transport
        self.repair = SegmentRepair(replicator.core, journal, transport)

    async def handle(self, request: AntiEntropyRequest) -> Reply:
        """Answer a request of another replica or of an operator.

        Raises:
            StoreError: the journal cannot be read or repaired.
        """
        match request:
            case Digest(from_hour=from_hour, until=until):
                return Digested(hours=await self._page_of_hours(from_hour, until))
            case ListEntries(after=after, until=until):
                # "~" sorts after every character of an id, so this exclusive bound includes `until` itself.
                entries, _ = await self._journal.read(after, PAGE_MESSAGES, before=f"{until}~")
                return Page(entries=tuple(entries), next=entries[-1].id if entries else None, node=self._address)
            case ListErasures(after=after):
                return ListedErasures(records=tuple(await self._journal.removals(after)))
            case Verify(until=until):
                # Check and rebuild this node's segment files first. The comparison needs all of them to be readable.
                await self._journal.repairs.verify()
                rebuilt = await self.repair.repair_all()
                if reason := describe_damage(self._journal):
                    raise StoreError(reason)
                verified = await self.verify(until)
                return structs.replace(verified, repaired=verified.repaired + rebuilt)

    async def run(self) -> None:
        """Compare the journal with those of the other replicas every COMPARE_S, until cancelled.

        Each round compares the last RECENT_HOURS. In addition, a pass over the whole log begins in the first round and
        then once a day. That pass is spread over several rounds, each of which compares up to OLD_HOURS.
        """
        # The hour at which the pass over the whole log continues; None between two passes.
        full_pass_hour: int | None = None
        for round_number in itertools.count():
            await asyncio.sleep(COMPARE_S)
            now_ms = self._now_ms()
            until, from_hour = ids.last_id(now_ms - IN_FLIGHT_MS), now_ms // HOUR_MS - RECENT_HOURS
            if full_pass_hour is None and round_number % COMPARISONS_A_DAY == 0:
                full_pass_hour = 0
            try:
                # Advance the pass over the whole log. Once it reaches the recent hours, it ends, and its last step
                # becomes part of their comparison.
                if full_pass_hour is not None:
                    step_from_hour = full_pass_hour
                    full_pass_hour = await self._journal.hour_after(step_from_hour, OLD_HOURS)
                    if full_pass_hour is not None and full_pass_hour < from_hour:
                        await self.verify(last_id_of(full_pass_hour - 1), step_from_hour)
                    else:
                        from_hour, full_pass_hour = min(step_from_hour, from_hour), None
                await self.verify(until, from_hour)
            except StoreError as error:
                log.warning("the journals could not be compared", reason=str(error))

    async def verify(self, until: str, from_hour: int = 0) -> Verified:
        """Copy the messages up to the id `until` that this journal lacks from the other listed replicas.

        A comparison of all hours copies the erasures of all replicas first, so that no erased message is copied.

        Returns:
            What the journal has afterwards, and how many messages and erasures were copied.
        """
        peers = [member.address for member in self._replicator.core.in_sync.listed if member.address != self._address]
        repaired = 0
        if not from_hour:
            for address in peers:
                repaired += await self._copy_erasures(address)
        for address in peers:
            differing = await self._differing_hours(address, from_hour, until)
            if not differing:
                continue
            # Records with an old time may still be replicating. So an hour must differ in the same way a moment later.
            await self._settle(address)
            still_differing = await self._differing_hours(address, from_hour, until)
            for hour, digests in sorted(differing.items()):
                if still_differing.get(hour) == digests:
                    repaired += await self._copy_hour(address, hour, until)
        if repaired:
            log.warning("the journal lacked messages or erasures that another node has", records=repaired)

        # Summarise the journal after the repair, so that the caller can compare it with those of other nodes.
        digest = sum(hour.digest for hour in (await self._journal.hours(from_hour, until)).values())
        messages = await self._journal.count_until(from_hour, until)
        return Verified(node=self._address, messages=messages, digest=digest, repaired=repaired)

    async def _settle(self, address: str) -> None:
        """Wait until the records that a member has on its disk now have been replicated to this one.

        The pause lets the member report them. On a slow disk their commit takes longer than that, and copying them
        meanwhile would only add to its work.
        """
        await asyncio.sleep(self._settle_s)
        await self._replicator.wait_for_records_of(address)

    async def _page_of_hours(self, from_hour: int, until: str) -> tuple[HourDigest, ...]:
        """Return the digests of up to PAGE_MESSAGES hours, from `from_hour` up to the message id `until`.

        A shorter page tells the peer that the log ends there. Removals may have emptied some hours, so this reads on
        until the page is full or no hours are left.
        """
        digests = list[HourDigest]()
        while len(digests) < PAGE_MESSAGES:
            # Find the hour that follows the next PAGE_MESSAGES hours with messages. None means that there are no more.
            next_page_hour = await self._journal.hour_after(from_hour, PAGE_MESSAGES)
            end = until if next_page_hour is None else min(until, last_id_of(next_page_hour - 1))
            digests += (await self._journal.hours(from_hour, end)).values()
            if next_page_hour is None or end == until:
                break
            from_hour = next_page_hour
        return tuple(digests[:PAGE_MESSAGES])

    async def _differing_hours(self, address: str, from_hour: int, until_id: str) -> dict[int, tuple[HourDigest, ...]]:
        """Return the hours of a peer's journal that differ from ours, as {hour: (its digest, our digest)}.

        An hour that we lack gets an empty digest. Hours that only we have are left out, because each node repairs only
        its own journal.
        """
        ours = await self._journal.hours(from_hour, until_id)
        theirs = await self._fetch_digests(address, from_hour, until_id)
        return {
            hour: (their_digest, ours.get(hour, HourDigest(hour, messages=0, digest=0)))
            for hour, their_digest in theirs.items()
            if their_digest != ours.get(hour)
        }

    async def _fetch_digests(self, address: str, from_hour: int, until: str) -> dict[int, HourDigest]:
        """Fetch a peer's digests page by page, and return them by hour.

        Return {} if any request fails. The caller then finds no differing hour, and copies nothing from this peer.
        """
        digests: dict[int, HourDigest] = {}
        while isinstance(reply := await self._ask(address, Digest(from_hour=from_hour, until=until)), Digested):
            digests |= {digest.hour: digest for digest in reply.hours}
            if len(reply.hours) < PAGE_MESSAGES:
                return digests
            from_hour = reply.hours[-1].hour + 1
        return {}

    async def _copy_erasures(self, address: str) -> int:
        """Copy a replica's erasures that this journal lacks; return their number.

        Raises:
            StoreError: the list broke off, or this replica cannot append now.
        """
        # Page through the replica's erasures, and collect those that this journal lacks.
        lacking: dict[str, Record] = {}
        after = ""
        while True:
            page = await self._ask(address, ListErasures(after=after))
            if not isinstance(page, ListedErasures):
                if after:
                    raise StoreError(f"{address} has listed only some of its erasures; try again")
                break  # a replica that does not answer at all is skipped
            if not page.records:
                break
            lacking |= {record.id: record for record in page.records if record.id not in self._journal.erased}
            after = page.records[-1].id

        if lacking:
            await self._settle(address)  # new erasures may still be replicating

        # Append those that have still not arrived through replication.
        records = [record for record in lacking.values() if record.id not in self._journal.erased]
        for start in range(0, len(records), ERASURES_AT_ONCE):
            await self._append(records[start : start + ERASURES_AT_ONCE])
        return len(records)

    async def _copy_hour(self, address: str, hour: int, until_id: str) -> int:
        """Copy the messages of one hour that a peer has and this journal lacks, and return their number.

        They are appended like new messages, but keep their ids. That gives them sequence numbers, so joiners receive
        them too. A replica that already has such a message stores only the new sequence number.

        Raises:
            StoreError: this replica cannot append now.
        """
        # An id begins with its time, so an hour is a range of ids. Hour 0 has no id before it, and "" sorts first.
        after_id = ids.last_id(hour * HOUR_MS - 1) if hour else ""
        until_id = min(until_id, ids.last_id((hour + 1) * HOUR_MS - 1))
        copied_count = 0
        while True:
            page = await self._ask(address, ListEntries(after=after_id, until=until_id))
            # Unlike a client's read, ListEntries sets `next` on every non-empty page, so the last one is copied too.
            if not isinstance(page, Page) or not page.next:  # the replica has failed, or the hour is at its end
                return copied_count
            if lacking := await self._journal.lacking(page.entries):
                # The sequence number 0 is replaced on append. REPEATED makes each replica check whether it has the id.
                await self._append([Record.of(message, 0, REPEATED) for message in lacking])
                copied_count += len(lacking)
            after_id = page.next

    async def _append(self, records: Sequence[Record]) -> None:
        if reason := (await self._replicator.append(records)).reason:
            raise StoreError(f"missing records cannot be stored: {reason}")

    async def _ask(self, address: str, request: Request) -> Reply | None:
        """Send a request to a peer and return its reply, or None if it does not answer."""
        try:
            return await self._transport.call(address, request, timeout_s=ANSWER_S)
        except PeerError as error:
            log.info("a node did not answer a comparison of journals", replica=address, reason=error.reason)
            return None
