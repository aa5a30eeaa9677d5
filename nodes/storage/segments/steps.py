"""The steps of sealing, merging and repair. The journal is whole after each, so a crash may come between any two.

Each job first writes a file from a snapshot while commits go on. Its transactions then allow for later changes.
"""

import heapq
import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec
import pyarrow as pa

from common.batches import batched
from common.errors import StoreError
from common.protocol.replication import Record
from nodes.storage import cutoffs, hours, keys
from nodes.storage.database import UnusableError, suspecting_damage
from nodes.storage.hours import Sums
from nodes.storage.log import Log
from nodes.storage.segments import catalog, writer
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.writer import Encoded
from nodes.storage.tables import as_list
from nodes.storage.values import AFTER_ARRIVALS, BEFORE_ARRIVALS, Range, Sizes, checksum, checksum_of

STEP_BYTES = 1_000_000  # limit on the texts and fields that one transaction deletes
STEP_BLOCKS = 16  # limit on the blocks that one transaction deletes

_EXTENT = """SELECT count(*), total(size), max(arrival) FROM (
    SELECT arrival, length(CAST(msg AS BLOB)) + length(CAST(fields AS BLOB)) AS size FROM messages
    WHERE arrival > ? AND arrival < ? ORDER BY arrival LIMIT ?)"""
_COUNT = "SELECT count(*) FROM (SELECT 1 FROM messages WHERE arrival > ? AND arrival < ? LIMIT ?)"
_STEP = "FROM messages WHERE arrival > ? AND arrival <= ?"
_INCARNATION = "coalesce((SELECT incarnation FROM incarnations WHERE number = origin), 0)"
# A JSON array for each column instead of many rows: Python would take the interpreter lock again for each row.
_COLUMNS = ", ".join(f"json_group_array({name})" for name in (*Record._fields, _INCARNATION, "arrival", "crc"))
_STATE = "count(key), group_concat(origin), group_concat(sequence), group_concat(term)"  # all that an update can change
_NOT_LOST = """SELECT value FROM json_each(?) WHERE value IN (SELECT id FROM messages)
    OR value IN (SELECT id FROM erasures) OR value IN (SELECT id FROM erased_keys)
    OR value IN (SELECT id FROM superseded) AND value NOT IN (SELECT id FROM aliases)"""


class Move(NamedTuple):
    """The SQLite rows that one transaction hands over to a new segment.

    Attributes:
        arrivals: their numbers, (after, upto].
        state: differs if one of them was updated or deleted.
        records: their indices among the records that were encoded.
        sums: their hourly sums.
    """

    arrivals: tuple[int, int]
    state: tuple[object, ...]
    records: range
    sums: list[Sums]


class BlockMove(NamedTuple):
    """A block that is handed over to a new segment, and the indices of its visible rows among the encoded records."""

    block: Segment
    records: range


# Sealing


def read(
    log: Log, sizes: Sizes, rest: Callable[[], None]
) -> tuple[list[pa.RecordBatch], list[Move], list[list[BlockMove]]]:
    """The records of the oldest rows and blocks that fill a segment.

    Returns: the records, the row moves, and groups of block moves. Each row move and each group is one transaction.

    Raises:
        UnusableError: a row or a block is damaged.
    """
    blocks, before = _oldest_blocks(log, sizes)
    room = sizes._replace(
        segment_rows=sizes.segment_rows - sum(block.messages for block in blocks),
        segment_bytes=max(sizes.segment_bytes - sum(block.content_bytes for block in blocks), 1),
    )
    parts, row_moves = _read_rows(log, room, before, rest)
    moves, total = [], sum(map(len, parts))
    for block in blocks:
        parts += log.reader(block).records()
        moves.append(BlockMove(block, range(total, total := total + block.messages)))
        rest()
    steps = batched(moves, lambda move: move.block.size_bytes, max_bytes=STEP_BYTES, max_items=STEP_BLOCKS)
    return parts, row_moves, list(steps)


def _oldest_blocks(log: Log, sizes: Sizes) -> tuple[list[Segment], int]:
    """The oldest blocks that fit a segment with the rows before them, and the arrival number of the next block."""
    blocks, after, total, total_bytes = list[Segment](), BEFORE_ARRIVALS, 0, 0
    for block in catalog.select(log.sql, f"{catalog.BLOCKS} AND messages ORDER BY name"):
        total += log.sql.execute(_COUNT, (after, block.first_arrival, sizes.segment_rows)).fetchone()[0]
        if total and (total + block.messages > sizes.segment_rows or total_bytes >= sizes.segment_bytes):
            return blocks, block.first_arrival
        blocks.append(block)
        after, total, total_bytes = block.first_arrival, total + block.messages, total_bytes + block.content_bytes
    return blocks, AFTER_ARRIVALS


def _read_rows(
    log: Log, sizes: Sizes, before: int, rest: Callable[[], None]
) -> tuple[list[pa.RecordBatch], list[Move]]:
    parts, moves, after, total, total_bytes, limit = [], [], BEFORE_ARRIVALS, 0, 0, sizes.step_rows
    while total < sizes.segment_rows and total_bytes < sizes.segment_bytes:
        count, size, upto = log.sql.execute(_EXTENT, (after, before, min(limit, sizes.segment_rows - total))).fetchone()
        if not count:
            break
        limit = min(max(1, int(0.8 * count * STEP_BYTES / (size + 1))), sizes.step_rows)
        if size > STEP_BYTES and count > 1:
            continue
        with suspecting_damage():
            *lists, crcs = map(
                msgspec.json.decode, log.sql.execute(f"SELECT {_COLUMNS} {_STEP}", (after, upto)).fetchone()
            )
            named = dict(zip(Record._fields, lists, strict=False))
            if crcs != list(map(checksum_of, named["id"], named["msg"], named["fields"])):
                raise UnusableError(f"a message with an arrival number from {after + 1} to {upto} is damaged")
            parts.append(writer.records_of(lists))
        state = log.sql.execute(f"SELECT {_STATE} {_STEP}", (after, upto)).fetchone()
        sums = hours.sums_of(zip(named["id"], crcs, strict=True))
        moves.append(Move((after, upto), state, range(total, total + count), sums))
        after, total, total_bytes = upto, total + count, total_bytes + size
        rest()
    return parts, moves


def write(log: Log, parts: list[pa.RecordBatch], sizes: Sizes, rest: Callable[[], None]) -> Encoded:
    """Encode records and store the file durably. `parts` is emptied, to free its memory early."""
    encoded = writer.encode_all(parts, sizes.group_rows, rest)
    log.segments.folder.write(encoded.segment.name, encoded.data)
    log.segments.note(encoded.segment)
    return encoded


def list_hidden(log: Log, encoded: Encoded) -> None:
    """List a new segment with all rows hidden, because SQLite still has them."""
    if not catalog.find(log.sql, encoded.segment.name):  # else an interrupted attempt has listed the same rows
        catalog.add(log.sql, encoded.segment.hidden(), encoded.spans)


def move_rows(log: Log, encoded: Encoded, move: Move) -> None:
    """Delete some rows and show their sealed copies. If one of them has changed, all stay for the next segment."""
    if log.sql.execute(f"SELECT {_STATE} {_STEP}", move.arrivals).fetchone() == move.state:
        keys.drop_implied(log, *move.arrivals)
        log.sql.execute(f"DELETE {_STEP}", move.arrivals)
        rows = encoded.rows[move.records.start : move.records.stop]
        catalog.set_visible(log.sql, encoded.segment.name, rows, visible=True)
        catalog.add_hours(log.sql, encoded.segment.name, move.sums)


def move_blocks(log: Log, encoded: Encoded, moves: Sequence[BlockMove]) -> None:
    """Delete some blocks and show their sealed copies. One that has changed stays for the next segment."""
    rows, sums = list[int](), list[Sums]()
    for block, records in moves:
        if catalog.find(log.sql, block.name) == block:
            rows += encoded.rows[records.start : records.stop]
            sums += catalog.drop(log.sql, block.name)
    catalog.set_visible(log.sql, encoded.segment.name, rows, visible=True)
    catalog.add_hours(log.sql, encoded.segment.name, sums)


# Merging and rewriting


def write_merged(log: Log, old: Sequence[Segment], sizes: Sizes, rest: Callable[[], None]) -> Encoded:
    """Write the visible rows of some segments to a new file."""
    for segment in old:
        if not segment.is_block:
            log.segments.verify(segment.name)  # damage must not be copied under a new checksum
    return write(log, [part for segment in old for part in log.reader(segment).records()], sizes, rest)


def swap(log: Log, old: Sequence[Segment], encoded: Encoded) -> None:
    """List the result of `write_merged` in place of its sources, and hide what was hidden in them since."""
    hidden, sums, start, urgent = list[int](), list[Sums](), 0, False
    for before in old:
        (now,) = catalog.select(log.sql, "name = ?", before.name)
        if now.messages != before.messages:
            copied = itertools.compress(now.visible(), before.visible())
            hidden += (encoded.rows[index] for index, is_visible in enumerate(copied, start) if not is_visible)
            urgent = urgent or now.urgent
        start += before.messages
        sums += catalog.drop(log.sql, before.name)
    catalog.add(log.sql, encoded.segment, encoded.spans)
    catalog.set_visible(log.sql, encoded.segment.name, hidden, visible=False, urgent=urgent)
    catalog.add_hours(log.sql, encoded.segment.name, sums)


# Repair. Nothing in a damaged segment changes meanwhile, because a commit that needs it fails.


def write_rebuilt(log: Log, old: Segment, ranges: Sequence[Range], sizes: Sizes) -> tuple[Encoded | None, list[Sums]]:
    """Write a damaged segment again from a peer's records; returns the file, if it has any, and its hourly sums.

    Raises:
        StoreError: the ranges do not cover the segment's spans.
    """
    by_origin: dict[int, list[tuple[Record, int]]] = {}
    for span in sorted(catalog.spans(log.sql, old.name)):
        for records in _covering(span, ranges):
            lost = _lost(log, span.origin, records)
            by_origin.setdefault(span.origin, []).extend((record, span.origin) for record in lost)
    merged = heapq.merge(*by_origin.values(), key=lambda pair: pair[0].id)  # keeps the order within each origin
    unique = list({record.id: (record, origin) for record, origin in merged}.values())
    # The arrival numbers were only in the file. New ones would make followers read the messages again.
    numbered = enumerate(unique, old.last_arrival - len(unique) + 1)
    rows = ((*record, origin, max(arrival, old.first_arrival)) for arrival, (record, origin) in numbered)
    parts, sums = [], []
    for start in range(0, len(unique), sizes.step_rows):
        parts.append(writer.records_of(zip(*itertools.islice(rows, sizes.step_rows), strict=True)))
        sums += hours.sums_of((record.id, checksum(record)) for record, _ in unique[start : start + sizes.step_rows])
    return write(log, parts, sizes, rest=lambda: None) if parts else None, sums


def swap_rebuilt(log: Log, old: Segment, encoded: Encoded | None, sums: Sequence[Sums]) -> None:
    """List the result of `write_rebuilt` in place of the damaged segment. The peer may have removed messages."""
    if catalog.find(log.sql, old.name) != old:
        raise StoreError(f"the segment {old.name} has changed during its repair")
    hours.add(log.sql, [*hours.negated(catalog.drop(log.sql, old.name)), *sums])
    if encoded:
        catalog.add(log.sql, encoded.segment, encoded.spans)
        catalog.add_hours(log.sql, encoded.segment.name, sums)


def _covering(span: catalog.Span, ranges: Iterable[Range]) -> Iterator[list[Record]]:
    """The records in a span, in parts."""
    reached = span.after
    for part in sorted(ranges, key=lambda part: part.after):
        if part.origin == span.origin and part.after <= reached < min(part.upto, span.upto):
            yield [record for record in part.records if reached < record.sequence <= span.upto]
            reached = part.upto
    if reached < span.upto:
        raise StoreError(f"the records {reached + 1} to {span.upto} of origin {span.origin} are missing for the repair")


def _lost(log: Log, origin: int, records: list[Record]) -> list[Record]:
    """Those records whose messages belong in this journal, and are in no row or intact segment."""
    records = [record for record in cutoffs.surviving(log.sql, origin, records) if record.term >= 0]
    if not (ids := [record.id for record in records]):
        return []
    query = "SELECT sequence FROM aliases WHERE origin = ? AND sequence BETWEEN ? AND ?"
    aliases = {
        row[0] for row in log.sql.execute(query, (log.number(origin), records[0].sequence, records[-1].sequence))
    }
    segments = catalog.select(log.sql, "last_id >= ? AND first_id <= ?", min(ids), max(ids))
    intact = (segment for segment in segments if segment.name not in log.segments.damaged)
    known = {message_id for message_id, _ in log.find(intact, "id", ids)}
    known.update(message_id for (message_id,) in log.sql.execute(_NOT_LOST, (as_list(ids),)))
    return [record for record in records if record.id not in known and record.sequence not in aliases]
