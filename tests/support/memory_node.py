"""In-memory logging nodes for tests of the facade, and their registration at a registry."""

import asyncio
import copy
import uuid
from contextlib import contextmanager
from unittest.mock import patch

from msgspec.structs import replace

from common import ids
from common.errors import InvalidMessageError, TableLimitError
from common.protocol import requests_and_replies
from common.protocol.admin import HEALTH, FindInMap, FoundInMap, Health, Inspect, OwnedEntry, report
from common.protocol.log_message import VectorEntry
from common.protocol.replication import InSyncSet, Member, Record, Renew, Renewed
from common.protocol.requests_and_replies import (
    PAGE_MESSAGES,
    TAIL_S,
    Append,
    Code,
    Failure,
    Lookup,
    Ping,
    ReadSince,
    ReadTotal,
    State,
    Tail,
)
from common.query.protocol.tables import Tabulate, Tabulated
from common.topics import GAPS_TOPIC
from nodes.handlers import appends
from nodes.query.query_engine import Scanner
from nodes.storage.db import checksums
from nodes.storage.db.metadata_tables import add_incarnation
from nodes.storage.maintenance.damage import sqlite_integrity_check
from nodes.storage.value_types import Claim, Range, digest
from tests.support.nodes.memory import MemoryJournal, MemoryTables


class SharedTables(MemoryTables):
    """Tables with one journal for the nodes of several threads; `changed` is notified after each commit."""

    def __init__(self):
        super().__init__()
        self.nodes = {}  # addresses by incarnation
        with without_damage_checks():
            MemoryJournal(self, lambda: 2, on_commit=lambda _seconds: self.changed.notify_all())


@contextmanager
def without_damage_checks():
    """Open a journal faster, for tests that never damage it. To open it again, call `compute_checksums` first."""

    def skip(*_):
        pass

    with (
        patch.multiple(checksums, maintain=skip, check_tables=skip),
        patch.multiple(sqlite_integrity_check, check_structure=skip, check_catalog=skip),
    ):
        yield


class MemoryNode:
    """Answers clients like a listed logging node. Nodes that share their tables have the same messages.

    A subclass that breaks a promise overrides `append`, `commit`, `read` or `tail`.

    Args:
        address: host:port of this node.
        tables: its messages; by default none.
        tail_s: seconds for which a Tail waits for a new message.

    Attributes:
        behind_ms: how far its clock is behind that of the test; a test changes it.
    """

    behind_ms = 0

    def __init__(self, address, tables=None, *, tail_s=TAIL_S):
        self.address = address
        self.incarnation = incarnation_of(address)
        self._tail_s = tail_s
        self._sequence, self._stopped = 0, False
        self.tables = SharedTables() if tables is None else tables
        self.tables.nodes[self.incarnation] = address
        self.tables.run_here(lambda connection: add_incarnation(connection, self.incarnation, address))
        self.journal = copy.copy(self.tables.journal)
        self.journal.name = str(uuid.uuid4())

    def restart_as(self, incarnation):
        """Number further records under another origin."""
        self.incarnation, self._sequence = incarnation, 0
        self.tables.nodes[incarnation] = self.address
        self.tables.run_here(lambda connection: add_incarnation(connection, incarnation, self.address))

    def stop(self):
        """Answer each Tail at once from now on."""
        with self.tables.changed:
            self._stopped = True
            self.tables.changed.notify_all()

    async def handle(self, request):
        """Answer one request of a client; raises InvalidMessageError for any other request."""
        session = getattr(request, "session", ())
        if any(self.tables.vector.get(origin, 0) < upto for origin, upto in session):
            return Failure(code=Code.BEHIND, reason=f"{self.address} has less than this session has seen")
        match request:
            case Ping():
                held = tuple(VectorEntry(origin, self.tables.vector.get(origin, 0)) for origin, _upto in session)
                return requests_and_replies.Status(service="logging-service", state=State.READY, held=held or None)
            case Inspect():
                has_gap_reports = GAPS_TOPIC in await self.journal.stored_topics()
                messages = len(self.tables.texts)
                return report(
                    "logging-service", State.READY, engine="memory", messages=messages, has_gap_reports=has_gap_reports
                )
            case Lookup(name=name) if name == HEALTH:
                return Health(self._now_ms(), free_bytes=10**11).result()
            case Append():
                ahead = appends.refusal_if_ahead(request.messages, self._now_ms(), self.address)
                return ahead or await self.append(request)
            case _ if isinstance(
                request,
                requests_and_replies.Erase
                | requests_and_replies.Forget
                | FindInMap
                | requests_and_replies.ReadKeys
                | ReadSince
                | ReadTotal
                | Tail
                | Tabulate
                | requests_and_replies.BaseScan,
            ):
                return await getattr(self, type(request).__name__.lower(), self.scan)(request)
        raise InvalidMessageError(f"a node in memory does not answer {type(request).__name__}")

    async def findinmap(self, request):
        """Its map has every message, whatever the topic, and knows no owner, as just after a kill."""
        return FoundInMap(found=tuple(OwnedEntry(key, "in the map", "") for key in request.ids))

    async def readkeys(self, request):
        claims = await self.journal.find_keys(request.keys)
        owners = tuple((key, claims[key].message_id) for key in request.keys if key in claims)
        vector = tuple(VectorEntry(*entry) for entry in self.tables.vector.items())
        return requests_and_replies.KeyOwners(owners=owners, vector=vector if owners else ())

    async def readtotal(self, request):
        count, last_id = await self.journal.total(request.topics)
        return requests_and_replies.Total(messages=count, last_id=last_id)

    async def erase(self, request):
        """Erase messages; every topic is erasable."""
        erasures = await self.journal.plan_erasure(request.id, *request.ids, topics=request.topics)
        await self._commit_removals(erasures)
        unknown = tuple(set(request.ids) - {record.id for record in erasures})
        return requests_and_replies.Erased(known=bool(erasures), node=self.address, unknown=unknown)

    async def forget(self, request):
        cutoffs = await self.journal.plan_forgetting(request.topic, request.position)
        await self._commit_removals(cutoffs)
        return requests_and_replies.Erased(known=bool(cutoffs), node=self.address)

    async def _commit_removals(self, removals):
        with self.tables.changed:
            after, self._sequence = self._sequence, self._sequence + len(removals)
            records = tuple(record._replace(sequence=number) for number, record in enumerate(removals, after + 1))
            await self.commit(Range(self.incarnation, after, self._sequence, records))

    async def tabulate(self, request):
        """Compute the whole table for each of its pages."""
        try:
            pages = await Scanner(self.journal).table(request)
        except TableLimitError as error:
            return Tabulated(rows=b"[]", refusal=str(error))
        page = pages[request.page if request.run == self.incarnation else 0]
        return replace(page, run=self.incarnation, pages=len(pages), node=self.address)

    async def scan(self, request):
        """The reply of a reducer."""
        return replace(await Scanner(self.journal).scan(request), node=self.address)

    def _now_ms(self):
        return ids.now_ms() - self.behind_ms

    async def append(self, request):
        """Store messages; each with an idempotency key under the id with which the key was used first."""
        entries = []
        stored_as = []
        conflicts = []
        keys = list(dict.fromkeys(entry.key for entry in request.messages if entry.key))
        claims = await self.journal.find_keys(keys) if keys else {}
        for place, entry in enumerate(request.messages):
            claim = claims.get(entry.key)
            if entry.key and not claim:
                claims[entry.key] = Claim(entry.id, digest(entry))
            stored_as.append(claim.message_id if claim else entry.id)
            if claim and claim.digest != digest(entry):
                conflicts.append(place)
            else:
                entries.append(entry._replace(id=stored_as[-1]))
        vector = (VectorEntry(self.incarnation, await self.store(entries)),)
        if not keys:
            stored_as = []
        return requests_and_replies.Appended(
            node=self.address, stored_as=tuple(stored_as), conflicts=tuple(conflicts), vector=vector
        )

    async def store(self, entries):
        """Commit messages as records of this node; returns the origin sequence of the last one."""
        with self.tables.changed:  # else another thread could commit a higher number first
            after, self._sequence = self._sequence, self._sequence + len(entries)
            records = tuple(Record.of(entry, number) for number, entry in enumerate(entries, after + 1))
            await self.commit(Range(self.incarnation, after, after + len(entries), records))
        return after + len(entries)

    async def commit(self, found):
        """Store records in every journal that must have them before they are acknowledged."""
        await self.journal.commit([found], None)

    async def read(self, request):
        """A page of messages."""
        seen = tuple(VectorEntry(*entry) for entry in dict(self.tables.vector).items())
        if request.search:
            return replace(await self.scan(request), vector=seen)
        if request.ids:
            entries = await self.journal.get(request.ids, request.topics)
            return requests_and_replies.Page(entries=tuple(entries), next=None, node=self.address, vector=seen)
        entries, following = await self.journal.read(
            request.after,
            request.limit,
            before=request.before,
            newest_first=request.newest_first,
            topics=request.topics,
        )
        return requests_and_replies.Page(entries=tuple(entries), next=following, node=self.address, vector=seen)

    async def readsince(self, request):
        """The messages that a position lacks."""
        with self.tables.changed:
            vector = dict(self.tables.vector)
            page = await Scanner(self.journal).since(request, vector, sorted(self.tables.nodes))
        return requests_and_replies.Arrived(**page._asdict(), node=self.address, vector=tuple(vector.items()))

    async def tail(self, request):
        """The messages that this node received after an arrival number; waits for the first one."""
        name, after = self.journal.name, request.after
        if request.journal == name:
            await asyncio.to_thread(self._wait, after)
        else:
            after = self.journal.last_arrival()
        last = max(after, self.journal.last_arrival())
        if request.prefetch:
            wanted = ReadSince(position=request.prefetch, limit=PAGE_MESSAGES, each=True, topics=request.topics)
            page = await self.readsince(wanted)
            shared = {
                key: getattr(page, key) for key in ("entries", "more", "node", "vector", "positions", "truncated")
            }
            return requests_and_replies.Tailed(journal=name, next=last, position=page.next, **shared)
        entries, reached = await self.journal.arrivals(after, min(last, after + PAGE_MESSAGES), request.topics)
        return requests_and_replies.Tailed(
            journal=name, entries=tuple(entries), next=reached, more=reached < last, node=self.address
        )

    def _wait(self, after):
        with self.tables.changed:
            self.tables.changed.wait_for(lambda: self._stopped or self.journal.last_arrival() > after, self._tail_s)


def incarnation_of(address):
    """The incarnation of the in-memory node at an address."""
    return 2 * int.from_bytes(address.encode()[-7:]) + 1


async def register_nodes(directory, addresses):
    """Register in-memory nodes, in sync with each other, at a new registry; it lists them until their leases lapse."""
    members = tuple(Member(address, incarnation_of(address), since=1, listed=True) for address in sorted(addresses))
    for address in addresses:
        await renew(directory, address, InSyncSet(1, members))


async def renew(directory, address, in_sync, *, registry=0):
    """Renew the lease of an in-memory node that serves clients; returns the reply of the registry."""
    own = incarnation_of(address)
    reply = await directory.handle(Renew(node=address, incarnation=own, registry=registry, in_sync=in_sync, ready=True))
    assert isinstance(reply, Renewed)
    return reply if reply.registry == registry else await renew(directory, address, in_sync, registry=reply.registry)
