"""Checks before a commit which incoming ids and idempotency keys a sealed segment may already have.

Those are the *suspects*. An id repeats only in these ways:

- A facade retries a request within seconds. So the records of in-sync (*listed*) replicas are compared with recent
  segments only.
- A client imports it, or repeats its key. The node that accepts the request has looked it up, and keys have an index.
- A replica was away or lost messages. Such records are compared with all of history.

Where a segment cannot be read at once, the ids and keys in its range are suspects. So screening never fails, and never
waits for the bucket.
"""

from collections.abc import Collection, Iterable, Sequence, Set
from dataclasses import dataclass

from common.errors import StoreError
from common.protocol.replication import PackedRecords, Record
from nodes.storage.db.metadata_tables import RECENT_AFTER, meta_number
from nodes.storage.log.reader import Log, within
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import NotFetchedError
from nodes.storage.segments.catalog import SEALED, Segment
from nodes.storage.segments.reader_interface import Probe
from nodes.storage.value_types import Range, key_time_bounds, with_keys
from nodes.storage.write import idempotency_keys as keys


@dataclass(frozen=True, slots=True)
class Suspects:
    """The ids and keys that a segment has, or may have."""

    ids: Set[str]
    keys: Set[str]

    def __bool__(self) -> bool:
        return bool(self.ids or self.keys)

    def include(self, record: Record) -> bool:
        """Return True if the id or the key of a record is a suspect."""
        return record.id in self.ids or record.key in self.keys


NO_SUSPECTS = Suspects(frozenset(), frozenset())


def screen(log: Log, ranges: Sequence[Range], listed: Collection[int]) -> Suspects:
    """Find the ids and idempotency keys of incoming records that a sealed segment has, or may have.

    `listed` has the origins of the replicas that are in sync. An id from one of them can be a duplicate only through a
    retry within seconds, or else its record says so. It is therefore compared only with the recent segments. Ids from
    other origins, such as a replica that was away, are compared with all segments.
    """
    ids_for_recent: list[str] = []
    ids_for_history: list[str] = []
    new_keys: list[str] = []
    key_times_ms: list[int] = []  # has the earliest and the latest arrival of a key in each range

    # Collect the keys, and divide the ids by the segments with which they must be compared.
    for received in ranges:
        ids_of_range = ids_for_recent if received.origin in listed else ids_for_history
        keyed = with_keys(received.records)
        if type(received.records) is PackedRecords:  # It has only messages, and is read without unpacking it.
            ids_of_range.extend(received.records.packed.columns.ids)
            new_keys += received.records.packed.keys
            if keyed:
                key_times_ms += key_time_bounds(keyed)
            continue
        # A negative term identifies an erasure or a cut-off. Only messages are screened.
        keyed = [record for record in keyed if record.term >= 0]
        if keyed:
            new_keys += [str(record.key) for record in keyed]
            key_times_ms += key_time_bounds(keyed)
        for record in received.records:
            if record.term < 0:
                continue
            # Without a key, the only positive term is REPEATED. A node sets it when it sends an old message again
            # because some replica lacks it, so the duplicate may be in any segment.
            if record.term and not record.key:
                ids_for_history.append(record.id)
            else:
                ids_of_range.append(record.id)

    suspect_ids = _possibly_in_segments(log, log.containing(ids_for_history, SEALED), "id", ids_for_history)
    suspect_ids |= _ids_in_recent_segments(log, ids_for_recent)
    return Suspects(suspect_ids, _keys_in_segments(log, new_keys, key_times_ms))


def _ids_in_recent_segments(log: Log, message_ids: list[str]) -> set[str]:
    """Return those of the ids that a recently sealed segment has, or may have. It may sort `message_ids` in place."""
    if not message_ids or min(message_ids) > log.last_id:  # Usually all new ids are above all segments.
        return set()
    message_ids.sort()
    recent = catalog.recent(log.sql, meta_number(log.sql, RECENT_AFTER))
    overlapping = (segment for segment in recent if within(segment, message_ids))
    return _possibly_in_segments(log, overlapping, "id", message_ids)


def _keys_in_segments(log: Log, new_keys: list[str], times_ms: list[int]) -> set[str]:
    """Return those of the idempotency keys `new_keys` that a sealed segment has, or may have.

    `times_ms` includes the earliest and the latest time at which one of them has arrived.
    """
    if not new_keys:
        return set()
    # `claims` is an index in SQLite of the keys of sealed messages. Only the segments that it lacks are opened.
    indexed_keys = {key for key, _ in log.segments.claims.find(log.sql, new_keys)}
    unindexed_segments = keys.unindexed(log, new_keys, min(times_ms), max(times_ms))
    return indexed_keys | _possibly_in_segments(log, unindexed_segments, "key", new_keys)


def _possibly_in_segments(log: Log, segments: Iterable[Segment], column: str, values: Sequence[str]) -> set[str]:
    """Return the `values` of the column "id" or "key" that any of the segments has, or may have."""
    probe = Probe(values)
    suspects = set[str]()
    for segment in segments:
        candidates = None
        try:
            reader = log.file_reader(segment)
            candidates = reader.candidates(column, probe)  # These may be false positives, so `find` confirms them.
            if candidates:
                suspects.update(value for value, _ in reader.find(column, Probe(candidates)))
        except (NotFetchedError, StoreError):
            # The segment is in the bucket or is damaged, and a commit must not wait or fail. So suspect whatever could
            # not be ruled out: the candidates if it got that far, or else all values within the segment's bounds.
            if candidates:
                suspects.update(candidates)
            elif column == "id":
                suspects.update(value for value in values if segment.first_id <= value <= segment.last_id)
            else:
                suspects.update(value for value in values if segment.first_key <= value <= segment.last_key)
    return suspects
