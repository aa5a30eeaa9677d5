"""Journals in memory that keep a few messages in rows, blocks or files, and a check of every way to read them."""

import itertools

import pytest

from common import ids
from common.protocol.replication import Record
from nodes.storage.segments.hourly_checksums import sums_of
from nodes.storage.value_types import ABOVE_ALL, Range, SegmentLimits, checksum
from tests.support.nodes.entries import bare
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.unit.nodes.storage.segments.journals import BEGIN_S, everything

SIZES = SegmentLimits(block_rows=2)  # A journal that seals stores two new messages as a block.
LAST_ID = ids.last_id(2_000 * BEGIN_S)  # above all messages

in_each_tier = pytest.mark.parametrize("tier", ["rows", "blocks", "files"])
in_rows_and_files = pytest.mark.parametrize("tier", ["rows", "files"])
_incarnations = itertools.count(1_000)


def sent(origin, *messages, after=0, term=0, arrived_ms=0):
    """A range of an origin, numbered from `after` + 1 on. It takes messages with their keys, and records."""
    records = tuple(
        item._replace(sequence=number) if isinstance(item, Record) else Record.of(item, number, term, arrived_ms)
        for number, item in enumerate(messages, after + 1)
    )
    return Range(origin, after, after + len(records), records)


def keyed(message, key="key"):
    return message._replace(key=key)


def in_topic(topic, *messages):
    return [message._replace(topic=topic) for message in messages]


def journal_on(tables, *, seals, sizes=SIZES, **options):
    """Open a journal. Its clock stands at the time of the first of `messages`."""
    journal = MemoryJournal(tables, _incarnations.__next__, sizes=sizes, clock=lambda: BEGIN_S, **options)
    journal.maintenance.sealing = seals
    return journal


async def holding(tier, *ranges, sizes=SIZES):
    """A journal with some ranges in a tier. It neither seals later commits, nor applies what they defer."""
    journal = journal_on(MemoryTables(), seals=tier != "rows", sizes=sizes)
    for part in ranges:
        await journal.commit([part], None)
        if tier == "files":
            await journal.engine.compactor.settle()
            await journal.engine.sealer.seal_all()
    return journal


def restarted(journal):
    return journal_on(journal.tables, seals=journal.maintenance.sealing, sizes=journal.engine.sizes)


def scanned_ids(snapshot, after="", before=ABOVE_ALL, **options):
    """The ids in the batches of a scan, sorted."""
    batches = (batch for portion in snapshot.portions(after, before, **options) for batch in portion.batches)
    return sorted(message_id for batch in batches for message_id in batch.ids().to_pylist())


def chunks_of(snapshot, size, *, got=None, is_exact=False):
    """The sorted ids of each chunk with which a reader by position catches up."""
    got = dict(got or {})
    chunks = []
    while stored := {origin: upto for origin, upto in snapshot.vector.items() if upto > got.get(origin, 0)}:
        chunk = snapshot.chunk(got, stored, size, is_exact=is_exact)
        assert chunk.upto, "a chunk must advance"
        chunks.append(sorted(message_id for _, batch in chunk.batches for message_id in batch.ids().to_pylist()))
        got |= chunk.upto
    return chunks


async def check_shows(journal, expected):
    """Assert that pages, scans, counts, digests and reads by position all have just these messages."""
    expected_ids = [message.id for message in expected]
    assert expected == await everything(journal)
    assert expected[::-1] == bare((await journal.read("", 100, newest_first=True)).entries)
    assert expected_ids == await journal.long_read(scanned_ids)
    assert len(expected) == await journal.short_read(lambda snapshot: snapshot.count_between("", ABOVE_ALL))
    digests = await journal.hours(0, LAST_ID)
    hours = [(hour, digest.messages, digest.digest) for hour, digest in digests.items()]
    assert sums_of((message.id, checksum(message)) for message in expected) == hours
    chunks = await journal.long_read(lambda snapshot: chunks_of(snapshot, 100))
    assert expected_ids == sorted(itertools.chain.from_iterable(chunks))


async def check_settles_to(journal, expected):
    """Let the compactor apply what commits have deferred, and then `check_shows`."""
    await journal.engine.compactor.settle()
    await check_shows(journal, expected)
