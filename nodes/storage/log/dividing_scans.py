"""Divides a scan into *portions*: consecutive ranges of ids that each take a bounded amount of work.

Each portion has two limits, and ends at whichever it reaches first: the number of rows in SQLite, and the work in
segments, which is measured in Parquet row groups. A *part* is a series of row groups with one search index. A part is
*summarised* if that index alone answers the query. `shortcuts` has the query's tests for that.

Portions start small, so that a search with many hits reads little, and grow so that a full scan has few of them. They
end where a row group ends, which saves reading ids. A portion may span many parts that need only their index.

Where segments overlap, as the files of a large one do, the end of a portion *cuts* the parts of all but one. Each of
those is then opened twice, and the counts in its index are useless. So portions are longer there, and prefer an end
that cuts nothing.
"""

import bisect
import itertools
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from operator import attrgetter
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from msgspec import Struct, field

from common import ids
from common.flow_control.batches import batched
from common.protocol.log_message import Message
from nodes.storage.db.connections import UnusableError
from nodes.storage.log.ordered_merge import Place, decoded, descending_id, merge
from nodes.storage.log.reader import Course, Log, together
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays, gathered
from nodes.storage.segments.arrow.segment_file_batch import FileBatch
from nodes.storage.segments.arrow_batch import Batch, JsonBatch, ScanPortion
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.compressed_sqlite_blocks import BlockReader
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.index.part_index_reader import PartIndex, PartTests
from nodes.storage.segments.reader_interface import Reader
from nodes.storage.value_types import DEFAULT_LIMITS, IdRange, just_above, just_below

FIRST_ROWS = 256  # The first portion has at most this many SQLite rows.
MOST_ROWS = 8_192  # Later portions grow up to this many.
ROW_BYTES = 3_000_000  # The texts and fields of those rows have at most this size.
BLOCK_BYTES = 3_000_000  # The texts and fields of the blocks in one batch have at most this size.
MOST_GROUPS = 16  # At most this many row groups end in a portion, for each of the segments that overlap there.
MOST_OVERLAP = 128  # At most this many end there in all of those segments together.
MOST_INDEXES = 512  # A portion has at most this many parts on the disk of which only the index is read.
MOST_FETCHED = 64  # It has at most this many such parts in the bucket.
MOST_QUICK = 48  # It has about this many quick parts at most; see `PartTests`.
LEAST_QUICK = 16  # A quick part ends no portion with less work than this many, because they are reduced together.
GROWTH = 4  # Each portion is this many times as large as the one before, up to the limits.

_EXTENT = """SELECT count(*), total(size), min(id), max(id) FROM (
    SELECT id, length(CAST(msg AS BLOB)) + length(CAST(fields AS BLOB)) AS size FROM messages
    WHERE id > ? AND id < ? AND {} ORDER BY id {} LIMIT ?)"""
# One value instead of many rows: Python would take the interpreter lock again for each row. UTF-8 has no byte ff.
_COLUMN = """SELECT CAST(coalesce(group_concat({0}, x'ff'), '') AS BLOB)
    FROM (SELECT {0} FROM messages WHERE id > ? AND id < ? AND {1} ORDER BY id)"""


def portions(
    log: Log,
    after: str,
    before: str,
    *,
    newest_first: bool = False,
    cost: int = 1,
    usual_cost: int | None = None,
    reads_texts: bool = True,
    likely_end: str = "",
    reads_all: bool = False,
    shortcuts: PartTests | None = None,
) -> Iterator[ScanPortion]:
    """Divide the messages between two exclusive ids into portions, lazily and in the direction of the scan.

    Args:
        log: the snapshot.
        after: the lower bound.
        before: the upper bound.
        newest_first: the direction.
        cost: the worst-case work for a message, in searches for one word. Portions are smaller by this factor.
        usual_cost: a lower estimate, which replaces `cost` as the limit on the growth of later portions.
        reads_texts: the scan reads most columns, so archived segments are fetched whole.
        likely_end: an ascending scan needs everything up to this id. Portions start large, and one ends soon after it.
        reads_all: the scan will probably reach the end, so even its first portions avoid cutting parts.
        shortcuts: tests on a part's index, by which the scan skips the rows of that part.
    """
    # Each part is tested several times: to end a portion, to plan fetches, and to make batches.
    shortcuts = shortcuts or PartTests()
    shortcuts = shortcuts._replace(may_match=cache(shortcuts.may_match), is_summarised=cache(shortcuts.is_summarised))
    needs_rows = partial(_needs_rows, shortcuts, (after, before))
    is_summarised = partial(_is_summarised, shortcuts, (after, before))
    # When the scan misses a segment that is in the bucket, `bucket_read_ahead` plans the further downloads from this.
    log.course = Course(
        after,
        before,
        newest_first,
        is_scan=True,
        reads_texts=reads_texts,
        needs_rows=needs_rows,
        is_summarised=is_summarised,
    )

    # Without a `likely_end`, the first portion gets one row group, or a fraction of one if the query is very costly.
    worst_case_groups = MOST_GROUPS / cost
    share_of_group = min(1, worst_case_groups)  # Below 1, even a single row group is too much work.
    sqlite_byte_limit = ROW_BYTES * share_of_group
    sqlite_row_limit = FIRST_ROWS
    row_group_limit = worst_case_groups if likely_end else share_of_group

    # Later portions may grow as far as the usual cost allows. A portion that ends inside a part makes the next one open
    # that part again, so a scan that reads everything avoids such an end until it has `uncut_groups`.
    usual_cost = usual_cost or cost
    largest_group_limit = MOST_GROUPS / usual_cost
    uncut_groups = 0.0
    if reads_all and worst_case_groups >= 1:
        uncut_groups = MOST_OVERLAP / usual_cost

    listing = _Listing(log, after, before, newest_first=newest_first)
    has_sqlite_rows = True
    while True:
        # `end` is the last id of the portion, or None if it takes all that is left. The segments may shorten it.
        end = None
        if has_sqlite_rows:
            end, sqlite_row_limit, has_sqlite_rows = _end_in_sqlite(
                log, (after, before), sqlite_row_limit, sqlite_byte_limit, newest_first
            )
        bounds = _bounds(after, before, end, newest_first)
        size = _PortionSize(row_group_limit, cost, uncut_groups)
        end = _end_in_segments(log, listing, bounds, size, shortcuts=shortcuts, likely_end=likely_end) or end
        bounds = _bounds(after, before, end, newest_first)

        segments = sorted(listing.overlapping(*bounds), key=attrgetter("first_id", "last_id"))
        yield ScanPortion(_batches(log, segments, *bounds, shortcuts, has_rows=has_sqlite_rows), end)
        if end is None:
            return

        # The next portion begins where this one has ended, and may be larger.
        if newest_first:
            before = end
        else:
            after = end
        sqlite_row_limit = min(GROWTH * sqlite_row_limit, MOST_ROWS)
        row_group_limit = min(GROWTH * row_group_limit, largest_group_limit)


class _Listing:
    """The segments of a scan, from one lazy query of the catalog."""

    def __init__(self, log: Log, after: str, before: str, *, newest_first: bool) -> None:
        self.newest_first = newest_first
        self._unread = log.overlapping(after, before, newest_first=newest_first)
        self._reached: list[Segment] = []  # taken from `_unread`, and kept because the next portion may need them, too

    def overlapping(self, after: str, before: str) -> Iterator[Segment]:
        """Iterate over the segments that may have messages between two exclusive ids, in the order of the scan.

        From one call to the next, the start of the range must not move against the direction of the scan.
        """

        def is_passed(segment: Segment) -> bool:
            return segment.first_id >= before if self.newest_first else segment.last_id <= after

        def is_begun(segment: Segment) -> bool:
            return segment.last_id > after if self.newest_first else segment.first_id < before

        def further() -> Iterator[Segment]:
            for segment in itertools.filterfalse(is_passed, self._unread):
                self._reached.append(segment)
                yield segment

        # Forget the segments that the scan has left behind. Yield the other ones that were read from the catalog
        # before, and then further ones, until one begins beyond the range.
        self._reached = list(itertools.filterfalse(is_passed, self._reached))
        return itertools.takewhile(is_begun, itertools.chain(self._reached, further()))


def _is_summarised(shortcuts: PartTests, bounds: tuple[str, str], reader: Reader, part: PartIndex) -> bool:
    is_whole = part.is_between(*bounds) and reader.shows_all(part.rows)
    return is_whole and shortcuts.may_match(part) and shortcuts.is_summarised(part)


def _needs_rows(shortcuts: PartTests, bounds: tuple[str, str], reader: Reader, part: PartIndex) -> bool:
    return part.overlaps(*bounds) and shortcuts.may_match(part) and not _is_summarised(shortcuts, bounds, reader, part)


def _bounds(after: str, before: str, end: str | None, newest_first: bool) -> tuple[str, str]:
    """Return the exclusive bounds of the portion that includes `end`."""
    if end is None:
        return after, before
    if newest_first:
        return ids.previous(end), before
    return after, just_above(end)


class _RowsEnd(NamedTuple):
    """Where the SQLite rows make a portion end.

    Attributes:
        last_id: the id of the last row that fits; None if all do.
        limit: the limit on the number of rows, lowered as far as their size required.
        has_rows: False if the whole range has no rows.
    """

    last_id: str | None
    limit: int
    has_rows: bool


def _end_in_sqlite(log: Log, bounds: tuple[str, str], limit: int, most_bytes: float, newest_first: bool) -> _RowsEnd:
    """Find where a portion must end to have at most `limit` SQLite rows, with at most `most_bytes`.

    Return the id of the last row that fits (None if all do), `limit` as lowered to fit the bytes, and whether the range
    has any rows. A single row fits however large it is.
    """
    query = _EXTENT.format(log.topic_filter.condition, "DESC" if newest_first else "ASC")
    while True:
        count, size_bytes, lowest_id, highest_id = log.sql.execute(query, (*bounds, limit)).fetchone()
        if size_bytes <= most_bytes or count == 1:
            break

        # Too many bytes: scale the number of rows down in proportion, with a margin of 10 %, and measure again.
        limit = max(1, int(0.9 * count * most_bytes / size_bytes))

    # With fewer rows than the limit, the portion can take the whole range.
    if count < limit:
        return _RowsEnd(None, limit, has_rows=count > 0)
    return _RowsEnd(lowest_id if newest_first else highest_id, limit, has_rows=True)


class _PortionSize(NamedTuple):
    """How much work the next portion may have.

    Attributes:
        groups: its row groups, if no segments overlap; below 1, that fraction of one.
        cost: the worst-case work for a message.
        uncut_groups: it cuts no part before it has so many row groups.
    """

    groups: float
    cost: int
    uncut_groups: float

    @property
    def takes_whole_parts(self) -> bool:
        """True if it need not end within a part. Planning it then reads no Parquet metadata."""
        return self.uncut_groups > 0 and self.groups >= MOST_GROUPS / 2


class _CandidateEnd(Struct, frozen=True):
    """A place at which a portion may end. It is always paired with its id.

    Attributes:
        segment: the name of the segment in which a row group or a part ends there.
        work: since the last end in that segment, in row groups.
        ends_part: the rest of the part is in the portion, too.
        reads_rows: False if the index of the part says enough.
        least_work: a portion with less work does not end here.
    """

    segment: str
    work: float
    ends_part: bool
    reads_rows: bool = True
    least_work: float = 0


def _group_ends(
    reader: Reader, after: str, before: str, *, limit: float, newest_first: bool
) -> Iterator[tuple[str, _CandidateEnd]]:
    """Yield (id, _CandidateEnd) for each row group of a segment that ends between two ids, in the order of the scan.

    A `limit` below 1 means that even one row group is too much work. It then yields only the id at which that fraction
    of a row group ends, if the range has so many rows.
    """
    name = reader.segment.name
    if limit < 1:
        rows = reader.rows_between(after, before)

        # This is the number of rows that make up that fraction, at the segment's mean size of a row.
        count = int(limit * ROW_BYTES / reader.row_bytes())
        if count < len(rows):
            last_row = rows[-1 - count] if newest_first else rows[count]
            yield reader.id_of(last_row), _CandidateEnd(name, 1, ends_part=False)
    else:
        # The last of these ends counts as the end of the part, because the scan needs nothing after it here.
        ends = [end for end in reader.group_ends(newest_first=newest_first) if after < end < before]
        yield from ((end, _CandidateEnd(name, 1, ends_part=end == ends[-1])) for end in ends)


def _groups_in(part: PartIndex, segment: Segment) -> int:
    """Estimate the row groups of a part from the catalog."""
    group_rows = DEFAULT_LIMITS.run_group_rows if segment.run_set else DEFAULT_LIMITS.group_rows
    content_bytes = segment.content_bytes * len(part.rows) / segment.length
    return math.ceil(max(len(part.rows) / group_rows, content_bytes / DEFAULT_LIMITS.run_group_bytes))


def _index_only_end(segment: Segment, size: _PortionSize, index_cost: int, *, is_remote: bool) -> _CandidateEnd:
    """Return the end of a part that its index rules out or answers, which counts as a small fraction of a row group.

    A portion takes `most_indexes / index_cost` such parts, and one of the largest size always takes `most_indexes`.
    """
    most_indexes = MOST_FETCHED if is_remote else MOST_INDEXES
    work = min(size.groups * index_cost, MOST_GROUPS) / most_indexes
    return _CandidateEnd(segment.name, work, ends_part=True, reads_rows=False)


def _quick_end(segment: Segment, size: _PortionSize) -> _CandidateEnd:
    """Return the end of a *quick* part, such as one with a cached result. MOST_QUICK of those fill a portion.

    Quick parts are reduced together, so one ends a portion only if that has the work of at least LEAST_QUICK of them.
    """
    work = max(size.groups, size.uncut_groups) / MOST_QUICK
    return _CandidateEnd(segment.name, work, ends_part=True, reads_rows=False, least_work=LEAST_QUICK * work)


class _SegmentWalker(Struct):
    """Walks through overlapping segments side by side, and finds the places at which one portion may end.

    Attributes:
        bounds: the exclusive ids between which the portion lies.
        takes_whole_parts: a part that lies within the bounds offers only its own end, not those of its row groups.
        open_parts: by the name of each segment, the ids of the part that its walk is in. Each walk pauses at its next
            candidate, so this is the part that an earlier end would cut.
    """

    log: Log
    bounds: tuple[str, str]
    size: _PortionSize
    shortcuts: PartTests
    newest_first: bool
    takes_whole_parts: bool
    open_parts: dict[str, IdRange] = field(default_factory=dict)

    def walk(self, segments: Iterable[Segment]) -> Iterator[tuple[str, _CandidateEnd]]:
        """Yield the candidate ends of all segments with their ids, in the order of the scan."""
        # The merge opens a segment only when it reaches the id at which that begins, so `first` is empty.
        walks = (
            (segment.last_id if self.newest_first else segment.first_id, self._walk_segment(segment))
            for segment in segments
        )
        return merge(first=iter(()), others=walks, key=descending_id if self.newest_first else str)

    def _walk_segment(self, segment: Segment) -> Iterator[tuple[str, _CandidateEnd]]:
        """Yield the candidate ends of one segment with their ids, and keep its entry in `open_parts` up to date."""
        after, before = self.bounds
        shortcuts = self.shortcuts
        reader = self.log.reader(segment)
        is_remote = self.log.segments.is_remote(segment)
        index_only_end = _index_only_end(segment, self.size, shortcuts.cost, is_remote=is_remote)
        quick_end = _quick_end(segment, self.size)

        if not reader.indexes:  # A segment without an index counts as one part, all of which must be read.
            self.open_parts[segment.name] = IdRange(segment.first_id, segment.last_id)
            yield from self._row_group_ends(reader, after, before)

        parts = [part for part in reader.indexes if part.overlaps(after, before)]
        for part in reversed(parts) if self.newest_first else parts:
            first_id, last_id = part.entry.first_id, part.entry.last_id
            last_scanned_id = first_id if self.newest_first else last_id
            if not shortcuts.may_match(part):  # The scan skips this part, so cutting it does no harm.
                yield last_scanned_id, index_only_end
                continue

            self.open_parts[segment.name] = IdRange(first_id, last_id)
            if not is_remote and shortcuts.is_quick(part) and reader.shows_all(part.rows):
                yield last_scanned_id, quick_end
            elif _is_summarised(shortcuts, self.bounds, reader, part):
                yield last_scanned_id, index_only_end
            elif self.takes_whole_parts and part.is_between(after, before):
                yield last_scanned_id, _CandidateEnd(segment.name, _groups_in(part, segment), ends_part=True)
            else:
                bounds_in_part = max(after, just_below(first_id)), min(before, just_above(last_id))
                yield from self._row_group_ends(reader, *bounds_in_part)
        self.open_parts.pop(segment.name, None)

    def _row_group_ends(self, reader: Reader, after: str, before: str) -> Iterator[tuple[str, _CandidateEnd]]:
        """Yield the ends of the row groups between two ids, or one end inside a group if a whole one costs too much."""
        return _group_ends(reader, after, before, limit=self.size.groups, newest_first=self.newest_first)


def _end_in_segments(
    log: Log, listing: _Listing, bounds: tuple[str, str], size: _PortionSize, *, shortcuts: PartTests, likely_end: str
) -> str | None:
    """Find the id at which a portion of a scan has enough work in segments; None if the whole range has less.

    The *candidates* are the ends of row groups and parts. Their work is added up in the order of the scan, and a row
    group that must be read counts as 1.

    `likely_end` is "", or the id at which an ascending scan will probably stop. The portion then ends at the latest
    with the first candidate that reaches this id.
    """
    after, before = bounds
    takes_whole_parts = size.takes_whole_parts and not likely_end  # A whole part could reach far beyond that id.
    walker = _SegmentWalker(log, bounds, size, shortcuts, listing.newest_first, takes_whole_parts)
    work = 0.0
    for candidate_id, candidate in walker.walk(listing.overlapping(after, before)):
        if not after < candidate_id < before:
            break
        work += candidate.work
        reaches_likely_end = after < likely_end <= candidate_id
        if reaches_likely_end or _is_good_end(candidate_id, candidate, walker.open_parts, work, size):
            return str(candidate_id)
    return None


def _is_good_end(
    end_id: str, end: _CandidateEnd, open_parts: Mapping[str, IdRange], work: float, size: _PortionSize
) -> bool:
    """Decide whether a portion of a scan that has collected `work` so far, measured in row groups, ends at `end_id`.

    The normal limit is `size.groups`. But segments overlap, and an end that lies inside a *part* (a series of row
    groups with one index) of another segment *cuts* it, so that the next portion must open that part again. So:

    - An end that cuts parts must wait for the limit once more for each of them.
    - An end that cuts nothing and completes a part is welcome, and is taken from half of the limit on.

    `open_parts` has the range of ids of the part that each segment is in at this point.
    """
    limit = size.groups

    # A part of which only the index was read is cheap, so there is no reason to end early after it.
    if not end.reads_rows and work < max(limit, end.least_work):
        return False

    # Count the parts of other segments that this end would cut.
    others = (part for name, part in open_parts.items() if name != end.segment)
    cut_parts = sum(1 for part in others if part.first <= end_id <= part.last)
    if cut_parts:
        # With a limit of 4 and two cut parts, the portion goes on to 12 row groups. MOST_OVERLAP caps that.
        limit_for_all = min((1 + cut_parts) * max(limit, end.work), MOST_OVERLAP / size.cost)
        return work >= max(limit, limit_for_all, size.uncut_groups)

    # The end cuts no other segment's part. It is taken early only if it also completes a part that was read.
    if end.ends_part and end.reads_rows:
        # A full part has MOST_GROUPS / 2 row groups. That limit means "one part", so even a short part meets it.
        is_one_part = limit == MOST_GROUPS / 2
        return is_one_part or 2 * work > limit
    return work >= limit


def _batches(
    log: Log, segments: Sequence[Segment], after: str, before: str, shortcuts: PartTests, *, has_rows: bool
) -> Iterator[Batch]:
    """Yield the messages of one portion: a batch of SQLite rows, then the parts of files, then the blocks."""
    # All segments are opened first, so that a miss fetches their indexes from the bucket in parallel.
    opened = together(lambda segment: _pieces(log.reader(segment), after, before, shortcuts), segments)
    pieces = list(itertools.chain.from_iterable(opened))

    if has_rows:
        query = f"SELECT count(*) FROM messages WHERE id > ? AND id < ? AND {log.row_condition}"  # noqa: S608
        (count,) = log.sql.execute(query, (after, before)).fetchone()
        if count:
            yield _row_batch(log, count, after, before)

    # Each piece is (reader, rows, part). Those of files become one batch each, unless that is empty.
    parts = (FileBatch(file, rows, log.message, part) for file, rows, part in pieces if isinstance(file, FileReader))
    yield from filter(len, parts)

    # Blocks are small, so several of them share a batch.
    blocks = [reader for reader, rows, _ in pieces if rows and isinstance(reader, BlockReader)]
    for group in batched(blocks, attrgetter("segment.content_bytes"), max_bytes=BLOCK_BYTES, max_items=len(blocks)):
        if joined := _block_batch(log, group, after, before):
            yield joined


def _row_batch(log: Log, count: int, after: str, before: str) -> Batch:
    """Make a batch of the `count` SQLite rows between two ids. Each column is read when the scan first asks for it."""

    @cache
    def strings(name: str) -> pa.Array:
        """Read one column of all these rows as a single joined value, and split it into an Arrow array."""
        # The values are joined by the byte 0xFF, which never occurs in UTF-8.
        (joined,) = log.sql.execute(_COLUMN.format(name, log.row_condition), (after, before)).fetchone()
        values = pa.array(joined.split(b"\xff"), pa.binary())
        if len(values) == count:  # Otherwise a damaged value contains the separator.
            with suppress(pa.ArrowInvalid):
                return values.cast(pa.string())
        raise UnusableError(f"the column {name} of a message is not UTF-8")

    def messages(rows: Sequence[int]) -> list[Message]:
        wanted = strings("id").take(pa.array(rows, pa.int64())).to_pylist()
        stored_by_id = log.get(wanted)
        return [log.message(stored_by_id[message_id]) for message_id in wanted]

    return JsonBatch(count, strings, messages)


def _pieces(
    reader: Reader, after: str, before: str, shortcuts: PartTests
) -> list[tuple[Reader, range, PartIndex | None]]:
    """Return (reader, rows, index) for each part of a segment that may have matches between two ids.

    A segment without an index is one piece, whose index is None.
    """
    if not reader.indexes:
        return [(reader, reader.rows_between(after, before), None)]
    pieces: list[tuple[Reader, range, PartIndex | None]] = []
    for part in reader.indexes:
        if part.overlaps(after, before) and shortcuts.may_match(part):
            # Take the part's rows that lie within the bounds. If all of them do, no ids need to be read.
            rows = part.rows if part.is_between(after, before) else reader.rows_between(after, before)
            first_row = max(rows.start, part.rows.start)
            end_row = min(rows.stop, part.rows.stop)
            pieces.append((reader, range(first_row, end_row), part))
    return pieces


def _block_batch(log: Log, readers: Sequence[BlockReader], after: str, before: str) -> Batch:
    """Combine the visible messages of several blocks between two ids into one batch in id order.

    That is faster than a batch for each block, because a scan has a fixed cost for each batch.
    """
    # `starts` has the index of each block's first row. Blocks with 3 and 2 rows, for example, give [0, 3, 5].
    parts = [(reader, reader.visible_between(after, before)) for reader in readers]
    starts = list(itertools.accumulate((len(rows) for _, rows in parts), initial=0))

    def unsorted(name: str) -> pa.Array:
        """Return one column of all these rows, block after block."""
        values = itertools.chain.from_iterable(reader.values(name, rows) for reader, rows in parts if rows)
        return pa.array(list(values), pa.string())

    def place(index: int) -> Place:
        """Translate an index among all these rows into its block and its row there."""
        number = bisect.bisect(starts, index) - 1
        reader, rows = parts[number]
        return Place(reader, rows[index - starts[number]])

    def messages(rows: Sequence[int]) -> list[Message]:
        """Decode the messages at some positions of the batch, which is in id order."""
        indices = order.take(pa.array(rows, pa.int64())).to_pylist()
        return [log.message(stored) for stored in decoded(map(place, indices))]

    def members() -> FieldArrays:
        """Return the names and values of the fields of all these messages, in id order."""
        return gathered([(reader.members(), rows) for reader, rows in parts if rows], order)

    # An index counts the rows of all blocks, one block after the other. `order` has those indices in id order.
    order = pc.sort_indices(unsorted("id"))
    # `members` gives the parsed fields, but parses each block as a whole. That pays only if most of the rows are
    # wanted. Otherwise the batch parses the fields of its own rows.
    has_most = 2 * len(order) >= sum(reader.segment.length for reader in readers)
    return JsonBatch(
        len(order),
        lambda name: unsorted(name).take(order),
        messages,
        members if has_most else None,
        may_have_parts=lambda: any(reader.may_have_parts() for reader in readers),
    )
