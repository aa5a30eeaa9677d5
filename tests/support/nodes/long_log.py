"""The catalog and the manifests of a log that is too long to write. Its segments must not be read."""

import zlib

from common import ids
from nodes.storage.archive.manifest import SLOTS, ArchiveManifest, Head, Slot
from nodes.storage.db import tables
from nodes.storage.db.schema import INDEX_VERSION
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Segment, Span
from nodes.storage.values import HOUR_MS, Range

ORIGIN = 77
CONTENT = bytes(1_000)  # of each file


def entries(count, rows, until_ms, *, step_ms=HOUR_MS, content=CONTENT, is_archived=False):
    """The segment, spans and sums of `count` files or objects, each with the messages of `step_ms`."""
    suffix = f"{catalog.hash_of(content)}.parquet"
    for number in range(count):
        first_ms, after = until_ms - (count - number) * step_ms, number * rows
        name = f"{HISTORY}/{number + 1:012}_000000000000-{suffix}" if is_archived else f"{after + 1:012}-{suffix}"
        arrival = after - (2**62 if is_archived else 0)
        bounds = ids.first_id(first_ms), ids.last_id(first_ms + step_ms - 1), arrival + 1, arrival + rows
        segment = Segment(
            name,
            len(content),
            0,
            rows,
            287 * rows,
            *bounds,
            "",
            "",
            0,
            0,
            rows,
            has_claims=True,
            has_index=INDEX_VERSION,
        )
        yield segment, [Span(ORIGIN, after, after + rows)], [(first_ms // HOUR_MS, rows, rows)]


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
    """A manifest for each of some archived `entries`."""
    for number, (segment, spans, sums) in enumerate(listed, 1):
        vector = {ORIGIN: spans[0].upto}
        slot = Slot(number * SLOTS, segment, spans, sums, kept=zlib.compress(b"\1"))
        yield ArchiveManifest(cluster=cluster, head=Head(number, f"{number:016}", vector, vector), slots=[slot])
