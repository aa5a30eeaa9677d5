"""Loads a range of one origin's records for replication to a peer: its messages, erasures and retention cut-offs."""

import heapq

from common.errors import StoreError
from common.protocol.log_message import content_bytes
from common.protocol.replication import Record
from common.protocol.requests_and_replies import PAGE_MESSAGES
from nodes.storage.db.schema import CUTOFF_COLUMNS
from nodes.storage.log.reader import Log
from nodes.storage.value_types import ALL_IDS, LOAD_BYTES, IdRange, Range
from nodes.storage.write import duplicate_records, erasures, retention

_IN_RANGE = """origin = (SELECT number FROM incarnations WHERE incarnation = :origin)
    AND sequence > :after AND sequence <= :upto"""
# A cut-off is sent twice: as a record of the node that decided, and in place of the last record that it removed.
# The second copy ensures that a replica which receives the gap can report it to readers as truncation.
_CUTOFFS = f"""SELECT sequence, {CUTOFF_COLUMNS} FROM cutoffs WHERE {_IN_RANGE} UNION ALL
    SELECT upto, {CUTOFF_COLUMNS} FROM cutoffs WHERE target = :origin AND upto > :after AND upto <= :upto
    ORDER BY 1, 4 DESC"""  # noqa: S608


def load(log: Log, origin: int, after: int, upto: int, needed: IdRange = ALL_IDS) -> Range:
    """Load the first records of an origin in (after, upto], up to PAGE_MESSAGES and LOAD_BYTES.

    The result's `upto` says how far it is complete. It never passes the snapshot's version vector, because the receiver
    takes a missing record as removed. Messages outside of the `needed` ids may be left out.

    Raises:
        StoreError: the range is not empty, but the journal's vector ends before it.
    """
    stored_upto = log.vector.get(origin, 0)
    if stored_upto <= after < upto:
        raise StoreError(f"the journal has no records of origin {origin} after number {after}")
    upto = min(upto, max(stored_upto, after))

    # The three types of record are stored apart, and are merged by sequence number.
    bounds = {"origin": origin, "after": after, "upto": upto}
    messages = (record for record, _ in duplicate_records.of_origin(log, origin, after, upto, needed=needed))
    erasure_records = erasures.of_origin(log, origin, after, upto)
    cutoff_records = (retention.record_of(*row) for row in log.sql.execute(_CUTOFFS, bounds))

    records: list[Record] = []
    used_bytes = 0
    # A read that has fetched much from the bucket leaves this block early, with the records that it has.
    with log.ending_early(lambda: bool(records)):
        for record in heapq.merge(messages, erasure_records, cutoff_records, key=lambda record: record.sequence):
            # A cut-off is also listed under the number of the last record that it removes, so a number may repeat. Only
            # the first record with each number is sent.
            if records and record.sequence == records[-1].sequence:
                continue
            used_bytes += content_bytes(record)
            # The first record is always taken, however large it is, so that the peer makes progress.
            if records and (used_bytes > LOAD_BYTES or len(records) == PAGE_MESSAGES):
                break
            records.append(record)
        else:  # Nothing is left, so the range is complete even if its last numbers have no records.
            return Range(origin, after, upto, tuple(records))

    # A limit was reached, so the range is complete only up to its last record.
    return Range(origin, after, records[-1].sequence, tuple(records))
