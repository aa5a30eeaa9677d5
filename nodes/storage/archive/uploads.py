"""Makes the content of the next manifest from a snapshot of the uploader's journal."""

import heapq
import itertools
import sqlite3
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence

import pyarrow as pa
from msgspec.structs import replace

from common.protocol.content import content_bytes
from common.protocol.replication import Record
from nodes.storage import cutoffs, erasures, hours, reads, tables
from nodes.storage.archive import slots
from nodes.storage.archive.manifest import NewObject, Slot, object_name
from nodes.storage.log import Log
from nodes.storage.segments import writer
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.reader import Reader
from nodes.storage.values import Sizes, Stored, checksum_of

# Arrival numbers are local to a node. Archived ones are negative, so they precede those of every node.
FIRST_ARRIVAL = -(2**62)
SLOT_ARRIVALS = 2**20  # above the limit on `[storage] segment_records`

_NEWER = (
    """FROM incarnations CROSS JOIN {} ON origin = number WHERE incarnation = ? AND sequence > ? AND sequence <= ?"""
)


def oldest(
    log: Log, number: int, vector: Mapping[int, int], sizes: Sizes, rest: Callable[[], None]
) -> tuple[NewObject | None, dict[int, int]]:
    """Encode the oldest messages up to a vector that are not archived, as the slot of the manifest with this number.

    Returns: the object, if there are any such messages, and the vector up to which it has all of them.
    """
    local, reached = log.without_archive(), dict[int, int]()

    def of_origin(origin: int) -> Iterator[Stored]:
        yield from local.of_origin(origin, 0, vector[origin])
        reached[origin] = vector[origin]

    parts, count, size = list[pa.RecordBatch](), 0, 0
    merged = heapq.merge(*map(of_origin, vector), key=lambda stored: stored.arrival)
    while count < sizes.segment_rows and size < sizes.segment_bytes:
        step = []
        for record, origin, _ in merged:
            step.append((*record, origin, FIRST_ARRIVAL + number * SLOT_ARRIVALS + count))
            reached[origin], count, size = record.sequence, count + 1, size + content_bytes(record)
            if len(step) == sizes.step_rows or count == sizes.segment_rows or size >= sizes.segment_bytes:
                break
        if not step:
            break
        parts.append(writer.records_of(zip(*step, strict=True)))
        rest()
    if not parts:
        return None, reached
    return _encode(Slot(number, None, kept=zlib.compress(b"\1" * count)), number, parts, sizes, rest), reached


def rewritten(
    log: Log, number: int, segment: Segment, sizes: Sizes, rest: Callable[[], None]
) -> NewObject | Slot | None:
    """An archived segment without its erased and expired messages; a bare slot if none is left, None if none goes.

    A row that is hidden for another reason stays, because other nodes may have no other copy of its message.
    """
    keep, reader = bytearray(b"\1" * segment.length), log.file_reader(segment)
    hidden = [row for row, is_visible in enumerate(segment.visible()) if not is_visible]
    for start in range(0, len(hidden), sizes.step_rows):
        rows = hidden[start : start + sizes.step_rows]
        for row in itertools.compress(rows, _are_removed(log, reader.identities(rows))):
            keep[row] = 0
        rest()
    if 0 not in keep:
        return None
    slot_number, kept = slots.listed_as(log.sql, segment.name)
    if 1 not in keep:
        return Slot(slot_number, None)
    flags = iter(keep)
    slot = Slot(slot_number, None, kept=zlib.compress(bytes(was_kept and next(flags) for was_kept in kept)))
    log.segments.verify(segment.name)  # damage must not be copied under a new checksum
    parts = list(log.reader(segment._replace(mask=zlib.compress(keep))).records())
    return _encode(slot, number, parts, sizes, rest)


def removals(connection: sqlite3.Connection, after: Mapping[int, int], upto: Mapping[int, int]) -> list[Record]:
    """The erasures and cut-offs between two vectors."""
    records = []
    for bounds in _between(after, upto):
        erased = connection.execute(f"SELECT id {_NEWER.format('erasures')}", bounds).fetchall()
        records += [erasures.repeated(connection, message_id) for (message_id,) in erased]
        cut = connection.execute(f"SELECT 0, target, cutoffs.upto, bound {_NEWER.format('cutoffs')}", bounds)
        records += itertools.starmap(cutoffs.record_of, cut)
    return records


def has_erasures(log: Log, after: Mapping[int, int]) -> bool:
    """True if the journal has erasures that a vector does not cover."""
    query = f"SELECT 1 {_NEWER.format('erasures')}"
    return any(log.sql.execute(query, bounds).fetchone() for bounds in _between(after, tables.vector(log.sql)))


def twins(connection: sqlite3.Connection) -> dict[str, str]:
    """The ids that were merged into other messages, each with the id of its message."""
    return dict(connection.execute("SELECT twins.id, aliases.id FROM twins JOIN aliases USING (origin, sequence)"))


def checksums(reader: Reader) -> list[tuple[str, int]]:
    """The id and checksum of each visible row."""
    return [pair for part in reader.records() for pair in _checksums(part)]


def _between(after: Mapping[int, int], upto: Mapping[int, int]) -> Iterator[tuple[int, int, int]]:
    return ((origin, after.get(origin, 0), last) for origin, last in upto.items() if last > after.get(origin, 0))


def _are_removed(log: Log, identities: Sequence[tuple[str, int, int]]) -> list[bool]:
    """For each (id, origin, sequence): whether an erasure or a cut-off names it, and no other record keeps it."""
    unknown = reads.unknown(log, [message_id for message_id, _, _ in identities])
    erased = erasures.among(log.sql, unknown)
    cut = cutoffs.of_origins(log.sql, {origin for _, origin, _ in identities})
    return [
        message_id in erased
        or (message_id in unknown and any(sequence <= upto and message_id <= bound for upto, bound in cut[origin]))
        for message_id, origin, sequence in identities
    ]


def _checksums(records: pa.RecordBatch) -> Iterator[tuple[str, int]]:
    message_ids, texts, fields = (records[name].to_pylist() for name in ("id", "msg", "fields"))
    return zip(message_ids, map(checksum_of, message_ids, texts, fields), strict=True)


def _encode(slot: Slot, number: int, parts: list[pa.RecordBatch], sizes: Sizes, rest: Callable[[], None]) -> NewObject:
    by_hour: dict[int, hours.Sums] = {}
    for part in parts:
        for hour, messages, digest in hours.sums_of(_checksums(part)):
            _, earlier, earlier_digest = by_hour.get(hour, (hour, 0, 0))
            by_hour[hour] = hour, earlier + messages, earlier_digest + digest
        rest()
    encoded = writer.encode_all(parts, sizes.group_rows, rest)
    segment = encoded.segment._replace(name=object_name(number, encoded.data))
    return NewObject(replace(slot, segment=segment, spans=encoded.spans, hours=list(by_hour.values())), encoded.data)
