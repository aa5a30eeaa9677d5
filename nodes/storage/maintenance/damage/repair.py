"""Finds damaged segment files in a running node, and rebuilds them from the records of a peer.

Replicas seal at different moments, so a peer has no copy of the file. The catalog has the file's *spans*, the ranges of
each origin's sequence numbers. The peer sends those records, and the ones that this node has nowhere else are written.
A large segment consists of several files, its *runs*, which together are a *set*.
"""

import heapq
import itertools
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING

from common.errors import DamagedError, StoreError
from common.flow_control.batches import batched
from common.ids import time_text
from common.protocol.log_message import content_bytes
from common.protocol.replication import Record
from common.protocol.requests_and_replies import Read
from common.topics import shown_name
from nodes.storage.db.metadata_tables import meta_number
from nodes.storage.db.schema import HAS_TOPICS
from nodes.storage.log import messages_still_in_sqlite, pending_removals, tombstones
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.compaction.compactor import Compactor
from nodes.storage.maintenance.compaction.merge_policy import Merge, is_large
from nodes.storage.maintenance.damage import file_checks
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.read import lookups
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Segment, Span, Tier
from nodes.storage.value_types import ABOVE_ALL, ALL_IDS, RECORD_COLUMNS, IdRange, Matches, Range, SegmentLimits
from nodes.storage.write import duplicate_records, retention

if TYPE_CHECKING:
    import pyarrow as pa

    from nodes.storage.maintenance.compaction.write_surviving_rows import NewSegment
    from nodes.storage.segments.file_reader import FileReader


class Repairs:
    """Verifies and rebuilds the segments of a journal. All methods raise StoreError."""

    def __init__(self, journal: JobHost, compactor: Compactor) -> None:
        self._journal, self._segments, self._compactor = journal, journal.segments, compactor

    @property
    def damaged(self) -> Collection[str]:
        """The names of the segments that are known to be damaged or missing."""
        return self._segments.damaged

    @property
    def strays(self) -> list[str]:
        """The paths and URLs of the unlisted files that are kept, because the log may lack their messages."""
        return sorted(self._segments.strays)

    async def newer_file(self) -> str:
        """Return the name of a segment with records that the SQLite file has never seen, or ""."""
        return await self._journal.in_background(file_checks.newer_file)

    @property
    def advice(self) -> str:
        """What an operator should do about them."""
        return self._segments.advice

    async def read_intact(self, request: Read) -> tuple[Matches, list[str]]:
        """Read a page in ascending order, and skip the damaged segments instead of failing.

        Returns the page, and a description of each skipped segment that may have had messages for it.
        """
        before = request.before or ABOVE_ALL

        def read(whole: Log) -> tuple[Matches, list[str]]:
            """Read the page without the segments that are known to be damaged, and describe those in its range."""
            log = whole.within(request.topics)
            log.skipped = frozenset([*self._segments.damaged, *self._segments.lost])
            page = lookups.page(log, request.after, before, request.limit, newest_first=False)
            _, last_id = page
            descriptions = []
            for segment in catalog.find_all(log.sql, log.skipped):
                has_messages = segment.messages and log.shows(segment.topic) and not log.pending.has_expired(segment)
                overlaps_page = segment.last_id > request.after and segment.first_id <= (last_id or before)
                if has_messages and overlaps_page:
                    descriptions.append(_describe_content(segment))
            return page, descriptions

        failures = set[str]()
        # Retry after damage: each failure makes one more segment known as damaged, so that it is skipped, or drops a
        # damaged copy of an object. The same error twice means no progress, and is raised.
        while True:
            try:
                return await self._journal.in_background(read)
            except DamagedError as error:
                if str(error) in failures:
                    raise
                failures.add(str(error))

    async def verify(self) -> None:
        """Compare each file with its hash; `damaged` has the result."""
        journal = self._journal
        files = await journal.in_background(lambda log: catalog.file_sizes(log.sql))
        for name in [*files, *await journal.in_thread(self._segments.copies)]:
            await journal.in_background(partial(file_checks.verify_listed, name=name))

    async def spans(self, name: str) -> list[Span]:
        """Return the ranges of records from which a segment can be rebuilt."""
        return await self._journal.in_background(lambda log: catalog.spans(log.sql, name))

    async def ids(self, name: str) -> IdRange:
        segment = await self._journal.in_background(lambda log: catalog.find(log.sql, name))
        return IdRange(segment.first_id, segment.last_id) if segment else ALL_IDS

    async def topics(self, name: str) -> tuple[str] | None:
        """Return the topic to request from a peer for rebuilding a segment, or None in a journal without topics.

        The segment's spans may have far more records of other topics, which need not be sent.
        """
        has_topics = await self._journal.in_background(lambda log: meta_number(log.sql, HAS_TOPICS))
        return (catalog.topic_of(name),) if has_topics else None

    async def rebuild(self, name: str, ranges: Sequence[Range]) -> None:
        """Replace a damaged segment, given another replica's records for all of its spans."""
        journal = self._journal
        async with self._compactor.lock:
            old = await journal.in_background(lambda log: catalog.find(log.sql, name))
            if not old or name not in self._segments.damaged:
                return
            written = await journal.in_background(lambda log: _write_replacement(log, old, ranges, journal.sizes))
            await journal.in_transaction(partial(_swap, old=old, written=written))
            self._segments.clear_damage([name])
        await self._compactor.sweep()


def _describe_content(segment: Segment) -> str:
    """Say for an operator how many messages a segment has, and of which topic and time."""
    return (
        f"{segment.messages:,} messages of the topic {shown_name(segment.topic)}, from "
        f"{time_text(segment.first_id)} to {time_text(segment.last_id)}, in {segment.name}"
    )


class _ArrivalNumbering:
    """Gives the records from a peer arrival numbers within the range of the damaged segment that they replace.

    The original numbers were only in that file, and new ones would make followers read the messages again. It takes two
    steps, because the number of records is known only at the end. For example, `numbered` gives three records the
    numbers 0, 1 and 2. If the damaged segment ended at 50, `renumbered` then turns these into 48, 49 and 50.
    """

    def __init__(self, damaged: Segment) -> None:
        self._damaged = damaged
        self._numbered_count = 0  # the number of records so far

    def numbered(self, pairs: Iterable[tuple[Record, int]]) -> "Iterator[pa.RecordBatch]":
        """Number (record, origin) pairs consecutively, and yield them as one batch in id order, if there are any."""
        from nodes.storage.segments.parquet.columns import records_of  # noqa: PLC0415 (imports pyarrow)

        # A message that was sent twice has two records with one id. Keep only one.
        unique = list({record.id: (record, origin) for record, origin in pairs}.values())
        if not unique:
            return

        # Turn the rows into columns.
        records, origins = zip(*unique, strict=True)
        columns = dict(zip(RECORD_COLUMNS, zip(*records, strict=True), strict=True))
        arrivals = range(self._numbered_count, self._numbered_count + len(unique))
        self._numbered_count += len(unique)
        yield records_of({**columns, "origin": list(origins), "arrival": arrivals}).sort_by("id")

    def renumbered(self, records: "pa.RecordBatch") -> "pa.RecordBatch":
        """Move a batch's arrival numbers into the damaged segment's range. All records must be numbered by now."""
        import pyarrow as pa  # noqa: PLC0415

        # The last record gets the old file's last number, and none gets less than its first.
        shifted = pa.compute.add(records["arrival"], self._damaged.last_arrival - self._numbered_count + 1)
        arrivals = pa.compute.max_element_wise(shifted, self._damaged.first_arrival)
        return records.set_column(records.schema.get_field_index("arrival"), "arrival", arrivals)


def _write_replacement(
    log: Log, damaged: Segment, ranges: Sequence[Range], limits: SegmentLimits
) -> "list[NewSegment]":
    """Write new files with the messages of the damaged segment, taken from a peer's `ranges`, and return them.

    The files are not listed in the catalog yet. The result is empty if all the messages have been removed. Raises
    StoreError if the ranges do not cover all spans of `damaged`.
    """
    # This imports pyarrow, which takes 0.3 s and 50 MB.
    from nodes.storage.maintenance.compaction import write_surviving_rows  # noqa: PLC0415

    # The records need arrival numbers in the old file's range, or followers would read them again. `numbered` counts
    # them from 0, and `renumbered` shifts them into that range once their total is known.
    numbering = _ArrivalNumbering(damaged)
    lost_records = _lost_records(log, damaged, ranges)
    written: list[NewSegment] = []
    # A large segment, or one of its files (runs), may not fit into memory. Even a short run may not, because it also
    # gets the records of other damaged runs. So the records are first sorted into temporary files, which are merged.
    if damaged.run_set or is_large(damaged, limits):
        readers = _write_temporary_segments(log, lost_records, numbering, limits)
        if readers:
            # Normally the new file stays a run of the old set. If it also has the records of other damaged runs, the
            # empty `run_set` makes the merge divide them by source again, into a new set.
            run_set = "" if _has_damaged_sibling(log, damaged) else damaged.run_set
            merge = Merge([damaged], is_large=True, run_set=run_set)
            merged = write_surviving_rows.encode_merge(merge, readers, limits, _never_pause, numbering.renumbered)
            written += filter(None, merged)  # The merge also yields None wherever its caller could pause.
    else:
        batches = map(numbering.renumbered, numbering.numbered(lost_records))
        written += write_surviving_rows.encode(batches, limits, _never_pause)
    for new in written:
        log.segments.folder.write(new.segment.name, new.data)
    return written


def _write_temporary_segments(
    log: Log, pairs: Iterable[tuple[Record, int]], numbering: _ArrivalNumbering, limits: SegmentLimits
) -> "list[FileReader]":
    """Write (record, origin) pairs into sorted files of the normal size, and return a reader for each file.

    The files are only the inputs of a merge, so the catalog never lists them, and a later sweep deletes them.
    """
    from nodes.storage.maintenance.compaction import write_surviving_rows  # noqa: PLC0415 (imports pyarrow)

    pairs_per_file = batched(
        pairs, lambda pair: content_bytes(pair[0]), max_bytes=limits.segment_bytes, max_items=limits.segment_rows
    )
    batches = itertools.chain.from_iterable(map(numbering.numbered, pairs_per_file))
    readers = []
    for file in write_surviving_rows.encode(batches, limits, _never_pause):
        log.segments.write(file.segment.name, file.data)
        readers.append(log.file_reader(file.segment))
    return readers


def _never_pause() -> None:
    """Do nothing. The encoders call such a function between steps so that a job can pause, but a repair does not."""


def _has_damaged_sibling(log: Log, run: Segment) -> bool:
    """Return True if another run of the same set is damaged, too."""
    return any(other.name in log.segments.damaged for other in catalog.other_runs(log.sql, run, Tier.FILE))


def _swap(log: LogWriter, old: Segment, written: "Sequence[NewSegment]") -> None:
    """Replace the damaged segment `old` in the catalog with the segments that `_write_replacement` has written.

    The replacement may have fewer messages, because the peer may have removed some already.
    """
    (present,) = log.require_unchanged([old])
    log.drop(old.name)

    # The new files hold the same messages, so they inherit two facts from the catalog's entry: how many retention
    # cut-offs have yet to be applied to the rows (`stale`), and whether the idempotency keys of the rows have been
    # registered in `sealed_idempotency_keys` (`has_claims`).
    for _, segment, spans, sums in written:
        log.add(segment._replace(stale=present.stale, has_claims=present.has_claims), spans, sums)


def _lost_records(log: Log, damaged: Segment, ranges: Sequence[Range]) -> Iterator[tuple[Record, int]]:
    """Yield (record, origin) for each of the peer's records that belongs in the damaged segment.

    Each origin's records keep their order, and the origins are interleaved by id.
    """

    def of_origin(spans: Iterable[Span]) -> Iterator[tuple[Record, int]]:
        for span in spans:
            for records in _covering(span, ranges):
                yield from ((record, span.origin) for record in _select_lost(log, damaged, span.origin, records))

    by_origin = itertools.groupby(sorted(catalog.spans(log.sql, damaged.name)), lambda span: span.origin)
    return heapq.merge(*(of_origin(list(spans)) for _, spans in by_origin), key=lambda pair: pair[0].id)


def _covering(span: Span, ranges: Iterable[Range]) -> Iterator[list[Record]]:
    """Yield the records of `span`, a range of one origin's sequence numbers, from the fetched `ranges`.

    It yields one list for each range that continues where the last one ended. Raises StoreError if they leave a gap.
    """
    reached = span.after
    for part in sorted(ranges, key=lambda part: part.after):
        continues_span = part.after <= reached < min(part.upto, span.upto)
        if part.origin == span.origin and continues_span:
            yield [record for record in part.records if reached < record.sequence <= span.upto]
            reached = part.upto
    if reached < span.upto:
        raise StoreError(f"the records {reached + 1} to {span.upto} of origin {span.origin} are missing for the repair")


def _select_lost(log: Log, damaged: Segment, origin: int, records: list[Record]) -> list[Record]:
    """Select those of a peer's records that belong in the damaged segment.

    They are messages within its bounds that this node neither has elsewhere nor has removed. All are of one origin, and
    in the order of their sequence numbers.
    """
    unexpired = retention.surviving(log.sql, origin, records)
    messages = (record for record in unexpired if record.term >= 0)  # Erasures and cut-offs have negative terms.
    in_topic = (record for record in messages if record.topic == damaged.topic)
    records = [record for record in in_topic if damaged.first_id <= record.id <= damaged.last_id]
    if not records:
        return []
    message_ids = [record.id for record in records]
    first_id = min(message_ids)
    last_id = max(message_ids)

    alias_sequences = _alias_sequences(log, origin, records[0].sequence, records[-1].sequence)
    in_other_segments = _ids_in_other_segments(log, damaged, message_ids)

    # A row that has yet to be checked for duplicates (it is unresolved) may be just a retry of a message in the damaged
    # segment, so it does not count.
    in_sqlite = set(messages_still_in_sqlite.ids_between(log, first_id, last_id))
    in_sqlite -= pending_removals.unresolved_among(log.sql, message_ids)

    # Leave out what is stored elsewhere, was erased, or was merged into another message.
    erased = tombstones.between(log, first_id, last_id)
    merged = duplicate_records.merged_between(log, first_id, last_id)
    excluded_ids = in_other_segments.union(in_sqlite, erased, merged)
    return [record for record in records if record.id not in excluded_ids and record.sequence not in alias_sequences]


def _alias_sequences(log: Log, origin: int, first: int, last: int) -> set[int]:
    """Return those of an origin's sequence numbers from `first` to `last` that belong to aliases.

    An alias, the second record of a message that was sent twice, is stored in SQLite and never in a segment.
    """
    query = "SELECT sequence FROM aliases WHERE origin = ? AND sequence BETWEEN ? AND ?"
    return {sequence for (sequence,) in log.sql.execute(query, (log.number(origin), first, last))}


def _ids_in_other_segments(log: Log, damaged: Segment, message_ids: list[str]) -> set[str]:
    """Return those of the ids that a sealed segment other than the damaged one has.

    `log.segments.damaged` names the unreadable local files, and `log.segments.lost` the unreadable objects in the
    archive. Searching one of those raises an error. Damaged files are skipped, so their ids count as lost too.
    """

    def is_searched(segment: Segment) -> bool:
        """Return False for a damaged file, and for a damaged (`lost`) object of another topic."""
        if segment.name in log.segments.damaged:
            return False
        # A damaged object of the same topic is searched, so that the repair fails rather than store a message twice.
        return segment.topic == damaged.topic or segment.name not in log.segments.lost

    searched = filter(is_searched, log.containing(message_ids, SEALED))
    return {message_id for message_id, _ in log.find(searched, "id", message_ids, log.stored_reader)}
