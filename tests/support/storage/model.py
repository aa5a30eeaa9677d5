"""A journal beside a model of what it must hold."""

import itertools
import json
import random
from collections import Counter

from common import ids
from common.protocol.log_message import Message, canonical
from common.protocol.read_position import BEGINNING
from common.protocol.replication import Record
from common.protocol.requests_and_replies import ReadSince
from common.query.levels.log_levels import level_of
from common.query.protocol.summary_requests import Count
from common.query.values.text_normalisation import as_text
from nodes.query.query_engine import Scanner
from nodes.storage.log.dividing_scans import portions
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS, Range, SegmentLimits, checksum, hour_of
from tests.support.nodes import matching
from tests.support.nodes.journals import check_journal, commit_own, expire, packed_range
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.nodes.runs import divided_sets, merge_to_the_end, service_fields, strings_in, with_wrong_sums

NOW_MS = 497_000 * HOUR_MS
ORIGINS = (11, 12, 2**63 - 1)
TEXTS = ["", "plain", "ERROR: x", "nul\0after", 'a,"b":', "ends,", "\\", "é😀\u2028", "two\nlines", "1", "warn"]
VALUES = [*TEXTS, 1, 1.0, -0.0, 1e30, 2**70, True, False]
NAMES = ["level", "Level", "id", "msg", "time", "overflow", "a", "a.b", "", "n\0", 'q"', "é"]
SIZES = SegmentLimits(segment_rows=24, group_rows=9, step_rows=7, block_rows=3, large_parts=3, runs=4, unmerged=1)


class Model:
    """A journal, and the list of (origin, record) that it should have, in the order of their arrival.

    Attributes:
        erased: the ids of the erased messages. Some messages have their id as the value of a field.
        sets: the large segments with several runs that an operation has left.
    """

    comparable = list  # makes two reads by position comparable

    def __init__(self, seed, sizes):
        self.rng, self.sizes, self.tables = random.Random(seed), sizes, MemoryTables()
        self.records, self.claims, self.gone = [], {}, []
        self.erased, self.sets = set(), set()
        self.numbers, self.now_ms = itertools.count(100), NOW_MS
        self.open()

    def open(self):
        self.journal = MemoryJournal(self.tables, self.numbers.__next__, sizes=self.sizes, clock=lambda: NOW_MS / 1_000)
        self.journal.maintenance.sealing = True

    def new_record(self, ms, **more_fields):
        rng = self.rng
        fields = {name: rng.choice(VALUES) for name in rng.sample(NAMES, rng.randrange(4))} | more_fields
        key = rng.choice([None, f"k{next(self.numbers)}"])
        message_id = ids.id_at(ms * 1_000_000, rng.getrandbits(60))
        fields |= service_fields(message_id)
        return Record(0, message_id, rng.choice(TEXTS), key, 1 if key else 0, canonical(fields) if fields else "")

    async def commit(self, records):
        origin = self.rng.choice(ORIGINS)
        after = self.tables.vector.get(origin, 0)
        records = tuple(record._replace(sequence=number) for number, record in enumerate(records, after + 1))
        part = Range(origin, after, after + len(records), records)
        if records and not any(record.key for record in records):
            part = packed_range([Message(r.id, r.msg, r.fields) for r in records], origin=origin, after=after)
        await self.journal.commit([part], None)
        self.records += [(origin, record) for record in records]
        self.claims |= {record.key: (record.id, record) for record in records if record.key}

    def some(self, count):
        return [record for _, record in self.rng.sample(self.records, min(count, len(self.records)))]

    def remove(self, is_removed):
        self.gone += [record.id for _, record in self.records if is_removed(record.id)]
        self.records = [pair for pair in self.records if not is_removed(pair[1].id)]

    # Operations

    async def append(self):
        self.now_ms += self.rng.randrange(HOUR_MS // 4)
        await self.commit([self.new_record(self.now_ms + n) for n in range(self.rng.randint(1, 15))])

    async def append_history(self):
        """Append as many messages as a large segment has."""
        count, first_ms = self.sizes.large_parts * self.sizes.segment_rows, self.now_ms + 1_000
        self.now_ms += HOUR_MS
        await self.commit([self.new_record(first_ms + n * HOUR_MS // count) for n in range(count)])

    async def back_date(self):
        await self.commit([self.new_record(self.rng.randint(NOW_MS - HOUR_MS, self.now_ms)) for _ in range(8)])

    async def append_packed(self):
        records = [self.new_record(self.now_ms - self.rng.randrange(HOUR_MS)) for _ in range(6)]
        await self.commit([record._replace(key=None, term=0) for record in records])

    async def repeat(self):
        await self.commit(self.some(3))

    async def erase(self):
        for record in self.some(2):
            await commit_own(self.journal, await self.journal.plan_erasure(record.id))
            self.remove(record.id.__eq__)
            self.erased.add(record.id)
            self.claims |= {record.key: (record.id, None)} if record.key else {}

    async def expire(self):
        until = min((record.id for record in self.some(5)), default=ids.first_id(0))
        await expire(self.journal, until)
        self.remove(until.__ge__)

    async def decide(self):
        """Commit a cut-off, and leave it pending."""
        until = min((record.id for record in self.some(5)), default=ids.first_id(0))
        await commit_own(self.journal, await self.journal.plan_cutoffs(until))
        self.remove(until.__ge__)

    async def seal(self):
        await self.journal.engine.sealer.seal()

    async def merge(self):
        await self.journal.engine.compactor.merge(eager=True)

    async def merge_all(self):
        await merge_to_the_end(self.journal, eager=self.rng.random() < 0.5)

    async def compact(self):
        """Merge all into large segments. No file keeps an erased value."""
        await self.settle()
        await self.journal.engine.sealer.seal_all()
        await merge_to_the_end(self.journal, eager=True)
        await self.journal.engine.compactor.compact()
        assert all(self.erased.isdisjoint(strings_in(data)) for data in self.tables.folder.files.values())

    async def rewrite(self):
        await self.journal.engine.compactor.rewrite()

    async def restart(self):
        self.open()

    # Comparisons

    async def settle(self):
        await self.journal.engine.compactor.settle()

    async def compare(self):
        """Reads are right before and after the compactor has settled what commits have deferred."""
        await self.compare_reads()
        await self.settle()
        arrived = await self.compare_reads()
        assert len(arrived) == (await self.journal.size()).messages
        await self.compare_arrivals(arrived)
        await check_journal(self.journal)
        assert not self.journal.engine.segments.damaged
        assert [] == await self.journal.engine.in_background(with_wrong_sums)

    async def do(self, operation):
        await getattr(self, operation)()
        self.sets |= divided_sets(await self.journal.engine.in_background(sealed_names))

    async def compare_reads(self):
        arrived = list(dict.fromkeys(Message(r.id, r.msg, r.fields) for _, r in self.records))
        await self.compare_lookups(sorted(arrived))
        await self.compare_sequences(arrived)
        bounds = sorted(record.id for record in self.some(2))
        for (after, before), reverse in itertools.product(
            [("", ABOVE_ALL), *itertools.pairwise(bounds)], (False, True)
        ):
            expected = sorted((message for message in arrived if after < message.id < before), reverse=reverse)
            assert expected == await self.pages(after, before, reverse)
            assert expected == await self.scan(after, before, reverse)
        return arrived

    async def compare_lookups(self, messages):
        journal, unknown = self.journal, Message(ids.first_id(NOW_MS), "x")
        assert messages == await journal.get([*self.gone, *(message.id for message in messages)])
        assert [unknown] == await journal.lacking([*messages, unknown])
        counted = await Scanner(journal).scan(Count(step_ms=HOUR_MS))
        assert Counter(hour_of(message.id) for message in messages) == {
            step.begin_ms // HOUR_MS: step.messages for step in counted.steps
        }
        assert (messages[-8].id if len(messages) > 7 else "") == await journal.newest_bound(7)
        assert (len(messages), messages[-1].id if messages else "") == await journal.total()
        claims = await journal.find_keys([*self.claims, "k"])
        assert self.claims.keys() == claims.keys()
        for key, (message_id, record) in self.claims.items():
            assert message_id == claims[key].message_id
            assert claims[key].matches(record) if record else not claims[key].digest
        until, counts, crcs = self.rng.choice([*messages, unknown]).id, Counter(), Counter()
        for message in (message for message in messages if message.id <= until):
            counts[hour_of(message.id)] += 1
            crcs[hour_of(message.id)] += checksum(message)
        assert {hour: (hour, counts[hour], crcs[hour]) for hour in counts} == await journal.hours(0, until)

    async def compare_arrivals(self, arrived):
        assert arrived == (await self.journal.arrivals(0, self.journal.last_arrival()))[0]

    async def compare_sequences(self, arrived):
        journal, vector = self.journal, self.tables.vector
        for origin in vector.keys() & ORIGINS:
            after = self.rng.randint(0, vector[origin] // 2)
            loaded = await journal.load(origin, after, vector[origin])
            expected = [record for of, record in self.records if of == origin and record.sequence > after]
            assert expected == [record for record in loaded.records if record.term >= 0]
        read, position, more, positions = [], BEGINNING, True, [BEGINNING]
        while more:
            page = await Scanner(journal).since(ReadSince(position=position, limit=self.rng.randint(1, 60)), vector, [])
            read, position, more = read + page.entries, page.next, page.more
            positions.append(position)
        assert self.comparable(arrived) == self.comparable(read)
        watches = [matching.watch_of(query, positions[0], step_ms=HOUR_MS) for query in ("plain", "level>=warn")]
        await matching.compare(journal, vector, [*watches, matching.watch_of("", positions[len(positions) // 2])])

    async def pages(self, after, before, reverse):
        read, cursor = [], ""
        while cursor is not None:
            page, cursor = await self.journal.read(after, self.rng.randint(1, 80), before=before, newest_first=reverse)
            read += page
            after, before = (after, cursor) if reverse else (cursor, before)
        return read

    async def scan(self, after, before, reverse):
        def read(log):
            ranges = portions(log, after, before, newest_first=reverse, cost=self.rng.choice([1, 8, 20_000]))
            parts = ([message for batch in portion.batches for message in checked(batch)] for portion in ranges)
            return [message for part in parts for message in sorted(part, reverse=reverse)]

        return await self.journal.engine.in_background(read)


def sealed_names(log):
    return [segment.name for tier in SEALED for segment in catalog.in_tier(log.sql, tier)]


def checked(batch):
    """The messages of a batch, after comparing them with its columns."""
    messages = batch.messages(list(range(len(batch))))
    fields = [json.loads(message.fields or "{}") for message in messages]
    columns = (batch.ids(), batch.times(), batch.texts(), batch.levels())
    assert list(zip(*(column.to_pylist() for column in columns), strict=True)) == [
        (m.id, ids.time_ms(m.id), m.msg, level_of(m.msg, f) or None) for m, f in zip(messages, fields, strict=True)
    ]
    cells = set(zip(*(array.to_pylist() for array in batch.overflow()), strict=True))
    for name in batch.columns:
        pairs = enumerate(zip(batch.field(name).to_pylist(), batch.is_text(name).to_pylist(), strict=True))
        cells |= {(row, name, *pair) for row, pair in pairs if pair[0] is not None}
    assert cells == {(row, k, as_text(v), isinstance(v, str)) for row, f in enumerate(fields) for k, v in f.items()}
    return messages
