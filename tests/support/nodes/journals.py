"""SQLite journals in files, and records for them."""

import sqlite3
from contextlib import closing
from functools import partial

from pyarrow import parquet

from common.ids import new_id
from common.protocol.log_message import Message
from common.protocol.packed_batch import Packed
from common.protocol.replication import PackedRecords, Record
from common.protocol.requests_and_replies import Read
from nodes.query.query_engine import Scanner
from nodes.storage import recovery
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.maintenance.size_limit_cutoff import ExcessSearch
from nodes.storage.segments.catalog import is_intact
from nodes.storage.transaction_runner import SHORT_S
from nodes.storage.value_types import Matches, Range
from tests.support.nodes.entries import bare

ORIGIN = 11  # the incarnation of the records that tests commit


def opened(path, address="a:1", *, short_s=SHORT_S):
    """The journal of the node at an address, closed at the end of the block."""
    return closing(SqliteJournal(path, "test", address, short_s=short_s))


def numbered_entries(count, text="text"):
    """New messages, whose texts begin with their numbers from 0 on."""
    return [Message(new_id(), f"{number} {text}") for number in range(count)]


async def messages_in(journal, after="", limit=1_000, **bounds):
    """The messages of a page of a journal, without the nodes that accepted them."""
    return bare((await journal.read(after, limit, **bounds)).entries)


async def claim_of_key(journal, key):
    return (await journal.find_keys([key])).get(key)


async def check_journal(journal):
    """Run both checks for damage that a node runs in the background."""
    await journal.repairs.verify()
    await journal.maintenance.check_database()


def range_of(entries, *, origin=ORIGIN, after=0, key=None):
    """The messages as records of an origin, numbered from `after` + 1 on."""
    records = tuple(Record.of(entry._replace(key=key or ""), number) for number, entry in enumerate(entries, after + 1))
    return Range(origin, after, after + len(records), records)


def packed_of(entries):
    """At least one message as a packed batch."""
    return Packed.of(*list(zip(*entries, strict=True))[:3])


def packed_range(entries, *, origin=ORIGIN, after=0):
    """Like `range_of`, but packed."""
    return Range(origin, after, after + len(entries), PackedRecords(after + 1, packed_of(entries)))


async def commit_own(journal, records):
    """Number prepared records in a new incarnation, and commit them; returns their range."""
    numbered = tuple(record._replace(sequence=number) for number, record in enumerate(records, 1))
    made = Range(await journal.new_incarnation(), 0, len(numbered), numbered)
    await journal.commit([made], None)
    return made


async def expire(journal, until, *, above_bytes=0):
    """Apply retention to one journal; returns the number of removed messages."""
    before = (await journal.size()).messages
    if above_bytes:
        search = partial(ExcessSearch, journal=journal.engine, topic="", limit_bytes=above_bytes, tolerance_bytes=0)
        until = min(
            until,
            await (await journal.engine.in_background(partial(search, seals=journal.maintenance.sealing))).bound(),
        )
    while cutoffs := await journal.plan_cutoffs(until):
        await commit_own(journal, cutoffs)
        await journal.engine.compactor.settle()
    return before - (await journal.size()).messages


def execute(path, *statements):
    """Change a database file through a connection of its own."""
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        for statement in statements:
            connection.execute(statement)


def is_whole(path):
    """True if every segment that a journal lists has an intact file."""
    try:
        return all(
            is_intact(name, (segments_of(path) / name).read_bytes()) for name in recovery.manifest_of(path).segments
        )
    except FileNotFoundError:
        return False


def sealed_texts(path):
    """The texts in all segment files of a journal, hidden ones included; None if a file was replaced meanwhile."""
    try:
        files = segments_of(path).glob("*.parquet")
        return [text for file in files for text in parquet.ParquetFile(file).read(["msg"])["msg"].to_pylist()]
    except FileNotFoundError:
        return None


async def search_page(journal, after, limit, **options):
    """Like `journal.read`, with a `search`."""
    page = await Scanner(journal).scan(Read(after=after, limit=limit, **options))
    return Matches(list(page.entries), page.next)
