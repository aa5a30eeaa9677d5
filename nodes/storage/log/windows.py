"""Divides a scan into windows: consecutive ranges of ids, each with a bounded amount of work.

Windows start small, so that a search with many hits reads little, and grow so that a full scan has few of them. They
end where a row group ends, which saves reading ids. A window may span many parts that need only their index.

Where segments overlap, as the runs of a large one do, the end of a window cuts the parts of all but one. Each of those
is then opened twice, and its cubes are useless. So windows are longer there, and prefer an end that cuts nothing.
"""

import bisect
import itertools
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from operator import attrgetter
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.batches import batched
from common.protocol.content import Message
from nodes.storage.batch import Batch, JsonBatch, ScanWindow
from nodes.storage.db.connections import UnusableError
from nodes.storage.index import PartIndex, Shortcuts
from nodes.storage.log.reader import Course, Log, together
from nodes.storage.log.streams import Place, decoded, descending_id, merge
from nodes.storage.segments.arrow.file_batch import FileBatch
from nodes.storage.segments.blocks import BlockReader
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.reader import Reader
from nodes.storage.values import IdRange

FIRST_ROWS, MOST_ROWS = 256, 8_192  # SQLite rows in a window
ROW_BYTES = 3_000_000  # limit on their texts and fields
BLOCK_BYTES = 3_000_000  # limit on the texts and fields of the blocks in one batch
MOST_GROUPS = 16  # limit on the row groups that end in a window, for each of the segments that overlap there
MOST_OVERLAP = 128  # the same for all of those segments together
MOST_INDEXES, MOST_FETCHED = 512, 64  # parts in a window of which only the index is read: on the disk, in the bucket
GROWTH = 4

_EXTENT = """SELECT count(*), total(size), min(id), max(id) FROM (
    SELECT id, length(CAST(msg AS BLOB)) + length(CAST(fields AS BLOB)) AS size FROM messages
    WHERE id > ? AND id < ? AND {} ORDER BY id {} LIMIT ?)"""
# One value instead of many rows: Python would take the interpreter lock again for each row. UTF-8 has no byte ff.
_COLUMN = """SELECT CAST(coalesce(group_concat({0}, x'ff'), '') AS BLOB)
    FROM (SELECT {0} FROM messages WHERE id > ? AND id < ? AND {1} ORDER BY id)"""


def windows(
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
    shortcuts: Shortcuts | None = None,
) -> Iterator[ScanWindow]:
    """The windows between two exclusive ids; `Snapshot.windows` describes the arguments."""
    may_match, is_summarised, index_cost = shortcuts or Shortcuts()
    shortcuts = Shortcuts(cache(may_match), cache(is_summarised), index_cost)
    course = Course(after, before, newest_first, is_scan=True, reads_texts=reads_texts)
    most_groups = MOST_GROUPS / cost
    rows, groups = FIRST_ROWS, most_groups if likely_end else min(1, most_groups)
    uncut_groups = MOST_OVERLAP / (usual_cost or cost) if reads_all and most_groups >= 1 else 0
    log.course = course._replace(needs_rows=partial(_needs_rows, shortcuts, (after, before)))
    listing, has_rows = _Listing(log, after, before, newest_first=newest_first), True
    while True:
        end = None
        if has_rows:
            end, rows = _end_of_rows(log, (after, before), rows, ROW_BYTES * min(1, most_groups), newest_first)
            has_rows = rows > 0
        bounds = _bounds(after, before, end, newest_first)
        size = _WindowSize(groups, cost, uncut_groups)
        end = _end_of_groups(log, listing, bounds, size, shortcuts=shortcuts, goal=likely_end) or end
        bounds = _bounds(after, before, end, newest_first)
        segments = sorted(listing.overlapping(*bounds), key=attrgetter("first_id", "last_id"))
        yield ScanWindow(_batches(log, segments, *bounds, shortcuts, has_rows=has_rows), end)
        if end is None:
            return
        after, before = (after, end) if newest_first else (end, before)
        rows, groups = min(GROWTH * rows, MOST_ROWS), min(GROWTH * groups, MOST_GROUPS / (usual_cost or cost))


class _Listing:
    """The segments of a scan, from one lazy query of the catalog."""

    def __init__(self, log: Log, after: str, before: str, *, newest_first: bool) -> None:
        self.newest_first = newest_first
        self._unread, self._reached = log.overlapping(after, before, newest_first=newest_first), list[Segment]()

    def overlapping(self, after: str, before: str) -> Iterator[Segment]:
        """Like `Log.overlapping`. The start of the range must not move against the direction of the scan."""

        def is_passed(segment: Segment) -> bool:
            return segment.first_id >= before if self.newest_first else segment.last_id <= after

        def is_begun(segment: Segment) -> bool:
            return segment.last_id > after if self.newest_first else segment.first_id < before

        def further() -> Iterator[Segment]:
            for segment in itertools.filterfalse(is_passed, self._unread):
                self._reached.append(segment)
                yield segment

        self._reached = list(itertools.filterfalse(is_passed, self._reached))
        return itertools.takewhile(is_begun, itertools.chain(self._reached, further()))


def _is_summarised(shortcuts: Shortcuts, bounds: tuple[str, str], reader: Reader, part: PartIndex) -> bool:
    return part.is_between(*bounds) and reader.shows_all(part.rows) and shortcuts.is_summarised(part)


def _needs_rows(shortcuts: Shortcuts, bounds: tuple[str, str], reader: Reader, part: PartIndex) -> bool:
    return part.overlaps(*bounds) and shortcuts.may_match(part) and not _is_summarised(shortcuts, bounds, reader, part)


def _bounds(after: str, before: str, end: str | None, newest_first: bool) -> tuple[str, str]:
    """The exclusive bounds of the window that includes `end`."""
    if end is None:
        return after, before
    return (ids.previous(end), before) if newest_first else (after, f"{end}~")


def _end_of_rows(
    log: Log, bounds: tuple[str, str], limit: int, most_bytes: float, newest_first: bool
) -> tuple[str | None, int]:
    """The id of the last SQLite row that fits into a window, or None if all do; and the limit that made them fit.

    That limit is 0 if there are no rows.
    """
    query = _EXTENT.format(log.topic_filter.condition, "DESC" if newest_first else "ASC")
    while True:
        count, size, first, last = log.sql.execute(query, (*bounds, limit)).fetchone()
        if size <= most_bytes or count == 1:
            return (first if newest_first else last) if count == limit else None, limit if count else 0
        limit = max(1, int(0.9 * count * most_bytes / size))


class _WindowSize(NamedTuple):
    """How much work the next window may have.

    Attributes:
        groups: its row groups, if no segments overlap; below 1, that fraction of one.
        cost: the worst-case work for a message.
        uncut_groups: it cuts no part before it has so many row groups.
    """

    groups: float
    cost: int
    uncut_groups: float


class _End(NamedTuple):
    """An id at which a window may end.

    Attributes:
        segment: the name of the segment in which a row group or a part ends there.
        work: since the last end in that segment, in row groups.
        ends_part: the rest of the part is in the window, too.
        reads_rows: False if the index of the part says enough.
    """

    segment: str
    work: float
    ends_part: bool
    reads_rows: bool = True


def _group_ends(
    reader: Reader, after: str, before: str, *, limit: float, newest_first: bool
) -> Iterator[tuple[str, _End]]:
    """The ends of the row groups between two ids; for a `limit` below 1, only the end of that fraction of the first."""
    name = reader.segment.name
    if limit < 1:
        rows, count = reader.rows_between(after, before), int(limit * ROW_BYTES / reader.row_bytes())
        if count < len(rows):
            yield reader.id_of(rows[~count if newest_first else count]), _End(name, 1, ends_part=False)
    else:
        ends = [end for end in reader.group_ends(newest_first=newest_first) if after < end < before]
        yield from ((end, _End(name, 1, ends_part=end == ends[-1])) for end in ends)


def _end_of_groups(
    log: Log, listing: _Listing, bounds: tuple[str, str], size: _WindowSize, *, shortcuts: Shortcuts, goal: str
) -> str | None:
    """The id at which a window has its size; None if the range has less.

    The row group that reaches the id `goal` is the last.
    """
    (after, before), newest_first = bounds, listing.newest_first
    ends_within = partial(_group_ends, limit=size.groups, newest_first=newest_first)
    pending: dict[str, IdRange] = {}  # by segment, the bounds of its next part, unless the index rules that out

    def ends(segment: Segment) -> Iterator[tuple[str, _End]]:
        reader = log.reader(segment)
        most_indexes = MOST_FETCHED if log.segments.is_remote(segment) else MOST_INDEXES
        index_work = min(size.groups * shortcuts.cost, MOST_GROUPS) / most_indexes
        index_only = _End(segment.name, index_work, ends_part=True, reads_rows=False)
        if not reader.indexes:
            pending[segment.name] = IdRange(segment.first_id, segment.last_id)
            yield from ends_within(reader, after, before)
        for part in reader.indexes[:: -1 if newest_first else 1]:
            first_id, last_id = part.entry.first_id, part.entry.last_id
            if not part.overlaps(after, before):
                continue
            if is_wanted := shortcuts.may_match(part):
                pending[segment.name] = IdRange(first_id, last_id)
            if is_wanted and not _is_summarised(shortcuts, bounds, reader, part):
                yield from ends_within(reader, max(after, first_id[:-1]), min(before, f"{last_id}~"))
            else:
                end = first_id if newest_first else last_id
                yield end, index_only
        pending.pop(segment.name, None)

    segments = listing.overlapping(after, before)
    sources = ((segment.last_id if newest_first else segment.first_id, ends(segment)) for segment in segments)
    done = 0.0
    for end, at in merge(iter(()), sources, descending_id if newest_first else str):
        if not after < end < before:
            break
        done += at.work
        if after < goal <= end or _is_good_end(end, at, pending, done, size):
            return str(end)
    return None


def _is_good_end(end: str, at: _End, pending: Mapping[str, IdRange], done: float, size: _WindowSize) -> bool:
    """True if a window should end here, after `done` work; `pending` has the part of each segment that it may cut.

    An end that cuts no part is taken from half of the limit on, and always if the limit is about one part. The next
    window must open each cut part again, so an end that cuts some is taken only after the limit for each of them.
    """
    limit = size.groups
    if not at.reads_rows and done < limit:
        return False
    others = (part for name, part in pending.items() if name != at.segment)
    if cut_parts := sum(part.first <= end <= part.last for part in others):
        limit_for_all = min((1 + cut_parts) * max(limit, at.work), MOST_OVERLAP / size.cost)
        return done >= max(limit, limit_for_all, size.uncut_groups)
    if at.ends_part and at.reads_rows:
        is_one_part = limit == MOST_GROUPS / 2  # a full part of a sealed segment has so many row groups
        return is_one_part or 2 * done > limit
    return done >= limit


def _batches(
    log: Log, segments: Sequence[Segment], after: str, before: str, shortcuts: Shortcuts, *, has_rows: bool
) -> Iterator[Batch]:
    @cache
    def strings(name: str) -> pa.Array:
        (joined,) = log.sql.execute(_COLUMN.format(name, log.row_condition), (after, before)).fetchone()
        values = pa.array(joined.split(b"\xff"), pa.binary())
        if len(values) == count:
            with suppress(pa.ArrowInvalid):
                return values.cast(pa.string())
        raise UnusableError(f"the column {name} of a message is not UTF-8")

    def messages(rows: Sequence[int]) -> list[Message]:
        wanted = strings("id").take(pa.array(rows, pa.int64())).to_pylist()
        found = log.get(wanted)
        return [log.message(found[message_id]) for message_id in wanted]

    opened = together(lambda segment: _pieces(log.reader(segment), after, before, shortcuts), segments)
    readers = list(itertools.chain.from_iterable(opened))
    query = f"SELECT count(*) FROM messages WHERE id > ? AND id < ? AND {log.row_condition}"  # noqa: S608 (a constant)
    if has_rows and (count := log.sql.execute(query, (after, before)).fetchone()[0]):
        yield JsonBatch(count, strings, messages)
    for reader, rows, part in readers:
        if isinstance(reader, FileReader) and (batch := FileBatch(reader, rows, log.message, part)):
            yield batch
    blocks = [reader for reader, rows, _ in readers if rows and isinstance(reader, BlockReader)]
    for some in batched(blocks, attrgetter("segment.content_bytes"), max_bytes=BLOCK_BYTES, max_items=len(blocks)):
        if joined := _block_batch(log, some, after, before):
            yield joined


def _pieces(
    reader: Reader, after: str, before: str, shortcuts: Shortcuts
) -> list[tuple[Reader, range, PartIndex | None]]:
    """The rows of a segment between two ids, by part, without the parts that are ruled out."""
    if not reader.indexes:
        return [(reader, reader.rows_between(after, before), None)]
    pieces: list[tuple[Reader, range, PartIndex | None]] = []
    for part in reader.indexes:
        if part.overlaps(after, before) and shortcuts.may_match(part):
            rows = part.rows if part.is_between(after, before) else reader.rows_between(after, before)
            pieces.append((reader, range(max(rows.start, part.rows.start), min(rows.stop, part.rows.stop)), part))
    return pieces


def _block_batch(log: Log, readers: Sequence[BlockReader], after: str, before: str) -> Batch:
    """Combine blocks into one batch, because a scan has a fixed cost for each batch."""
    parts = [(reader, reader.visible_between(after, before)) for reader in readers]
    starts = list(itertools.accumulate((len(rows) for _, rows in parts), initial=0))

    def unsorted(name: str) -> pa.Array:
        values = itertools.chain.from_iterable(reader.values(name, rows) for reader, rows in parts if rows)
        return pa.array(list(values), pa.string())

    def place(index: int) -> Place:
        number = bisect.bisect(starts, index) - 1
        reader, rows = parts[number]
        return Place(reader, rows[index - starts[number]])

    def messages(rows: Sequence[int]) -> list[Message]:
        return list(map(log.message, decoded(map(place, order.take(pa.array(rows, pa.int64())).to_pylist()))))

    order = pc.sort_indices(unsorted("id"))
    return JsonBatch(len(order), lambda name: unsorted(name).take(order), messages)
