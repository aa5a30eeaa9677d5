"""The logging node of a host in an AlertWorld: the product's journal and queries, without threads or replication."""

import asyncio
import contextlib
import math

from msgspec.structs import replace

from common.alerts.evaluator_protocol import Match, Matched, Watched
from common.client.log_client import loop_time
from common.protocol.log_message import Message, VectorEntry
from common.protocol.read_position import Position
from common.protocol.replication import Record
from common.protocol.requests_and_replies import (
    Append,
    Appended,
    Arrived,
    Code,
    Erased,
    Failure,
    FindErased,
    Forget,
    FoundErased,
    Page,
    Ping,
    Read,
    ReadSince,
    State,
    Status,
    Tail,
    Tailed,
)
from common.query.protocol.tables import Tabulate, Tabulated
from common.topics import is_internal
from nodes.query.query_engine import Scanner
from nodes.query.reducers.table.result_pages import TablePager
from nodes.storage.value_types import ABOVE_ALL, Range
from tests.support.memory_node import without_damage_checks
from tests.support.nodes.memory import MemoryJournal, MemoryTables

BROKEN = "broken"  # a word that cannot be searched for


def completed(coroutine):
    """The result of a coroutine that never waits, like those of a journal in memory."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return stop.value
    raise AssertionError(f"{coroutine} has waited")


class ModelLog:
    """The log of one host.

    Attributes:
        records: a list for each origin. The world replicates by extending them, and the journal follows.
        step, took_ms, truncated: the records that a Match reads of each origin, and what it reports.
        table_s: how long a table query takes.
        error: why every Match and table fails.
        started_s: the end of its last outage. It counts as running while only its host's messages node is dead.
    """

    started_s = -1e6
    table_s = 0.0
    step, took_ms, truncated, error = 100_000, 1.0, False, ""

    def __init__(self, world, host, origin):
        self.world, self.host = world, host
        self.restore({}, origin)

    def restore(self, records, origin):
        """Start a new journal with these records, as a new origin."""
        self.origin, self._committed, self._answers = origin, {}, {}
        self.records = {origin: []} | {earlier: [*stored] for earlier, stored in records.items()}
        with without_damage_checks():
            self._journal = MemoryJournal(MemoryTables(), lambda: origin)
        self._journal.scan_s = math.inf  # so that the load of the machine changes no answer
        self._tables = TablePager(self.host, self._table, math.inf)

    @property
    def vector(self):
        return {origin: len(records) for origin, records in self.records.items() if records}

    @property
    def journal(self):
        """The journal with all `records`."""
        ranges = [
            Range(origin, after, upto, self.records[origin][after:])
            for origin, upto in self.vector.items()
            if upto > (after := self._committed.get(origin, 0))
        ]
        if ranges:
            completed(self._journal.commit(ranges, None))
            self._committed, self._answers = self.vector, {}
        return self._journal

    def append(self, records):
        """Store messages or records here and at the hosts that this one reaches."""
        stored = self.records[self.origin]
        for sequence, record in enumerate(records, len(stored) + 1):
            is_message = isinstance(record, Message)
            stored.append(Record.of(record, sequence) if is_message else record._replace(sequence=sequence))
        self.world.replicate()

    def end(self):
        """The position after all records."""
        return Position.of(self.vector, self.vector, recent=self.vector, active=self.vector).text()

    def between(self, *, internal=False):
        """The messages of users or of internal topics that have not been removed."""
        log = self.journal.tables.view()
        return [log.message(row) for row in log.between("", ABOVE_ALL) if is_internal(row.record.topic) == internal]

    async def handle(self, request):
        """Answer like a logging node."""
        await asyncio.sleep(0.002 + (self.table_s if isinstance(request, Tabulate) else 0))
        if any(self.vector.get(origin, 0) < upto for origin, upto in getattr(request, "session", ())):
            return Failure(code=Code.BEHIND, reason="behind")
        if isinstance(request, Ping):
            return Status(service="logging-service", state=State.READY, uptime_s=loop_time() - self.started_s)
        if isinstance(request, Append | Forget) and self.world.is_full:
            return Failure(code=Code.STARTING, reason="the disk is full")
        if isinstance(request, FindErased):
            return FoundErased(ids=tuple(filter(self.journal.erased.__contains__, request.ids)), node=self.host)
        reply = await self._answer(request)
        if self.world.missing_nodes and hasattr(request, "session"):
            reply = replace(reply, missing_nodes=self.world.missing_nodes)
        return replace(reply, node=self.host, vector=tuple(map(VectorEntry._make, self.vector.items())))

    async def _answer(self, request):
        match request:
            case Append():
                self.append(request.messages)
                reply = Appended(node="")
            case Forget():
                self.append(await self.journal.plan_forgetting(request.topic, request.position))
                reply = Erased(known=True, node="")
            case Tail():
                reply = await self._tail(request)
            case ReadSince():
                page = await self._since(request)
                reply = Arrived(**page._asdict(), node="")
            case Read() if not request.needs_scan:
                options = {name: getattr(request, name) for name in ("before", "newest_first", "topics")}
                entries, following = await self.journal.read(request.after, request.limit, **options)
                reply = Page(entries=tuple(entries), next=following, node="")
            case Match():
                results = map(self._watch, request.watches)
                reply = Matched(results=tuple(results), took_ms=self.took_ms, node="")
            case Tabulate():
                error = self._error(request.search)
                reply = Tabulated(rows=b"[]", refusal=error) if error else await self._tables.page(request)
            case Read():
                reply = await self._remembered(replace(request, ticket=0), lambda scanner: scanner.scan(request))
            case _:
                reply = await Scanner(self.journal).scan(request)
        return reply

    async def _since(self, request):
        return await self._remembered(
            replace(request, ticket=0), lambda scanner: scanner.since(request, self.vector, [*self.vector])
        )

    async def _table(self, request):
        return await self._remembered(replace(request, ticket=0, job=0), lambda scanner: scanner.table(request))

    async def _remembered(self, question, scan):
        """Scan once for each question until the journal changes, because an evaluator repeats many of them."""
        scanner, answers = Scanner(self.journal), self._answers
        if question not in answers:
            answers[question] = await scan(scanner)
        return answers[question]

    async def _tail(self, request):
        if (request.journal, request.after) == (self.journal.name, self.journal.last_arrival()):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(1):  # wait_for of Python 3.11 loses a cancellation that meets the event
                    await self.world.changed.wait()
        return Tailed(journal=self.journal.name, entries=(), next=self.journal.last_arrival(), more=False, node="")

    def _error(self, search):
        return "too costly" if search and BROKEN in repr(search) else self.error

    def _watch(self, watch):
        if error := self._error(watch.search):
            return Watched(next=watch.position, error=error)
        read, wanted = (
            Position.parse(text).vector(self.vector) for text in (watch.position, watch.until or self.end())
        )
        visible = {origin: min(upto, read.get(origin, 0) + self.step) for origin, upto in self.vector.items()}
        hidden = sum(max(min(upto, wanted.get(origin, 0)) - visible[origin], 0) for origin, upto in self.vector.items())
        (result,) = completed(Scanner(self.journal).match(Match(watches=(watch,)), visible, [*visible]))
        return replace(
            result,
            behind=result.behind + hidden,
            missing=max(result.missing - hidden, 0),
            truncated=result.truncated or self.truncated,
        )
