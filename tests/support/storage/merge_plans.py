"""Catalogs of segments, and limits for the plans that merge them."""

from functools import partial

from nodes.storage.log.writer import LogWriter
from nodes.storage.value_types import SegmentLimits, hour_of
from tests.support.storage.upkeep import in_memory

LIMITS = SegmentLimits(segment_rows=100, segment_bytes=10_000, large_parts=4)
NO_LARGE = LIMITS._replace(large_parts=1)
PAIRS = LIMITS._replace(large_parts=2, unmerged=2)  # A large segment is two full ones, and the newest two stay.


async def add(journal, *segments):
    """List entries, with sums that count their messages."""
    for segment in segments:
        sums = [(hour_of(segment.first_id), segment.messages, 0)]
        await journal.engine.in_transaction(partial(LogWriter.add, segment=segment, spans=[], sums=sums))


async def listing(*segments, sizes=NO_LARGE):
    """A journal that had these entries when it was opened."""
    journal = in_memory(sizes)
    await add(journal, *segments)
    for changed in journal.engine.segments.changed.values():
        changed.take()
    return journal


def names(segments):
    return {segment.name for segment in segments}
