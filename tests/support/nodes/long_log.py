"""The catalog and the manifests of a log that is too long to write. The rows of its segments must not be read."""

import itertools
import zlib

from common import ids
from common.protocol.replication import Record
from nodes.storage.archive.manifest import SLOTS, ArchiveManifest, Head, Slot
from nodes.storage.db import tables
from nodes.storage.db.schema import INDEX_VERSION
from nodes.storage.segments import catalog, writer
from nodes.storage.segments.catalog import HISTORY, IN_SET, Segment, Span
from nodes.storage.segments.parquet.columns import records_of
from nodes.storage.values import DEFAULT_LIMITS, HOUR_MS, RECORD_COLUMNS, Range

ORIGIN = 77
RUNS = 8  # of a large segment


def _short_file():
    lists = {name: [value] for name, value in zip(RECORD_COLUMNS, Record(1, ids.first_id(0), "x"), strict=True)}
    return writer.encode(records_of(lists | {"origin": [ORIGIN], "arrival": [1]}), DEFAULT_LIMITS, lambda: None)


_SHORT_FILE = _short_file()
CONTENT = _SHORT_FILE.data  # ends each file, because a node reads the footers of its newest files unasked


def entries(count, rows, until_ms, *, runs=RUNS, step_ms=HOUR_MS, content=CONTENT, is_archived=False):
    """The segment, spans and sums of each file or object of `count` segments, each with the messages of `step_ms`.

    A segment of `rows` messages is a set of equal runs. With one run, it is a normal segment.
    """
    suffix, length = f"{catalog.hash_of(content)}.parquet", rows // runs
    for number, run in itertools.product(range(count), range(runs)):
        first_ms, after = until_ms - (count - number) * step_ms, number * rows
        in_set = f"{IN_SET}{number:012x}" if runs > 1 else ""
        start = f"{HISTORY}/{number + 1:012}_{run:04x}00000000" if is_archived else f"{after + run + 1:012}"
        arrival = after - (2**62 if is_archived else 0)
        segment = Segment(
            name=f"{start}{in_set}-{suffix}",
            size_bytes=len(content),
            footer_crc=_SHORT_FILE.segment.footer_crc,
            length=length,
            content_bytes=287 * length,
            first_id=ids.first_id(first_ms + run),
            last_id=ids.last_id(first_ms + step_ms - runs + run),
            first_arrival=arrival + run + 1,
            last_arrival=arrival + rows - runs + run + 1,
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
        change.last_arrival = tables.draw_arrivals(log.sql, total)[-1]
        tables.raise_meta_number(log.sql, tables.RECENT_AFTER, total)
        return change

    await journal.commit([Range(ORIGIN, 0, total, ())], None)
    await journal.engine.in_transaction(add)


def manifests(cluster, listed):
    """A manifest for each segment of some archived `entries`."""
    kept = zlib.compress(b"\1")
    for number, (upto, files) in enumerate(itertools.groupby(listed, lambda entry: entry[1][0].upto), 1):
        slots = [Slot(number * SLOTS + index, *entry, kept=kept) for index, entry in enumerate(files)]
        head = Head(number, f"{number:016}", {ORIGIN: upto}, {ORIGIN: upto})
        yield ArchiveManifest(cluster=cluster, head=head, slots=slots)
