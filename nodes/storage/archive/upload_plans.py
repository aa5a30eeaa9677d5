"""Decides what the next upload to the archive contains, and encodes its objects, from a snapshot of the journal.

A *vector* maps each origin (a run of a node that accepts messages) to a sequence number, and *covers* the records up to
those numbers. A *span* is a range of one origin's sequence numbers. The archive has all messages that its vector
covers, so an upload advances that vector. The uploader then lists the new objects in the *slots* of the next manifest.
"""

import heapq
import itertools
import sqlite3
import zlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, cast

import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from common.protocol.replication import Record
from nodes.storage.archive import recent_messages_file
from nodes.storage.archive.manifest import SLOTS, Head, NewObject, Slot, merged, object_name
from nodes.storage.db.schema import CUTOFF_COLUMNS
from nodes.storage.log import messages_still_in_sqlite, pending_removals, tombstones
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction import write_surviving_rows
from nodes.storage.maintenance.compaction.merge_policy import FAN_IN, Merge
from nodes.storage.segments import catalog
from nodes.storage.segments.arrow import sorting_and_splitting
from nodes.storage.segments.catalog import Segment, Span, Tier
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.reader_interface import Probe, Reader
from nodes.storage.value_types import ABOVE_ALL, Cutoff, SegmentLimits
from nodes.storage.write import erasures, retention

# Arrival numbers are local to a node. Archived ones are negative, so they precede those of every node.
FIRST_ARRIVAL = -(2**62)
UPLOAD_ARRIVALS = 2**20  # Each upload has this many arrival numbers, more than `[storage] segment_records` can be.

_CUTOFFS = f"""SELECT 0, {CUTOFF_COLUMNS} FROM incarnations CROSS JOIN cutoffs ON origin = number
    WHERE incarnation = ? AND sequence > ? AND sequence <= ?"""  # noqa: S608 (a constant)


class UploadPlan(NamedTuple):
    """What one upload stores.

    Attributes:
        readers: show the local messages that go into objects.
        vector: the archive's version vector after the upload.
        spooled: the records of the new spool.
    """

    readers: list[FileReader]
    vector: dict[int, int]
    spooled: recent_messages_file.Spooled


def oldest(
    log: Log,
    head: Head,
    settled: Mapping[int, int],
    limits: SegmentLimits,
    quiet: Collection[str],
    *,
    spooled: recent_messages_file.Spooled,
    only_full: bool,
    left_out: Collection[str] = (),
    unadopted: Sequence[Slot] = (),
    spools_unresolved: bool = False,
) -> UploadPlan | None:
    """Plan the next upload: the oldest messages beyond the archive's vector, about FAN_IN segments at most.

    The plan also has older records that this node holds outside the objects: spooled ones, and those of messages that
    changed after their upload. Returns None if no object is due.

    Args:
        log: the uploader's journal, which has adopted all objects but the `unadopted` ones.
        head: of the archive.
        settled: the confirmed records.
        limits: the size of a segment.
        quiet: the topics that go into the spool. The plan ends before the first unsealed message of the others.
        spooled: records of the present spool; see `recent_messages_file.collect`.
        only_full: return None if everything that can be uploaded would not fill half a segment.
        left_out: the names of damaged files. Once repaired, they are older records outside the objects.
        unadopted: objects whose messages are still in local files, and must not be uploaded again.
        spools_unresolved: rows that cannot be sealed yet go into the spool, unless they exceed a segment.
    """
    files = [
        (file, catalog.spans(log.sql, file.name))
        for file in catalog.in_tier(log.sql, Tier.FILE)
        if file.messages and file.topic not in quiet and file.name not in left_out
    ]

    # Unresolved rows may be duplicates of sealed messages. While a damaged segment prevents that check they cannot be
    # sealed, and would hold up the archive unless they are spooled.
    spools_unresolved = spools_unresolved and messages_still_in_sqlite.unresolved_rows_fit_segment(log, limits)

    ceiling = _highest_uploadable(log, head, settled, quiet, spools_unresolved=spools_unresolved)
    highest_vector = merged(head.vector, ceiling)

    max_rows = _max_upload_rows(log, limits)
    # Nothing is removed here. A Cutoff only describes the records that an unadopted object already has.
    archived = [
        Cutoff(span.origin, span.upto, slot.segment.last_id, slot.segment.topic)
        for slot in unadopted
        if slot.segment
        for span in slot.spans
    ]

    # Advance the vector until it covers a message. A step covers none if all of its records were erased or expired.
    vector = head.vector
    while True:
        vector = _advanced(vector, ceiling, files, max_rows)
        readers = _readers_up_to(log, files, archived, vector)
        if readers:
            break
        if vector == highest_vector:
            return None

    # An upload that has all there is, and is small, may wait for more.
    if only_full and vector == highest_vector and _is_under_half_a_segment(readers, limits):
        return None

    # The upload also replaces the spool, if there is one or one is needed now.
    new_spool: recent_messages_file.Spooled = {}
    if quiet or head.spool or spools_unresolved:
        new_spool = recent_messages_file.collect(log, vector, lambda topic: topic in quiet, spooled, left_out)
    return UploadPlan(readers, vector, new_spool)


def _highest_uploadable(
    log: Log, head: Head, confirmed: Mapping[int, int], quiet_topics: Collection[str], *, spools_unresolved: bool
) -> dict[int, int]:
    """Return the highest sequence number of each origin that an upload may include.

    The archive must have no gaps. So an upload ends at the last record that the replicas have confirmed, or before the
    first one that is still in SQLite. If 100 is confirmed and 81 is in SQLite, the result is 80.

    Messages in SQLite do not hold it up if they go into the *spool*, an extra file that is uploaded too. Those of the
    `quiet_topics` do, and with `spools_unresolved` also the rows that still await their check for duplicates.
    """
    busy_topics = log.narrowed(lambda topic: topic not in quiet_topics)
    first_unsealed = messages_still_in_sqlite.first_sequences(busy_topics, head.vector, only_resolved=spools_unresolved)
    highest = dict(confirmed)
    for origin, last_confirmed in confirmed.items():
        if origin in first_unsealed:
            highest[origin] = min(last_confirmed, first_unsealed[origin] - 1)
    return highest


def _max_upload_rows(log: Log, limits: SegmentLimits) -> int:
    """Return the most rows that one upload may have, which is as many as fill FAN_IN segments.

    A segment is full at its limit on rows or on bytes. The bytes are converted to rows by the mean size of the messages
    in the local files.
    """
    totals = catalog.totals(log.sql, Tier.FILE)
    rows_by_size = limits.segment_bytes * totals.messages // max(totals.content_bytes, 1)
    return max(FAN_IN * min(limits.segment_rows, rows_by_size), 1)


def _is_under_half_a_segment(readers: Iterable[FileReader], limits: SegmentLimits) -> bool:
    """Check whether the visible messages of `readers` fill less than half a segment, both in rows and in bytes.

    An upload that is so small may wait for more messages.
    """
    files = [reader.segment for reader in readers]
    rows = sum(file.messages for file in files)
    # `share` scales a file's total down to the fraction of its rows that are visible.
    content_bytes = sum(file.share(file.content_bytes) for file in files)
    return 2 * rows < limits.segment_rows and 2 * content_bytes < limits.segment_bytes


def _readers_up_to(
    log: Log, files: Iterable[tuple[Segment, list[Span]]], already_archived: Sequence[Cutoff], vector: Mapping[int, int]
) -> list[FileReader]:
    """Open local files for an upload, and return readers that show only the messages to upload.

    Those are the messages up to the sequence number that `vector` has for their origin, except for the ones that are
    `already_archived`. A file with no such message gets no reader. Each file comes with its
    spans: the ranges (after, upto] of the sequence numbers that it has of each origin.
    """
    readers = []
    for file, spans in files:
        begins_within_vector = any(span.after < vector.get(span.origin, 0) for span in spans)
        if not begins_within_vector or log.pending.has_expired(file):
            continue
        # The archive must have every record up to `vector`, including one whose id has since arrived again in SQLite.
        reader = cast("FileReader", log.reader(file, with_duplicates=True))
        ends_beyond_vector = any(span.upto > vector.get(span.origin, 0) for span in spans)
        if ends_beyond_vector:  # Hide the rows that are too new. A mask says which rows are visible.
            mask = _mask_within(reader, file, spans, vector)
            reader = reader.showing(file.showing(mask))

        # Hide the rows that an object has already.
        archived_rows: list[int] = []
        for cutoff in already_archived:
            if cutoff.topic == file.topic:
                archived_rows.extend(reader.covered(cutoff))
        if archived_rows:
            reader = reader.showing(reader.segment.hiding(archived_rows))
        if reader.segment.messages:
            readers.append(reader)
    return readers


def _mask_within(reader: FileReader, file: Segment, spans: Iterable[Span], vector: Mapping[int, int]) -> bytearray:
    """Return one byte for each row of a file: 1 if `reader` shows the row and `vector` covers it, otherwise 0."""
    mask = bytearray(file.length)
    for origin in {span.origin for span in spans}:
        within_vector = Cutoff(origin, vector.get(origin, 0), ABOVE_ALL)  # It only selects rows, and removes none.
        for row in reader.covered(within_vector):
            mask[row] = 1
    return mask


def _advanced(
    start: Mapping[int, int], ceiling: Mapping[int, int], files: Iterable[tuple[Segment, list[Span]]], rows: int
) -> dict[int, int]:
    """Advance the vector `start` over up to `rows` records of the files, the oldest first, but not beyond `ceiling`.

    For example, `start` is {7: 100}, a file has the records 101 to 900 of origin 7, and `rows` is 500. The result is
    {7: 600}. If the files have fewer such records than `rows`, it advances all the way to `ceiling`.
    """
    by_origin = defaultdict[int, list[tuple[int, Span]]](list)
    for file, spans in files:
        for span in spans:
            by_origin[span.origin].append((file.first_arrival, span))
    vector = dict(start)
    # A vector has no gaps, so each origin's spans go by sequence number. The origins are interleaved by arrival.
    in_sequence = (sorted(pairs, key=lambda pair: pair[1]) for pairs in by_origin.values())
    for _, span in heapq.merge(*in_sequence):
        # Take the part of the span between the vector and the ceiling, as far as the remaining `rows` allow.
        after = max(span.after, vector.get(span.origin, 0))
        upto = min(span.upto, ceiling.get(span.origin, 0))
        if after < upto:
            vector[span.origin] = min(upto, after + rows)
            rows -= upto - after
            if rows <= 0:
                return vector
    return merged(start, ceiling)


def encode_upload(
    upload: UploadPlan, number: int, limits: SegmentLimits, rest: Callable[[], None]
) -> Iterator[NewObject]:
    """Encode the objects of an upload for the manifest with this number.

    Each topic gets objects of its own, and so do stragglers: messages whose times are far from those of the others.
    """
    # Arrival numbers give the order in which a node received its messages, and differ between nodes. Objects are
    # shared, so each manifest has its own range of UPLOAD_ARRIVALS numbers, which are negative and so precede all local
    # ones. The uploader's numbers are scaled into that range, in the same order.
    lowest = max(min(reader.segment.first_arrival for reader in upload.readers), 0)
    highest = max(reader.segment.last_arrival for reader in upload.readers)
    divisor = 1 + max(highest - lowest, 0) // UPLOAD_ARRIVALS

    def renumbered(rows: pa.RecordBatch) -> pa.RecordBatch:
        offsets = pc.divide(pc.subtract(pc.max_element_wise(rows["arrival"], lowest), lowest), divisor)
        arrivals = pc.add(offsets, FIRST_ARRIVAL + number * UPLOAD_ARRIVALS)
        return rows.set_column(rows.schema.get_field_index("arrival"), "arrival", arrivals)

    def parts() -> Iterator[list[pa.RecordBatch]]:
        """Yield the rows of each new object: topic by topic, renumbered, and with the stragglers cut off."""
        for topic, readers in itertools.groupby(sorted(upload.readers, key=_topic), _topic):
            for batches in write_surviving_rows.parts_of(list(readers), limits.of_topic(topic), rest):
                rows = renumbered(pa.concat_batches(batches))
                batches.clear()  # `rows` is a copy, so this frees their memory.
                yield from (
                    [rows[start:stop]] for start, stop in itertools.pairwise(sorting_and_splitting.straggler_cuts(rows))
                )

    for index, new in enumerate(write_surviving_rows.encode_parts(parts(), limits, rest)):
        slot, data = _as_object(new, number, index)
        # `kept` has a byte for each row, which format 1 requires. Its presence also tells an upload from a merge.
        all_rows = b"\1" * cast("Segment", slot.segment).length
        yield NewObject(replace(slot, kept=zlib.compress(all_rows)), data)


def encode_merge(
    merge: Merge, readers: Sequence[FileReader], number: int, limits: SegmentLimits, rest: Callable[[], None]
) -> Iterator[NewObject | None]:
    """Encode the merged objects for manifest `number`. Yields None after each step of a large merge."""
    if not readers:
        return
    indices = itertools.count()
    for new in write_surviving_rows.encode_merge(merge, readers, limits, rest):
        yield _as_object(new, number, next(indices)) if new else None


def without_removed(log: Log, segment: Segment) -> FileReader:
    """Return a reader of all rows of an object but the erased and the expired ones.

    A row that is hidden for another reason stays, because other nodes may have no other copy of its message.
    """
    # Start with a mask that shows every row, and then hide those that an erasure or a retention cut-off covers.
    reader = log.file_reader(segment.showing(b"\1" * segment.length))
    cutoffs = pending_removals.cutoffs_within(log.sql, segment, catalog.spans(log.sql, segment.name))
    erased = reader.find("id", Probe(tombstones.between(log, segment.first_id, segment.last_id)))
    removed = itertools.chain((row for _, row in erased), *map(reader.covered, cutoffs))
    return reader.showing(reader.segment.hiding(removed))


def has_expired(log: Log, segment: Segment) -> bool:
    """Return True if the catalog alone shows that every row of an object has expired."""
    spans = catalog.spans(log.sql, segment.name)
    return not segment.messages and pending_removals.covers_all(
        pending_removals.cutoffs_within(log.sql, segment, spans), segment, spans
    )


def removals(log: Log, after: Mapping[int, int], upto: Mapping[int, int]) -> list[Record]:
    """Return the records of the erasures and retention cut-offs that the vector `upto` covers and `after` does not."""
    records = []
    for bounds in _spans_between(after, upto):
        # The sequence numbers are set to 0, because a restore numbers these records anew.
        records += [erasure._replace(sequence=0) for erasure in erasures.of_origin(log, *bounds)]
        records += itertools.starmap(retention.record_of, log.sql.execute(_CUTOFFS, bounds))
    return records


def has_erasures(log: Log, after: Mapping[int, int]) -> bool:
    """Return True if the journal has erasures that a vector does not cover."""
    return any(any(tombstones.of_origin(log, *bounds)) for bounds in _spans_between(after, log.vector))


def twins(connection: sqlite3.Connection) -> dict[str, str]:
    """Return the ids that were merged into other messages, each with the id of its message."""
    return dict(connection.execute("SELECT twins.id, aliases.id FROM twins JOIN aliases USING (origin, sequence)"))


def _topic(reader: Reader) -> str:
    return reader.segment.topic


def _spans_between(after: Mapping[int, int], upto: Mapping[int, int]) -> Iterator[tuple[int, int, int]]:
    """Yield (origin, after, upto) for each origin that has records between the two vectors."""
    return ((origin, after.get(origin, 0), last) for origin, last in upto.items() if last > after.get(origin, 0))


def _as_object(new: write_surviving_rows.NewSegment, manifest_number: int, index: int) -> NewObject:
    """Give a newly encoded segment its name in the bucket, and the slot under which a manifest will list it.

    `index` counts that manifest's new objects from 0. Each manifest has SLOTS slot numbers of its own.
    """
    data, segment, spans, sums = new
    name = object_name(manifest_number, index, data, segment.topic, segment.run_set)
    return NewObject(Slot(manifest_number * SLOTS + index, segment._replace(name=name), spans, sums), data)
