"""Runs the background jobs of a journal, and looks at the segments that they leave."""

import asyncio
import contextlib
import itertools
import re
import sqlite3

import pyarrow as pa
import pyarrow.parquet as pq

from common.protocol.replication import Record
from nodes.storage.db import metadata_tables
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier
from nodes.storage.value_types import Range
from tests.support.nodes.journals import ORIGIN, range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.support.storage.upkeep import in_memory


@contextlib.contextmanager
def in_background(job):
    """Run a coroutine during the block. It must not end by itself."""
    task = asyncio.create_task(job)
    try:
        yield
    finally:
        was_running = task.cancel()
    assert was_running


def now_s():
    return asyncio.get_running_loop().time()


async def with_file(*ranges):
    """A journal that has sealed some ranges, and the name of its first file."""
    journal = in_memory()
    await journal.commit(ranges, None)
    await journal.engine.sealer.seal_all()
    return journal, min(journal.tables.folder.files)


@contextlib.contextmanager
def running(**options):
    """A journal in memory whose sealer and compactor run."""
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, **options)
    journal.maintenance.sealing = True
    tasks = [asyncio.create_task(job.run()) for job in (journal.engine.sealer, journal.engine.compactor)]
    yield journal
    assert all([task.cancel() for task in tasks])  # noqa: C419 (all are cancelled)


def numbers_in_files(journal):
    """The numbers of the `messages` whose texts are anywhere in the decoded files or their metadata."""
    parquets = [pq.ParquetFile(pa.BufferReader(data)) for data in journal.tables.folder.files.values()]
    text = str([(file.read().to_pydict(), file.metadata.to_dict(), file.metadata.metadata) for file in parquets])
    return set(map(int, re.findall(r"<(\d+)>", text)))


def meta(path):
    """The table `meta`."""
    with contextlib.closing(sqlite3.connect(path)) as connection:
        return metadata_tables.meta(connection)


def with_keys(entries):
    """A range in which each message has a key like those of the Python client."""
    keyed = (entry._replace(key=f"Zk3vQ8rT1mXw5LpA9cYe2Q-{n}") for n, entry in enumerate(entries))
    return Range(ORIGIN, 0, len(entries), tuple(Record.of(entry, n, 1) for n, entry in enumerate(keyed, 1)))


async def listed(journal):
    """The entries of all files, by their first ids."""
    entries = await journal.engine.in_background(lambda log: list(catalog.in_tier(log.sql, Tier.FILE)))
    return sorted(entries, key=lambda segment: segment.first_id)


async def seal_each(journal, batches):
    """Commit and seal some batches, one after the other."""
    for after, batch in zip(itertools.accumulate(map(len, batches), initial=0), batches, strict=False):
        await journal.commit([range_of(batch, after=after)], None)
        await journal.engine.sealer.seal_all()
