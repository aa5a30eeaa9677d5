"""The catalog of a log that is too long to write. The rows of its segments must not be read."""

import itertools

from common import ids
from common.protocol.replication import Record
from nodes.storage.db import metadata_tables
from nodes.storage.db.schema import INDEX_VERSION
from nodes.storage.segments import catalog, writer
from nodes.storage.segments.catalog import IN_SET, Segment, Span
from nodes.storage.segments.parquet.columns import records_of
from nodes.storage.value_types import DEFAULT_LIMITS, HOUR_MS, RECORD_COLUMNS, Range

ORIGIN = 77
RUNS = 8  # of a large segment


def _short_file():
    lists = {name: [value] for name, value in zip(RECORD_COLUMNS, Record(1, ids.first_id(0), "x"), strict=True)}
    return writer.encode(records_of(lists | {"origin": [ORIGIN], "arrival": [1]}), DEFAULT_LIMITS, lambda: None)


_SHORT_FILE = _short_file()
CONTENT = _SHORT_FILE.data  # ends each file, because a node reads the footers of its newest files unasked


def entries(count, rows, until_ms, *, runs=RUNS):
    """The segment, spans and sums of each file of `count` segments, each with the messages of an hour.

    A segment of `rows` messages is a set of equal runs. With one run, it is a normal segment.
    """
    suffix, length = f"{catalog.hash_of(CONTENT)}.parquet", rows // runs
    for number, run in itertools.product(range(count), range(runs)):
        first_ms, after = until_ms - (count - number) * HOUR_MS, number * rows
        in_set = f"{IN_SET}{number:012x}" if runs > 1 else ""
        start = f"{after + run + 1:012}"
        segment = Segment(
            name=f"{start}{in_set}-{suffix}",
            size_bytes=len(CONTENT),
            footer_crc=_SHORT_FILE.segment.footer_crc,
            length=length,
            content_bytes=287 * length,
            first_id=ids.first_id(first_ms + run),
            last_id=ids.last_id(first_ms + HOUR_MS - runs + run),
            first_arrival=after + run + 1,
            last_arrival=after + rows - runs + run + 1,
            first_key="",
            last_key="",
            keyed=0,
            last_key_ms=0,
            messages=length,
            has_claims=True,
            has_index=INDEX_VERSION,
        )
        yield segment, [Span(ORIGIN, after, after + rows)], [(first_ms // HOUR_MS, length, length)]


async def list_files(journal, listed):
    """Give an empty journal some `entries`. The caller provides the files."""
    total = sum(segment.length for segment, _, _ in listed)

    def add(log):
        for entry in listed:
            log.add(*entry)
        change = journal.engine.cache.new_change()
        change.last_arrival = metadata_tables.draw_arrivals(log.sql, total)[-1]
        metadata_tables.raise_meta_number(log.sql, metadata_tables.RECENT_AFTER, total)
        return change

    await journal.commit([Range(ORIGIN, 0, total, ())], None)
    await journal.engine.in_transaction(add)
