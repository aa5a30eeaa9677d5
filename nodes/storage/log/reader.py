"""Defines `Log`, which reads the messages of one snapshot by id, by key, by origin and sequence, or by arrival.

A message is either a row in SQLite, or a visible row of one block or segment file. A `Place` names such a block or
file, and the row in it. Segments overlap, so ordered reads merge lazily: a segment is opened only when the read reaches
its bound, and only the rows that are returned are decoded.

An *origin* is one run of a node, which numbers the records that it accepts in *sequence*. *Arrival numbers* give the
order in which this journal stored them. A *run* is one of the files of a large segment, which together are a *set*.
"""

import bisect
import contextlib
import copy
import heapq
import itertools
import sqlite3
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cached_property, partial
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple, Self, TypeVar, cast

from common.errors import DamagedError, StoreError
from common.protocol.log_message import Message
from common.protocol.replication import Record
from common.topics import includes
from nodes.storage.db import metadata_tables
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.metadata_tables import IN_LIST, RECORD, as_list, checked, select_among
from nodes.storage.log.ordered_merge import READ_AHEAD, Place, decoded, descending_id, merge
from nodes.storage.log.pending_removals import PendingRemovals
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import ENOUGH_BYTES, Fetched, NotFetchedError
from nodes.storage.segments.catalog import Segment, Span, Tier
from nodes.storage.segments.compressed_sqlite_blocks import BlockReader
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.reader_interface import Probe, Reader
from nodes.storage.segments.topic_sql_conditions import UNFILTERED, TopicFilter, stored_topics
from nodes.storage.value_types import ABOVE_ALL, ALL_IDS, IdRange, Stored

if TYPE_CHECKING:
    from nodes.storage.segments.file_reader import FileReader
    from nodes.storage.segments.index.part_index_reader import PartIndex

_ROWS = f"""SELECT {RECORD}, crc, coalesce(incarnation, 0), arrival
    FROM messages LEFT JOIN incarnations ON number = origin WHERE """  # noqa: S608 (made of constants, also below)
_ROWS_WITHOUT_TEXTS = _ROWS.replace(" msg,", " '',")
_MERGED = "SELECT id FROM superseded UNION ALL SELECT id FROM twins"
_new = tuple.__new__  # makes a named tuple in half the time of its constructor

T = TypeVar("T")


class Course(NamedTuple):
    """The range and the direction of a read, from which the fetches ahead of it are planned.

    Attributes:
        is_scan: it takes the whole range, not one page.
        reads_texts: it reads most columns.
        needs_rows: False for a part about which its index says enough.
        is_summarised: True for a part whose result comes from its index or from the cache of results.
    """

    after: str
    before: str
    newest_first: bool
    is_scan: bool = False
    reads_texts: bool = True
    needs_rows: "Callable[[Reader, PartIndex], bool]" = lambda _reader, _part: True
    is_summarised: "Callable[[Reader, PartIndex], bool]" = lambda _reader, _part: False


class Log:
    """The messages in one snapshot, which the caller provides. Rows, catalog and version vector all come from it.

    Args:
        sql: the connection, also for the tables that hold no messages.
        segments: the files.
        fetched: parts of archived segments that were fetched for this read.

    Attributes:
        pending: the removals that reads apply.
        shows, topic_filter: say whether it has the messages of a topic, in Python and in SQL; see `within`.
        course: of the ordered read that is under way, if there is one.

    Raises:
        StoreError: a read needs a segment that is missing or damaged, or the bucket, which has failed.
        NotFetchedError: a read needs parts of the bucket.
    """

    tiers: Collection[Tier] = tuple(Tier)  # in which look-ups search
    skipped: Collection[str] = ()  # the names of segments that reads in the order of ids leave out

    def __init__(self, sql: sqlite3.Connection, segments: Segments, fetched: Fetched | None = None) -> None:
        self.sql = sql
        self.segments = segments
        self.pending = PendingRemovals(sql)
        self.course: Course | None = None
        self.shows: Callable[[str], bool] = lambda _topic: True
        self.topic_filter = UNFILTERED
        self._fetched = {} if fetched is None else fetched

        # These caches are valid as long as the snapshot is.
        self._origins: dict[int, tuple[int, str]] = {}  # an origin's number in the tables, and its node's address
        self._readers: dict[tuple[str, bool], Reader] = {}  # by the segment's name and `with_duplicates`
        self._unexpired_readers: dict[str, Reader] = {}  # by the segment's name

    def within(self, topics: Collection[str] | None) -> Self:
        """Return a view of this snapshot that is limited to `topics`; see `common.topics.Topics`."""
        return self.narrowed(lambda topic: includes(topics, topic))

    def narrowed(self, keeps: Callable[[str], bool]) -> Self:
        """Return a view of this snapshot that shows only the topics for which `keeps` is true.

        If it keeps all stored topics, its SQL gets no extra condition.
        """
        view = copy.copy(self)
        view.shows = lambda topic: self.shows(topic) and keeps(topic)
        shown = tuple(filter(view.shows, view.stored_topics))
        view.topic_filter = TopicFilter(shown) if len(shown) < len(view.stored_topics) else UNFILTERED
        return view

    @cached_property
    def stored_topics(self) -> list[str]:
        """`default` and all topics that have rows or segments, also those that this log does not show."""
        return stored_topics(self.sql)

    @cached_property
    def vector(self) -> dict[int, int]:
        return metadata_tables.vector(self.sql)

    @cached_property
    def last_id(self) -> str:
        """The highest id in any block or segment; "" if there is none."""
        return catalog.last_id(self.sql)

    @property
    def unexpired_condition(self) -> str:
        """The part of `row_condition` that applies the pending removals."""
        return self.pending.row_condition

    @property
    def row_condition(self) -> str:
        """An SQL condition that is true for the rows of `messages` which this log shows."""
        return f"{self.topic_filter.condition} AND {self.unexpired_condition}"

    # Look-ups

    def get(self, message_ids: Collection[str]) -> dict[str, Stored]:
        """Return the messages that have one of these ids."""
        rows = {stored.record.id: stored for stored in self._rows(f"id {IN_LIST}", as_list(message_ids))}
        places = self.places([message_id for message_id in message_ids if message_id not in rows])
        return rows | dict(zip(places, decoded(places.values()), strict=True))

    def row(self, message_id: str) -> Stored:
        """Return the message that `locate` has found in a row; raises UnusableError if only an index has it."""
        for stored in self._all_rows("id = ?", message_id):
            return stored
        raise UnusableError(f"the message {message_id} is damaged")

    def rows_without_texts(self, message_ids: Collection[str]) -> Iterator[tuple[Stored, int]]:
        """Like `row` for many ids, with empty texts. Each comes with its checksum, which the caller must verify."""
        rows = self.sql.execute(f"{_ROWS_WITHOUT_TEXTS} id {IN_LIST}", (as_list(message_ids),))
        for *record, crc, origin, arrival in rows:
            yield Stored(Record(*record), origin, arrival), crc

    def places(self, message_ids: Collection[str]) -> dict[str, Place]:
        """Find the given ids in blocks and segments, and return the place of each one that is there.

        A message has only one place. So a damaged segment raises an error only if an id within its bounds is found
        nowhere else.
        """
        if not (candidates := self.containing(message_ids, self.tiers)):
            return {}
        probe = Probe(message_ids)
        wanted_count = len(set(message_ids))
        places: dict[str, Place] = {}
        damaged: list[tuple[Segment, DamagedError]] = []

        def find_in(segment: Segment) -> None:
            if len(places) == wanted_count:
                return
            try:
                places.update(_places_in(self.reader(segment), "id", probe))
            except DamagedError as error:
                damaged.append((segment, error))

        # Search the segments with the most rows first, because they most likely have an id. `together` collects what
        # all of them need from the bucket, so that it is downloaded in parallel.
        together(find_in, sorted(candidates, key=attrgetter("length"), reverse=True))

        # Damage matters only if one of the ids that were not found lies within the bounds of that segment.
        for segment, error in damaged:
            if within(segment, sorted(set(message_ids) - places.keys())):
                raise error
        return places

    def unknown(self, message_ids: Collection[str]) -> set[str]:
        """Return those of the ids whose messages are neither stored here nor merged into another message."""
        query = f"SELECT id FROM (SELECT id FROM messages WHERE {self.row_condition} UNION ALL {_MERGED}) WHERE id"  # noqa: S608
        missing = set(message_ids)
        known = select_among(self.sql, query, message_ids)
        missing.difference_update(message_id for (message_id,) in known)
        # If none was known, pass the caller's list instead of the set: it is usually in id order, and so sorts faster.
        missing.difference_update(self.places(missing if known else message_ids))
        return missing

    def unsealed_with_keys(self, keys: Collection[str]) -> list[Stored]:
        """Return the messages with these idempotency keys that are still in SQLite, in the order of arrival.

        They are rows, or are in blocks (compressed batches). Messages that retention has expired but not deleted yet
        are included.
        """
        in_rows = [key for (key,) in select_among(self.sql, "SELECT key FROM messages WHERE key", keys)]
        messages = list(self._all_rows(f"key {IN_LIST}", as_list(in_rows))) if in_rows else []
        if keys and self.last_id:  # `last_id` is "" if there is no block or segment at all.
            blocks = catalog.blocks_within(self.sql, "key", min(keys), max(keys))
            messages += decoded(place for _, place in self.find(blocks, "key", keys, self.stored_reader))
        return sorted(messages, key=lambda stored: stored.arrival)

    def containing(self, message_ids: Collection[str], tiers: Collection[Tier]) -> list[Segment]:
        """Return the segments in `tiers` whose range of ids includes at least one of the given ids."""
        if not message_ids or min(message_ids) > self.last_id:
            return []
        ordered = sorted(message_ids)
        if set(tiers) != {Tier.BLOCK}:
            return catalog.containing(self.sql, ordered, tiers, self.topic_filter)

        # A commit looks only in blocks (batches in SQLite), and those have an index of their own. It finds the blocks
        # near the range of the ids, of which only those count that still show messages and span one of the ids.
        near = catalog.blocks_within(self.sql, "id", ordered[0], ordered[-1])
        return [block for block in self._shown(near) if block.messages and within(block, ordered)]

    def find(
        self, segments: Iterable[Segment], column: str, values: Collection[str], open_: Callable[[Segment], Reader]
    ) -> list[tuple[str, Place]]:
        """Look up values of the column "id" or "key" in some segments, with the readers that `open_` returns."""
        probe = Probe(values)
        by_segment = together(lambda segment: _places_in(open_(segment), column, probe), segments)
        return list(itertools.chain.from_iterable(by_segment))

    # Ordered reads

    def between(
        self, after: str, before: str, *, newest_first: bool = False, read_ahead: int = READ_AHEAD
    ) -> Iterator[Stored]:
        """Return the messages between two exclusive ids, in id order."""
        rows = self._ordered_rows("id > ? AND id < ?", (after, before), "id", descending=newest_first)

        # If no block or segment has such high ids, the SQLite rows are all there is.
        if after >= self.last_id:
            return rows
        entries = self._merge_by_id(((row.record.id, row) for row in rows), Course(after, before, newest_first))
        return decoded(map(itemgetter(1), entries), read_ahead)

    def locate(self, after: str, limit: int) -> list[tuple[str, Place | None]]:
        """Return the first `limit` ids above `after`, each with its place in a segment, or None for a row."""
        rest = f"{self.unexpired_condition} AND id > ? ORDER BY id LIMIT ?"
        queries = [
            f"SELECT id, NULL FROM messages WHERE {part.condition} AND {rest}"  # noqa: S608
            for part in self.topic_filter.split()
        ]
        rows = heapq.merge(*(self.sql.execute(query, (after, limit)) for query in queries))
        located = self._merge_by_id(iter(rows), Course(after, ABOVE_ALL, newest_first=False))
        return list(itertools.islice(located, limit))

    def newest_bound(self, count: int) -> str:
        """Return the id of the newest message that is not among the newest `count`, or "" if there is none.

        With the ids a, b, c, d and a count of 2, that is b.
        """
        # Count among the SQLite rows alone first. The NULL gives them the form (id, place) that `_merge_by_id` takes.
        query = f"SELECT id, NULL FROM messages WHERE {self.row_condition} ORDER BY id DESC LIMIT ? OFFSET ?"  # noqa: S608
        bound, _ = self.sql.execute(query, (1, count)).fetchone() or ("", None)

        # A block or a segment has higher ids than that bound, so count again with their messages merged in.
        if bound < self.last_id:
            rows = self.sql.execute(query, (count + 1, 0))
            newest = self._merge_by_id(rows, Course(bound, ABOVE_ALL, newest_first=True))
            bound, _ = next(itertools.islice(newest, count, None), ("", None))
        return str(bound)

    def of_origin(
        self, origin: int, after: int, upto: int, *, read_ahead: int = READ_AHEAD, needed: IdRange = ALL_IDS
    ) -> Iterator[Stored]:
        """Return the messages that are stored with an origin's records in (after, upto], in their order.

        Aliases are left out.

        Segments outside of the `needed` ids are left out.
        """
        return itertools.chain.from_iterable(self._spans_of_origin(origin, after, upto, read_ahead, needed))

    def _spans_of_origin(
        self, origin: int, after: int, upto: int, read_ahead: int, needed: IdRange
    ) -> Iterator[Iterable[Stored]]:
        """Yield the result of `of_origin` in consecutive pieces, each read in the fastest way that fits.

        Sequence numbers that no segment has are read from the rows alone. Those in local files are read in bulk with
        Arrow. From the first block or remote segment on, all the rest is merged record by record.
        """

        def segments_within(span: Span) -> Iterator[tuple[int, Segment]]:
            for first_sequence, segment in catalog.of_origin(self.sql, span, self.topic_filter):
                if needed.overlaps(segment.first_id, segment.last_id) and not self.pending.has_expired(segment):
                    yield first_sequence, segment

        # `count` is how many records one bulk read decodes. A reader that has nothing of this origin yet (`after` is 0)
        # often wants only the first record, to see when it arrived. So the first read then takes just one.
        count = read_ahead if after else 1
        while after < upto:
            # Find the next segment with records of this origin. The numbers before it, or all if there is none, are in
            # rows.
            first_sequence, segment = next(segments_within(Span(origin, after, upto)), (upto + 1, None))
            if first_sequence > after + 1:
                yield self.rows_of_origin(origin, after, first_sequence - 1)
                after = first_sequence - 1
            if not segment:
                return

            # Read in bulk from local files, up to the sequence number `end`.
            span = Span(origin, after, upto)
            end = after
            if self._local_file_reader(segment):
                from nodes.storage.log import records_by_origin  # noqa: PLC0415 (imports pyarrow)

                files = records_by_origin.SnapshotFiles(segments_within, self._local_file_reader, self.segments.decoded)
                sealed, end = records_by_origin.read(files, span, count)

            # The next segment is a block or is in the bucket, or overlaps one that is. Take the slow way for the rest.
            if end == after:
                yield self._merged_by_record(*span, min(read_ahead, READ_AHEAD), needed)
                return

            # Rows in SQLite may lie between the sealed records.
            yield heapq.merge(self.rows_of_origin(origin, after, end), sealed, key=attrgetter("record.sequence"))
            after = end
            count = read_ahead

    def _local_file_reader(self, segment: Segment) -> "FileReader | None":
        if segment.is_block or self.segments.is_remote(segment):
            return None
        return cast("FileReader", self.reader(segment, with_duplicates=True))

    def _merged_by_record(
        self, origin: int, after: int, upto: int, read_ahead: int, needed: IdRange
    ) -> Iterator[Stored]:
        """Return an origin's messages in (after, upto] by merging rows, blocks, files and objects record by record."""
        rows = self.rows_of_origin(origin, after, upto)
        # `tee` lets this function look at the first segments, while the merge still gets all of them, lazily.
        segments, preview = itertools.tee(
            (first_sequence, segment)
            for first_sequence, segment in catalog.of_origin(self.sql, Span(origin, after, upto), self.topic_filter)
            if needed.overlaps(segment.first_id, segment.last_id)
        )
        first_entry = next(preview, None)
        if not first_entry:
            return rows
        _, first_segment = first_entry

        # The merge opens every segment that may have the very first record, one after the other, and would wait for a
        # download for each that is in the bucket. Opening those here, `together`, makes the downloads parallel.
        remote = []
        for first_sequence, segment in preview:
            if first_sequence > after + 1:
                break
            if self.segments.is_remote(segment):
                remote.append(segment)
        numbered = partial(self._by_number_with_set, origin=origin, after=after, upto=upto)
        if remote:
            together(lambda segment: next(numbered(segment), None), [first_segment, *remote])

        # Merge the rows with the segments by sequence number, and decode only the records that the caller takes.
        sources = ((first_sequence, numbered(segment)) for first_sequence, segment in segments)
        entries = merge(((row.record.sequence, row) for row in rows), sources, int)
        return decoded((message for _, message in entries), read_ahead)

    def rows_of_origin(self, origin: int, after: int, upto: int) -> Iterator[Stored]:
        """Return the part of `of_origin` that is in rows."""
        # sqlite3 caches one prepared statement for each SQL text, and cannot reuse it while it is being read. Several
        # origins are read at once, so an SQL comment gives them different texts.
        condition = f"origin = ? AND sequence > ? AND sequence <= ? /* {origin % 8} */"
        return self._ordered_rows(condition, (self.number(origin) or None, after, upto), "sequence")

    def arrivals(self, after: int, upto: int) -> Iterator[Stored]:
        """Return the messages with arrival numbers in (after, upto], merged from rows and segments in that order."""
        rows = self._rows("arrival > ? AND arrival <= ? ORDER BY arrival", after, upto)
        sources = [
            (segment.first_arrival, self._by_number(segment, None, after, upto))
            for segment in self._shown(catalog.arrived(self.sql, after, upto))
        ]
        entries = merge(((row.arrival, row) for row in rows), sources, int)
        return decoded(message for _, message in entries) if sources else rows

    def rows(self) -> Iterator[Stored]:
        """Return the messages that are rows, in any order."""
        return self._rows("1")

    def rows_within(self, vector: Mapping[int, int]) -> Iterator[Stored]:
        """Return the rows that a version vector covers, in any order."""
        # Choose by the index alone. The rows beyond the vector are not read, because they may be huge source maps.
        numbers = self.sql.execute(
            """SELECT arrival, coalesce(incarnation, 0), coalesce(sequence, 0)
            FROM messages INDEXED BY messages_by_origin LEFT JOIN incarnations ON number = origin"""
        )
        covered = [arrival for arrival, origin, sequence in numbers if sequence <= vector.get(origin, 0)]
        return self._rows(f"arrival {IN_LIST}", as_list(covered))

    # Origins

    def message(self, stored: Stored) -> Message:
        """Return a message as readers get it: with the node that accepted it, and without its key."""
        record = stored.record
        return _new(Message, (record.id, record.msg, record.fields, "", self._origin(stored.origin)[1], record.topic))

    def number(self, origin: int) -> int:
        """Return the number that represents an incarnation in the tables, or 0 if it is unknown."""
        return self._origin(origin)[0]

    # Segments

    @contextlib.contextmanager
    def ending_early(self, has_progress: Callable[[], bool]) -> Iterator[None]:
        """Let a page end early instead of downloading ever more from the bucket.

        It suppresses a NotFetchedError in the `with` body if the page has some content (`has_progress`), and this read
        has already fetched ENOUGH_BYTES.
        """
        try:
            yield
        except NotFetchedError:
            if not has_progress() or sum(map(len, self._fetched.values())) < ENOUGH_BYTES:
                raise

    def overlapping(self, after: str, before: str, *, newest_first: bool = False) -> Iterator[Segment]:
        """Return the segments that may have messages between two exclusive ids, in the order of the read."""
        segments = catalog.overlapping_within(self.sql, self.topic_filter, after, before, newest_first=newest_first)
        if self.skipped:
            segments = (segment for segment in segments if segment.name not in self.skipped)
        return itertools.filterfalse(self.pending.has_expired, segments)

    def other_remote_runs(self, run: Segment) -> list[Segment]:
        """Return the other unexpired files of a run's set that overlap it, and are only in the bucket."""
        others = catalog.other_runs(self.sql, run, Tier.OBJECT)
        return [other for other in others if self.segments.is_remote(other) and not self.pending.has_expired(other)]

    def reader(self, segment: Segment, *, with_duplicates: bool = False) -> Reader:
        """Return a reader for a segment that also hides the rows whose removal is committed but not applied yet.

        Those are the rows that retention has expired, and the rows whose ids the table `unresolved` lists: ids that
        were erased, or that arrived again and are now also a row in SQLite. Reads by id must show such a duplicate only
        once. Reads by sequence number need every record, so they pass `with_duplicates`, which hides only the erased
        ones.
        """
        key = (segment.name, with_duplicates)
        if key in self._readers:
            return self._readers[key]

        reader = self.unexpired_reader(segment)
        # A commit updates blocks itself, because they are in SQLite. Only files can have unresolved ids.
        if not segment.is_block and reader.segment.messages:
            unresolved = self.pending.unresolved_between(segment.first_id, segment.last_id, only_erased=with_duplicates)
            if unresolved:
                rows = (row for _, row in reader.find("id", Probe(unresolved)))
                reader = reader.showing(reader.segment.hiding(rows))
        self._readers[key] = reader
        return reader

    def unexpired_reader(self, segment: Segment) -> Reader:
        """Return a reader for a segment that hides the rows which pending cut-offs have expired, and nothing more."""
        if segment.name not in self._unexpired_readers:
            reader = self.stored_reader(segment)

            # A mask has one byte for each row, so all zeros hide everything. The file need not be opened for that.
            if self.pending.has_expired(segment):
                reader = reader.showing(segment.showing(bytes(segment.length)))
            elif expired := self.pending.covered_rows(reader)[0]:  # The second set has the rows that stay.
                reader = reader.showing(segment.hiding(expired))
            self._unexpired_readers[segment.name] = reader
        return self._unexpired_readers[segment.name]

    def stored_reader(self, segment: Segment) -> Reader:
        """Return a reader that shows what the mask in the catalog does."""
        return BlockReader(self.sql, self.segments, segment) if segment.is_block else self.file_reader(segment)

    def file_reader(self, segment: Segment) -> "FileReader":
        """`stored_reader` for a file or an object."""
        from nodes.storage.segments.file_reader import FileReader  # noqa: PLC0415 (pyarrow takes 0.3 s and 50 MB)

        return FileReader(self.segments, segment, self._fetched)

    # Internals

    def _shown(self, segments: Iterable[Segment]) -> Iterator[Segment]:
        return (segment for segment in segments if self.shows(segment.topic))

    def _origin(self, origin: int) -> tuple[int, str]:
        if origin not in self._origins:
            query = "SELECT number, address FROM incarnations WHERE incarnation = ?"
            self._origins[origin] = self.sql.execute(query, (origin,)).fetchone() or (0, "")
        return self._origins[origin]

    def _rows(self, condition: str, *values: object) -> Iterator[Stored]:
        return self._all_rows(
            f"{self.topic_filter.unindexed()} AND {self.unexpired_condition} AND {condition}", *values
        )

    def _ordered_rows(
        self, condition: str, values: Sequence[object], column: str, *, descending: bool = False
    ) -> Iterator[Stored]:
        """Return the rows that meet an SQL condition, ordered by the indexed `column`.

        Each topic gets a query of its own, and the results are merged. With one query, SQLite would sort the rows of
        all those topics before it returned the first.
        """
        rest = f"{self.unexpired_condition} AND {condition} ORDER BY {column} {'DESC' if descending else 'ASC'}"
        by_topic = [self._all_rows(f"{part.condition} AND {rest}", *values) for part in self.topic_filter.split()]
        if len(by_topic) == 1:
            return by_topic[0]
        return iter(heapq.merge(*by_topic, key=attrgetter(f"record.{column}"), reverse=descending))

    def _all_rows(self, condition: str, *values: object) -> Iterator[Stored]:
        """Yield the rows that meet an SQL condition, of any topic and even if expired. Each checksum is verified."""
        for row in self.sql.execute(_ROWS + condition, values):
            # A row has the columns of a Record, and then its checksum, its origin and its arrival number.
            yield _new(Stored, (checked(_new(Record, row[:-3]), row[-3]), row[-2], row[-1]))

    def _merge_by_id(self, rows: Iterator[tuple[str, Any]], course: Course) -> Iterator[tuple[str, Any]]:
        """Merge the given SQLite rows with the messages of all blocks and segments, in the order and range of `course`.

        `rows` yields (id, anything) pairs in that order, which are passed through. The other messages come as (id,
        Place). Storing `course` lets the engine plan its downloads if the read needs the bucket.
        """
        self.course = course
        after, before, newest_first = course.after, course.before, course.newest_first

        def places(segment: Segment) -> Iterator[tuple[str, Place]]:
            reader = self.reader(segment)
            for message_id, row in reader.by_id(after, before, newest_first=newest_first):
                yield message_id, _new(Place, (reader, row))

        # Each segment comes with the first id that it can yield, so that the merge opens it only on reaching that id.
        sources = (
            (segment.last_id if newest_first else segment.first_id, places(segment))
            for segment in self.overlapping(after, before, newest_first=newest_first)
        )
        return merge(rows, sources, descending_id if newest_first else str)

    def _by_number_with_set(self, segment: Segment, origin: int, after: int, upto: int) -> Iterator[tuple[int, Place]]:
        """Like `_by_number`, but if the segment must be fetched, request the other files of its set in the same error.

        The read will need those too, and they are then downloaded in parallel.
        """
        try:
            yield from self._by_number(segment, origin, after, upto)
        except NotFetchedError as miss:
            for run in self.other_remote_runs(segment):
                try:
                    # Read two records, because only the second one makes the reader ask for the whole part.
                    list(itertools.islice(self._by_number(run, origin, after, upto), 2))
                except NotFetchedError as other:
                    miss.needed += other.needed
                except StoreError:
                    continue  # the read fails only if it reaches that run
            raise

    def _by_number(self, segment: Segment, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, Place]]:
        """Yield (number, place) for a segment's messages with numbers in (after, upto], in ascending order.

        The numbers are the sequence numbers of `origin`, or the arrival numbers if that is None.
        """
        if self.pending.has_expired(segment):
            return

        # A message that was stored twice has two records, and a read by sequence number must not skip either.
        reader = self.reader(segment, with_duplicates=origin is not None)
        places = ((number, Place(reader, row)) for number, row in reader.by_number(origin, after, upto))
        # A merge takes the first pair of every overlapping segment, but a short read takes no more from most of them.
        # So the first pair is yielded before anything further is downloaded.
        first = next(places, None)
        if not first:
            return
        yield first
        if self.segments.is_remote(segment):
            yield from self._fetching_whole_parts(segment, places)
        else:
            yield from places

    def _fetching_whole_parts(
        self, segment: Segment, places: Iterable[tuple[int, Place]]
    ) -> Iterator[tuple[int, Place]]:
        """Pass on `places` unchanged, but first require the download of the whole part of the file that has each one.

        They point to rows of an archived `segment`, and come in the order of their sequence or arrival numbers. The
        file is sorted by id instead, so the next ones are scattered over the part, which is a series of row groups. One
        download of it is quicker than one for each row group.
        """
        file = self.file_reader(segment)
        required_parts = set[range]()
        for number, place in places:
            part = file.part_of(file.group_of(place.row))
            if part not in required_parts:
                file.require_parts(range(place.row, place.row + 1))  # raises NotFetchedError until the part is there
                required_parts.add(part)
            yield number, place


def within(segment: Segment, ordered_ids: Sequence[str]) -> Sequence[str]:
    """Return the slice of ascending ids that lies within the bounds of a segment."""
    return ordered_ids[bisect.bisect_left(ordered_ids, segment.first_id) : bisect.bisect(ordered_ids, segment.last_id)]


def with_keys_between(segments: Iterable[Segment], keys: Collection[str]) -> list[Segment]:
    """Return the segments whose key range overlaps the range of `keys`, which must not be empty."""
    lowest, highest = min(keys), max(keys)
    return [segment for segment in segments if segment.last_key >= lowest and segment.first_key <= highest]


def together(work: Callable[[Segment], T], segments: Iterable[Segment]) -> list[T]:
    """Call `work` for each segment, and return the results.

    If some calls need data from the bucket, the others still run, and one NotFetchedError is raised that asks for all
    of it. The downloads then run in parallel.
    """
    results = []
    first_miss = None
    for segment in segments:
        try:
            results.append(work(segment))
        except NotFetchedError as miss:
            if first_miss:
                first_miss.needed += miss.needed
            else:
                first_miss = miss
    if first_miss:
        raise first_miss
    return results


def _places_in(reader: Reader, column: str, probe: Probe) -> list[tuple[str, Place]]:
    return [(value, Place(reader, row)) for value, row in reader.find(column, probe)]
