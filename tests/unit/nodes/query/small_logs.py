"""Messages, requests and a journal in memory, for the tests of this folder."""

import itertools
import math

from common import ids
from common.alerts.evaluator_protocol import Match
from common.protocol.log_message import Message, canonical
from common.protocol.read_position import EPOCH_S, NOW, draw_incarnation
from common.protocol.requests_and_replies import ReadSince
from common.query.protocol.search import encoded_search
from common.query.protocol.tables import Answer, Tabulate, encoded_plan
from common.query.syntax.parser import parse, parse_table
from nodes.query import shortcuts
from nodes.query.query_engine import Scanner
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources.memory import DEFAULT_MEMORY
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.resources.spill import Workspace
from nodes.query.scan.loop import Scan
from nodes.storage.value_types import ABOVE_ALL, Range, SegmentLimits
from tests.support.nodes.journals import packed_range, range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables

NOW_MS = 1_800_000_000_000  # a whole hour
ORIGINS = [draw_incarnation((), EPOCH_S + number + 1) for number in range(40)]
NUMBERS = itertools.count()

shortcuts.load()  # for the tests that bypass the scanner


class Node:
    """A journal in memory that numbers what it is given."""

    def __init__(self, **sizes):
        self.tables = MemoryTables()
        self.journal = MemoryJournal(self.tables, itertools.count(100).__next__, sizes=SegmentLimits(**sizes))
        self.journal.maintenance.sealing, self.journal.scan_s = True, 60

    @property
    def vector(self):
        return dict(self.tables.vector)

    async def add(self, messages, origin=ORIGINS[0], *, is_packed=False):
        after = self.vector.get(origin, 0)
        await self.journal.commit(
            [(packed_range if is_packed else range_of)(messages, origin=origin, after=after)], None
        )

    async def add_sealed(self, messages):
        await self.add(messages)
        await self.journal.engine.sealer.seal_all()

    async def remove(self, cutoffs):
        after = self.vector.get(ORIGINS[-1], 0)
        records = tuple(record._replace(sequence=number) for number, record in enumerate(cutoffs, after + 1))
        await self.journal.commit([Range(ORIGINS[-1], after, after + len(records), records)], None)

    async def now(self, live=()):
        return (await Scanner(self.journal).since(ReadSince(position=NOW, limit=1), self.vector, live)).next

    async def since(self, position="", limit=100, **options):
        return await Scanner(self.journal).since(ReadSince(position=position, limit=limit, **options), self.vector, [])

    async def scan(self, request):
        return await Scanner(self.journal).scan(request)

    async def table(self, query, **options):
        return Answer(await Scanner(self.journal).table(table_request(query, **options)))

    async def match(self, *watches):
        return await Scanner(self.journal).match(Match(watches=watches), self.vector, [])


def message(text="text", topic="", ms=NOW_MS, **fields):
    """A new message of some time."""
    return Message(ids.id_at(ms * 1_000_000, next(NUMBERS)), text, canonical(fields) if fields else "", topic=topic)


def search_of(query):
    return encoded_search(parse(query, has_topics=True))


def table_request(query, step_ms=0, **options):
    table = parse_table(query, step_ms=step_ms)
    return Tabulate(plan=encoded_plan(table.plan), search=encoded_search(table.search), **options)


def reducer_of(request, memory=DEFAULT_MEMORY):
    """The reducer of a scan or a table, without a deadline."""
    limits = ScanLimits(math.inf, memory=memory)
    if isinstance(request, Tabulate):
        return TableReducer(request, limits, Workspace(memory))
    return Scan.of(request, limits, None).reducer


async def indexed_batch(messages):
    """Some messages as the one part of a file with an index."""
    node = Node(indexed_rows=0)
    await node.add_sealed(messages)
    [batch] = await node.journal.long_read(
        lambda snapshot: [
            batch for portion in snapshot.portions("", ABOVE_ALL, reads_all=True) for batch in portion.batches
        ]
    )
    assert batch.is_whole_part
    return batch
