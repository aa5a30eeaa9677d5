"""Reads the messages that a consumer has not seen yet as Arrow batches, in no particular order, one chunk at a time.

They are the same messages that the module `new_records_in_order` reads in order. Where each message has one record,
whole columns of blocks and files are taken. The records are read one by one where a message may have been sent twice
(it has an *alias*, or is *unresolved*), and in the bucket.

A version vector has a sequence number for each origin. `got` is the vector of what the consumer has read, and `stored`
has the journal's numbers for the origins in which `got` is behind. A *span* is a range of one origin's numbers.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.formats.entry_parts import may_have_part
from common.protocol.log_message import Message, content_bytes
from nodes.storage.log.ordered_merge import READ_AHEAD
from nodes.storage.log.reader import Log
from nodes.storage.read.new_records_in_order import is_repeat, merged, next_origins
from nodes.storage.segments import catalog
from nodes.storage.segments.arrow.segment_file_batch import FileBatch
from nodes.storage.segments.arrow_batch import Batch, JsonBatch, RecordChunk
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.compressed_sqlite_blocks import BlockReader
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.value_types import MERGED_ORIGINS
from nodes.storage.write import duplicate_records

CHUNK_BYTES = 8_000_000  # The texts and fields of a chunk have roughly this size at most.
FILE_FACTOR = 4  # A chunk of files is this much longer: it then cuts fewer of them, and reads one batch at a time.
SINGLE_RECORDS = 8_192  # A chunk that is read record by record has at most this many.
_COLUMNS = ("id", "msg", "fields")


def read(log: Log, got: Mapping[int, int], stored: Mapping[int, int], records: int, *, is_exact: bool) -> RecordChunk:
    """Read the next chunk of the records that a consumer has not seen: about `records`, or at most that if `is_exact`.

    `got` has the last sequence number that the consumer has read of each origin (a run of a node). `stored` has the
    journal's last number for each origin in which the consumer is behind, the oldest origin first.
    """
    # Taking whole columns is much faster, but it can neither stop at an exact count nor recognise a duplicate. So it is
    # not tried while some ids are *unresolved*, that is, may be both in SQLite and in a segment.
    if not (is_exact or log.pending.has_unresolved):
        # The consumer's position must list every origin that it has partly read. To keep it short, the origins that are
        # already in `got` come first.
        origins = sorted(stored, key=lambda origin: origin not in got)[:MERGED_ORIGINS]
        if chunk := _by_columns(log, got, {origin: stored[origin] for origin in origins}, records):
            return chunk
    return _by_records(log, got, stored, min(records, SINGLE_RECORDS))


def _by_columns(log: Log, got: Mapping[int, int], stored: Mapping[int, int], records: int) -> RecordChunk | None:
    """Read about `records` new records on the fast path, as whole columns of blocks and files.

    For each origin, the new records are those above its sequence number in `got`, up to that in `stored`. Returns None
    if this path cannot be used: a segment is only in the bucket, or a message was sent twice and so has a second record
    (an *alias*), which would make the consumer get it twice.
    """
    total_lag = sum(upto - got.get(origin, 0) for origin, upto in stored.items())
    spans: list[Span] = []
    segments: dict[str, Segment] = {}  # by name, because a segment may have records of several origins
    unsealed = _Unsealed()
    has_aliases = duplicate_records.exist(log)

    # First choose the span of each origin, and find the rows and segments that have its records.
    for origin, upto in stored.items():
        after = got.get(origin, 0)
        # Each origin advances by its share of the lag. So all stay at about the same time, and share row groups.
        share = (upto - after) / total_lag
        span, span_segments, rows = _truncated_span(
            log, Span(origin, after, upto), share * records, share * CHUNK_BYTES
        )
        if any(map(log.segments.is_remote, span_segments)):
            return None
        if has_aliases and duplicate_records.exist_within(log, span):
            return None
        spans.append(span)
        segments |= {segment.name: segment for segment in span_segments}
        unsealed.add_messages(rows)

    # Then read each segment once, for all spans together.
    batches: list[tuple[str, Batch]] = []  # each with its topic
    for segment in segments.values():
        reader = log.reader(segment, with_duplicates=True)
        if isinstance(reader, BlockReader):
            unsealed.add(segment.topic, reader.columns_within(spans, _COLUMNS))
        elif isinstance(reader, FileReader):
            batches += ((segment.topic, batch) for batch in _file_batches(log, reader, spans))
    batches += unsealed.batches()
    # An alias outside the spans may mean that the reader has already got one of these messages.
    if has_aliases and any(_has_aliases(log, batch) for _, batch in batches):
        return None
    return RecordChunk({span.origin: span.upto for span in spans}, _released(batches))


def _truncated_span(
    log: Log, span: Span, max_records: float, max_bytes: float
) -> tuple[Span, list[Segment], list[Message]]:
    """Shorten a range of one origin's sequence numbers, so that its messages roughly fit `max_records` and `max_bytes`.

    Returns: the shorter span, the blocks and segments that have records in it, and its messages that are SQLite rows.
    """
    origin, after, upto = span
    reached = []

    # Each segment that the span reaches may lower its end, `upto`. They come in the order of their first numbers.
    for first_sequence, segment in catalog.of_origin(log.sql, span, log.topic_filter):
        if first_sequence > upto:
            break
        if not log.pending.has_expired(segment):
            reached.append((first_sequence, segment))
            first_unread = max(after + 1, first_sequence)
            upto = min(upto, first_unread + _fitting_records(segment, max_records, max_bytes))

    # The rows in SQLite are read at once, and may lower it further.
    rows = []
    remaining_bytes = max_bytes
    for stored in log.rows_of_origin(origin, after, upto):
        rows.append(log.message(stored))
        remaining_bytes -= content_bytes(stored.record)
        if len(rows) > max_records or remaining_bytes < 0:
            upto = stored.record.sequence
            break

    # Leave out the segments that begin beyond the final end.
    segments = [segment for first_sequence, segment in reached if first_sequence <= upto]
    return Span(origin, after, upto), segments, rows


def _fitting_records(segment: Segment, max_records: float, max_bytes: float) -> int:
    """Estimate from their average size how many records of a segment fit both limits."""
    fitting = min(max_records, max_bytes * segment.length / (1 + segment.content_bytes))
    # Files allow more: they are decoded one batch at a time, and a longer span reopens them less often.
    if not segment.is_block:
        fitting *= FILE_FACTOR
    return int(fitting)


def _file_batches(log: Log, reader: FileReader, spans: Sequence[Span]) -> Iterator[Batch]:
    """Yield the rows of a file whose sequence numbers lie in some spans, as batches.

    Row groups without such rows are skipped, and each series of the others becomes one batch. A batch never crosses the
    end of a *part*, the range of rows that one search index covers.
    """
    visible = reader.within(spans)  # one byte for each row, which is 1 if the row is wanted
    if 1 not in visible:
        return

    # A batch is a contiguous range of rows, so hide the unwanted ones in between.
    reader = reader.showing(reader.segment.showing(visible))
    starts = reader.footer.starts  # the first row of each row group, and then the number of rows

    def has_wanted_rows(group: int) -> bool:
        return visible.find(1, starts[group], starts[group + 1]) >= 0

    # In a file without an index, the footer has the rows of each part, and `index` is None.
    part_rows = [index.rows for index in reader.indexes] or [reader.rows_of(groups) for groups in reader.parts]
    for rows, index in itertools.zip_longest(part_rows, reader.indexes):
        for is_needed, neighbours in itertools.groupby(reader.groups_of(rows), has_wanted_rows):
            if not is_needed:
                continue
            # Make one batch from the first wanted row to the last one in these row groups, within this part.
            groups = list(neighbours)
            start = max(starts[groups[0]], rows.start)
            stop = min(starts[groups[-1] + 1], rows.stop)
            first_row = visible.find(1, start, stop)
            if first_row >= 0:
                last_row = visible.rfind(1, start, stop)
                yield FileBatch(reader, range(first_row, last_row + 1), log.message, index)


def _has_aliases(log: Log, batch: Batch) -> bool:
    """Return True if a message in the batch has a second record. A cheap test of its range of ids comes first."""
    first, last = pc.min_max(batch.ids()).as_py().values()
    return duplicate_records.exist_between(log, first, last) and bool(
        duplicate_records.aliased(log, batch.ids().to_pylist())
    )


def _released(batches: list[tuple[str, Batch]]) -> Iterator[tuple[str, Batch]]:
    """Yield batches without keeping them, because each holds the columns that were read."""
    batches.reverse()
    while batches:
        yield batches.pop()


def _by_records(log: Log, got: Mapping[int, int], stored: Mapping[int, int], records: int) -> RecordChunk:
    """Read at most `records` of the records that a consumer has not seen, one by one and in the order of arrival.

    For each origin, those lie above its sequence number in `got`, up to that in `stored`. A message that was sent twice
    has several records, but is included only once.
    """
    # `reached` is the consumer's vector after the records that were read so far.
    reached = dict(got)
    messages: list[Message] = []
    size_bytes = 0
    has_aliases = duplicate_records.exist(log)
    ahead = min(records, READ_AHEAD)
    # A read that has fetched much from the bucket leaves this block early, if it has advanced at all.
    with log.ending_early(lambda: reached != got):
        # Only a few origins are merged at a time. `last_arrival` is where the next message of any other one arrived.
        origins, last_arrival = next_origins(log, list(stored), reached, stored)
        for count, record in enumerate(merged(log, origins, reached, stored, ahead), 1):
            arrival, _, origin, sequence, holder = record  # `holder` is the stored message that this record carries.
            if arrival > last_arrival:  # An origin that is not being merged has its turn.
                break
            if not is_repeat(log, record, reached, has_aliases=has_aliases):
                messages.append(log.message(holder))
            reached[origin] = sequence
            size_bytes += content_bytes(holder.record)
            if count == records or size_bytes > CHUNK_BYTES:
                break
        else:
            reached |= {origin: stored[origin] for origin in origins}  # The last numbers may have no messages.

    # Return the messages as batches, with the origins that have advanced.
    unsealed = _Unsealed()
    unsealed.add_messages(messages)
    advanced = {origin: upto for origin, upto in reached.items() if upto != got.get(origin)}
    return RecordChunk(advanced, unsealed.batches())


class _Unsealed:
    """Joins messages into one batch for each topic, because every search has a fixed cost for each batch."""

    def __init__(self) -> None:
        self._topics = defaultdict[str, dict[str, list[str]]](lambda: {name: [] for name in _COLUMNS})

    def add(self, topic: str, columns: Iterable[Iterable[str]]) -> None:
        for joined, values in zip(self._topics[topic].values(), columns, strict=True):
            joined.extend(values)

    def add_messages(self, messages: Iterable[Message]) -> None:
        for topic, of_topic in itertools.groupby(messages, lambda message: message.topic):
            self.add(topic, zip(*((message.id, message.msg, message.fields) for message in of_topic), strict=True))

    def batches(self) -> list[tuple[str, Batch]]:
        return [(topic, _batch_of(topic, columns)) for topic, columns in self._topics.items() if columns["id"]]


def _batch_of(topic: str, columns: Mapping[str, Sequence[str]]) -> Batch:
    """Wrap the lists "id", "msg" and "fields" of one topic's messages as a batch."""
    length = len(columns["id"])

    def strings(name: str) -> pa.Array:
        return pa.repeat(topic, length) if name == "topic" else pa.array(columns[name], pa.string())

    def messages(rows: Sequence[int]) -> list[Message]:
        return [Message(columns["id"][row], columns["msg"][row], columns["fields"][row]) for row in rows]

    return JsonBatch(length, strings, messages, may_have_parts=lambda: may_have_part(columns["fields"]))
