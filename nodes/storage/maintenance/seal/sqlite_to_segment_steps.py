"""The steps by which messages move from SQLite into segment files: read, write, list, and hand over.

Files are written from a snapshot while commits go on, and listed in the catalog with every row hidden. Short
transactions then *hand over* the messages: each deletes some rows or blocks, and shows their copies. What has changed
meanwhile stays in SQLite. Each step leaves the journal consistent, so a crash may come between any two. The callback
`rest` lets the caller pause between pieces of work.
"""

import bisect
import itertools
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.flow_control.batches import batched
from nodes.storage.db import checksums
from nodes.storage.db.connections import suspecting_damage
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.messages_still_in_sqlite import RowStep
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments import catalog, writer
from nodes.storage.segments import sealed_idempotency_keys as claims
from nodes.storage.segments.arrow import sorting_and_splitting
from nodes.storage.segments.arrow_batch import times_of
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.compressed_sqlite_blocks import BlockReader, joined_records
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.hourly_checksums import Sums, sums_of
from nodes.storage.segments.parquet import columns
from nodes.storage.segments.sealed_idempotency_keys import ClaimPage
from nodes.storage.value_types import ABOVE_ALL, AFTER_ARRIVALS, BEFORE_ARRIVALS, SegmentLimits, fingerprint_of

STEP_BYTES = 1_000_000  # One transaction deletes at most this much.
STEP_BLOCKS = 16  # One transaction deletes at most this many blocks. Short ones count a quarter.


class SealInput(NamedTuple):
    """Some rows or blocks, with their records and hourly sums."""

    place: RowStep | list[Segment]
    records: pa.RecordBatch
    sums: list[Sums]


class Share(NamedTuple):
    """The rows of the new segment `name` that have the messages of one SealInput, and their hourly sums."""

    name: str
    rows: Sequence[int]
    sums: list[Sums]


class Move(NamedTuple):
    """Some rows or blocks, where their messages are in the new segments, and the claims of their keys."""

    place: RowStep | list[Segment]
    shares: list[Share]
    claims: list[ClaimPage]


class Sealed(NamedTuple):
    """New files, and the moves of each transaction that follows their listing."""

    segments: list[tuple[Segment, list[Span]]]
    transactions: list[list[Move]]


def read_oldest(log: Log, topic: str, limits: SegmentLimits, rest: Callable[[], None]) -> list[SealInput]:
    """Read the oldest rows and blocks of a topic, as many as fill one segment. Raises UnusableError on damage."""
    limits = limits.of_topic(topic)
    blocks, last_arrival = _oldest_blocks(log, topic, limits)
    room_rows = limits.segment_rows - sum(block.messages for block in blocks)
    room_bytes = max(limits.segment_bytes - sum(block.content_bytes for block in blocks), 1)
    # Rows fill the remaining room. They are read in steps, each of which one transaction will delete.
    sources = []
    after = BEFORE_ARRIVALS
    step_rows = limits.step_rows
    while room_rows > 0 and room_bytes > 0:
        count, size_bytes, step_end = messages_still_in_sqlite.extent(
            log, topic, after, last_arrival, min(step_rows, room_rows)
        )
        if not count:
            break

        # Size the next step so that rows like these fill 80 % of STEP_BYTES. The `+ 1` avoids a division by zero.
        fitting_rows = int(0.8 * count * STEP_BYTES / (size_bytes + 1))
        step_rows = min(max(1, fitting_rows), limits.step_rows)
        if size_bytes > STEP_BYTES and count > 1:  # The step is too large, and is tried again with fewer rows.
            continue
        lists, step = messages_still_in_sqlite.read(log, topic, after, step_end)
        with suspecting_damage():
            sources.append(SealInput(step, columns.records_of(lists), step.sums))
        after = step_end
        room_rows -= count
        room_bytes -= size_bytes
        rest()
    # The totals said that this topic has messages, but none was found. Check whether damage is the reason.
    if not sources and not blocks:
        checksums.check_row_totals(log.sql)
    return sources + read_blocks(log, blocks, limits, rest)


def read_blocks(
    log: Log, blocks: Iterable[Segment], limits: SegmentLimits, rest: Callable[[], None]
) -> list[SealInput]:
    """Return the visible rows of some blocks; raises UnusableError if one is damaged.

    Short blocks are read and handed over together, because each input costs as much as a hundred records.
    """
    sources = []
    short = []

    # A long block, or one with hidden rows, is an input of its own. The short ones are grouped below.
    for block in catalog.find_all(log.sql, (earlier.name for earlier in blocks)):  # Their masks may have changed.
        if not block.mask and block.length < 2 * limits.block_rows:
            short.append(block)
        elif block.messages:
            records = BlockReader(log.sql, log.segments, block).unordered_records()
            sources.append(SealInput([block], records, catalog.hours(log.sql, block.name)))
            rest()

    for group in batched(short, _block_bytes, max_bytes=STEP_BYTES, max_items=4 * STEP_BLOCKS):
        sums = catalog.total_hours(log.sql, (block.name for block in group))
        sources.append(SealInput(group, joined_records(log.sql, group), sums))
        rest()
    return sources


def write(segments: Segments, sources: list[SealInput], limits: SegmentLimits, rest: Callable[[], None]) -> Sealed:
    """Write the sources of one topic to durable files, and plan the transactions that hand their messages over.

    Stragglers, whose times are far from the rest, get files of their own. `sources` is emptied to free its memory.
    """
    # Join the records of all sources, and keep of each source only what its hand-over needs.
    sources.sort(key=lambda source: source.records["id"][0].as_py())
    summaries = [(source.place, len(source.records), source.sums, _claims(source.records, rest)) for source in sources]
    records = pa.concat_batches([source.records for source in sources])
    sources.clear()

    records, order = _sorted_by_id(records)

    # A position is an index into the sorted records. File number n gets the positions from cuts[n] up to cuts[n + 1].
    cuts = sorting_and_splitting.straggler_cuts(records)
    written = []
    for start, stop in itertools.pairwise(cuts):
        encoded = writer.encode(records[start:stop], limits, rest)
        segments.write(encoded.segment.name, encoded.data)
        written.append((encoded.segment, encoded.spans))
    names = [segment.name for segment, _ in written]

    def shares_of(positions: pa.Array, sums: list[Sums]) -> list[Share]:
        """Divide the messages of one source among the files, given their positions and their sums."""
        extremes = pc.min_max(positions).as_py()
        first_file = bisect.bisect(cuts, extremes["min"]) - 1
        last_file = bisect.bisect(cuts, extremes["max"]) - 1
        if first_file == last_file:  # In this usual case, no checksum has to be computed again.
            return [Share(names[first_file], _rows_from(cuts[first_file], positions), sums)]
        shares = []
        for file in range(first_file, last_file + 1):
            is_in_file = pc.and_(pc.greater_equal(positions, cuts[file]), pc.less(positions, cuts[file + 1]))
            in_file = positions.filter(is_in_file)
            if len(in_file):
                file_sums = sums_of(columns.checksums(records.take(in_file)))
                shares.append(Share(names[file], _rows_from(cuts[file], in_file), file_sums))
        return shares

    # This undoes the sort: for each record in its original order, where it is now.
    positions = pc.inverse_permutation(order)

    # Each source had a consecutive slice of the joined records. Its move says in which files and rows they are now.
    moves = []
    start = 0
    for place, count, sums, claim_pages in summaries:
        moves.append(Move(place, shares_of(positions.slice(start, count), sums), claim_pages))
        start += count
    transactions = batched(moves, _step_bytes, max_bytes=STEP_BYTES, max_items=STEP_BLOCKS)
    return Sealed(written, list(transactions))


def _sorted_by_id(records: pa.RecordBatch) -> tuple[pa.RecordBatch, pa.Array]:
    """Sort records by id, unless they are in order already. Return them, and the former index of each one."""
    is_unsorted = pc.less(records["id"][1:], records["id"][:-1]).true_count > 0
    if not is_unsorted:
        return records, pa.arange(0, len(records))
    order = pc.sort_indices(records["id"]).cast(pa.int64())
    return records.take(order), order


def list_hidden(log: LogWriter, sealed: Sealed) -> None:
    """List new segments with all rows hidden, because SQLite has them. Rows that stay hidden are rewritten away."""
    for segment, spans in sealed.segments:
        if not catalog.find(log.sql, segment.name):  # else an interrupted attempt has listed the same rows
            log.add(segment.showing(bytes(segment.length))._replace(urgent=True), spans, [])


def hand_over(log: LogWriter, moves: Iterable[Move]) -> None:
    """Complete the sealing of some messages: delete them from SQLite, and unhide their copies in the new files.

    Each move has one group of rows or blocks (`place`), where its copies are (`shares`), and its idempotency keys
    (`claims`). A group that has changed since it was read, as by an erasure, stays in SQLite for the next time.
    """
    by_name = defaultdict[str, list[Share]](list)
    for move in moves:
        is_deleted = log.release_rows(move.place) if isinstance(move.place, RowStep) else log.release_blocks(move.place)
        if is_deleted:
            log.add_claims(move.claims)
            for share in move.shares:
                by_name[share.name].append(share)

    # Show the moved rows with one update for each file.
    for name, shares in by_name.items():
        log.show(name, [share.rows for share in shares], [hour for share in shares for hour in share.sums])


def _oldest_blocks(log: Log, topic: str, limits: SegmentLimits) -> tuple[list[Segment], int]:
    """Choose the oldest blocks that fit into a segment, together with the rows that arrived before them.

    Returns: those blocks, and the arrival number just before the first block that is left out.
    """
    has_rows = messages_still_in_sqlite.oldest_id(log, topic) < ABOVE_ALL
    row_arrivals = (
        messages_still_in_sqlite.arrivals(log, topic, AFTER_ARRIVALS, limits.segment_rows) if has_rows else []
    )
    blocks: list[Segment] = []
    block_messages = 0
    block_bytes = 0
    for block in catalog.blocks_of(log.sql, topic):
        # Count what the segment would have before this block: the blocks so far, and the rows that arrived earlier.
        earlier_messages = block_messages + bisect.bisect_left(row_arrivals, block.first_arrival)
        is_full = earlier_messages + block.messages > limits.segment_rows or block_bytes >= limits.segment_bytes
        if earlier_messages and is_full:  # A block with nothing before it is always taken.
            return blocks, block.first_arrival - 1
        blocks.append(block)
        block_messages += block.messages
        block_bytes += block.content_bytes
    return blocks, AFTER_ARRIVALS


def _rows_from(start: int, positions: pa.Array) -> Sequence[int]:
    """Convert some distinct positions to row numbers of a file that begins at the position `start`.

    For example, with `start` 10 the positions [12, 13, 14] give range(2, 5), and [12, 17] gives [2, 7].
    """
    lowest, highest = pc.min_max(positions).as_py().values()
    if highest - lowest + 1 == len(positions):
        return range(lowest - start, highest + 1 - start)

    # View Arrow's data buffer as 64-bit integers, which avoids making a Python object for each row.
    rows = pc.subtract(positions, start)
    return memoryview(rows.buffers()[1]).cast("q")[: len(rows)]


def _claims(records: pa.RecordBatch, rest: Callable[[], None]) -> list[ClaimPage]:
    """Encode the idempotency keys of some records as pages of claims, which say which message owns each key."""
    if records["key"].null_count == len(records):
        return []
    rest()
    keyed = records.filter(records["key"].is_valid()) if records["key"].null_count else records
    keys = keyed["key"].to_pylist()
    message_ids = keyed["id"].to_pylist()
    fingerprints = list(map(fingerprint_of, keyed["msg"].to_pylist(), keyed["fields"].to_pylist()))
    terms = keyed["term"].to_pylist()

    # A key expires from the message's arrival on. An `arrived_ms` of 0 stands for the time in its id.
    arrivals_ms = keyed["arrived_ms"].to_pylist()
    id_times_ms = times_of(keyed["id"]).to_pylist()
    times_ms = [arrived_ms or id_ms for arrived_ms, id_ms in zip(arrivals_ms, id_times_ms, strict=True)]
    return claims.pages_of_columns(keys, message_ids, fingerprints, terms, times_ms)


def _step_bytes(move: Move) -> int:
    if isinstance(move.place, RowStep):
        return STEP_BYTES + 1  # rows go alone
    return sum(map(_block_bytes, move.place))


def _block_bytes(block: Segment) -> int:
    return max(block.size_bytes, STEP_BYTES // (4 * STEP_BLOCKS))
