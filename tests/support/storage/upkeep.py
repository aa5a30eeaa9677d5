"""A small log in two segments, which can lose a file."""

import itertools

from nodes.storage.value_types import SegmentLimits
from tests.support.nodes.journals import range_of
from tests.support.nodes.memory import MemoryJournal, MemoryTables
from tests.unit.nodes.storage.segments.journals import messages

ENTRIES = messages(12)
IDS = [message.id for message in ENTRIES]
SIZES = SegmentLimits(segment_rows=4, block_rows=3, large_parts=2)


def in_memory(sizes=SIZES):
    journal = MemoryJournal(MemoryTables(), itertools.count(100).__next__, sizes=sizes)
    journal.maintenance.sealing = True
    return journal


async def with_two_files(entries=ENTRIES):
    """A journal with eight messages, and the names of its files, the older first."""
    journal = in_memory()
    for after in (0, 4):
        await journal.commit([range_of(entries[after : after + 4], after=after)], None)
        await journal.engine.sealer.seal_all()
    return journal, sorted(journal.tables.folder.files)


def lose(journal, name):
    """Delete a file, and return a journal that has been opened since, so that nothing of it is cached."""
    del journal.tables.folder.files[name]
    reopened = MemoryJournal(journal.tables, itertools.count(200).__next__, sizes=SIZES)
    reopened.maintenance.sealing = True
    return reopened
