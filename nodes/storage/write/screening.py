"""Finds out before a commit which of its ids and keys a segment may have, without waiting for the bucket.

An id repeats only in these ways:

- A facade retries a request within seconds. So the records of listed replicas are compared with recent segments only.
- A client imports it, or repeats its key. The node that accepts the request has looked it up, and keys have an index.
- A replica was away or lost messages. Such records are compared with all of history.

Where a segment cannot be read at once, the ids and keys in its range are suspects. So screening never fails or waits.
"""

from collections.abc import Collection, Iterable, Sequence, Set
from dataclasses import dataclass

from common.errors import StoreError
from common.protocol.replication import PackedRecords, Record
from nodes.storage.db.tables import RECENT_AFTER, meta_number
from nodes.storage.log.reader import Log, within
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Segment
from nodes.storage.segments.reader import Probe
from nodes.storage.segments.remote import NotFetchedError
from nodes.storage.values import Range, key_time_bounds, with_keys
from nodes.storage.write import keys


@dataclass(frozen=True, slots=True)
class Suspects:
    """The ids and keys that a segment has, or may have."""

    ids: Set[str]
    keys: Set[str]

    def __bool__(self) -> bool:
        return bool(self.ids or self.keys)

    def include(self, record: Record) -> bool:
        """True if the id or the key of a record is a suspect."""
        return record.id in self.ids or record.key in self.keys


NO_SUSPECTS = Suspects(frozenset(), frozenset())


def screen(log: Log, ranges: Sequence[Range], listed: Collection[int]) -> Suspects:
    """The suspects among some records; `listed` are the origins that have looked up their imports."""
    fresh, late, new_keys, key_times_ms = list[str](), list[str](), list[str](), list[int]()
    for received in ranges:
        is_fresh, keyed = received.origin in listed, with_keys(received.records)
        if type(received.records) is PackedRecords:
            (fresh if is_fresh else late).extend(received.records.packed.columns.ids)
            new_keys += received.records.packed.keys
            key_times_ms += key_time_bounds(keyed) if keyed else ()
            continue
        if keyed := [record for record in keyed if record.term >= 0]:
            new_keys += [str(record.key) for record in keyed]
            key_times_ms += key_time_bounds(keyed)
        for record in received.records:
            if record.term >= 0:
                is_repair = record.term and not record.key
                (fresh if is_fresh and not is_repair else late).append(record.id)
    suspect_ids = _probe(log, log.containing(late, SEALED), "id", late)
    if fresh and min(fresh) <= log.last_id:
        fresh.sort()
        recent = catalog.recent(log.sql, meta_number(log.sql, RECENT_AFTER))
        suspect_ids |= _probe(log, (segment for segment in recent if within(segment, fresh)), "id", fresh)
    suspect_keys = set[str]()
    if new_keys:
        suspect_keys = {key for key, _ in log.segments.claims.find(log.sql, new_keys)}
        suspect_keys |= _probe(
            log, keys.unindexed(log, new_keys, min(key_times_ms), max(key_times_ms)), "key", new_keys
        )
    return Suspects(suspect_ids, suspect_keys)


def _probe(log: Log, segments: Iterable[Segment], column: str, values: Sequence[str]) -> set[str]:
    """The ids or keys that any of the segments has, or may have."""
    probe, suspects = Probe(values), set[str]()
    for segment in segments:
        candidates = None
        try:
            reader = log.file_reader(segment)
            if candidates := reader.candidates(column, probe):
                suspects.update(value for value, _ in reader.find(column, Probe(candidates)))
        except (NotFetchedError, StoreError):
            first, last = (
                (segment.first_id, segment.last_id) if column == "id" else (segment.first_key, segment.last_key)
            )
            suspects.update(candidates or (value for value in values if first <= value <= last))
    return suspects
