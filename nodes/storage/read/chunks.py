"""Reads the messages that follow a version vector as batches, in no particular order.

They are the messages of `records`. Whole columns of blocks and files are taken where each message has one record.
Around aliases and unresolved rows, and in the bucket, the records are read one by one.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.content import Message, content_bytes
from nodes.storage.batch import Batch, JsonBatch, RecordChunk
from nodes.storage.log.reader import Log
from nodes.storage.log.streams import READ_AHEAD
from nodes.storage.read.records import is_repeat, merged, next_origins
from nodes.storage.segments import catalog
from nodes.storage.segments.arrow.file_batch import FileBatch
from nodes.storage.segments.blocks import BlockReader
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.values import MERGED_ORIGINS
from nodes.storage.write import aliases

CHUNK_BYTES = 8_000_000  # of texts and fields, roughly
FILE_FACTOR = 4  # a chunk of files is so much longer: it cuts fewer of them, and reads one batch at a time
SINGLE_RECORDS = 8_192  # limit on a chunk that is read record by record
_COLUMNS = ("id", "msg", "fields")


def read(log: Log, got: Mapping[int, int], stored: Mapping[int, int], records: int, *, is_exact: bool) -> RecordChunk:
    """Read about `records` records beyond `got`, or at most that many if `is_exact`.

    `stored` has the origins in which `got` is behind, the oldest first.
    """
    if not (is_exact or log.pending.has_unresolved):
        # A position names all origins that are begun, so those are finished first.
        origins = sorted(stored, key=lambda origin: origin not in got)[:MERGED_ORIGINS]
        if chunk := _by_columns(log, got, {origin: stored[origin] for origin in origins}, records):
            return chunk
    return _by_records(log, got, stored, min(records, SINGLE_RECORDS))


def _by_columns(log: Log, got: Mapping[int, int], stored: Mapping[int, int], records: int) -> RecordChunk | None:
    """None if the chunk must be read record by record."""
    behind = sum(upto - got.get(origin, 0) for origin, upto in stored.items())
    spans, segments, unsealed = list[Span](), dict[str, Segment](), _Unsealed()
    has_aliases = aliases.exist(log)
    for origin, upto in stored.items():
        after = got.get(origin, 0)
        share = (upto - after) / behind  # so the origins stay at about the same time, and share row groups
        span, reached, rows = _extent(log, Span(origin, after, upto), share * records, share * CHUNK_BYTES)
        if any(map(log.segments.is_remote, reached)) or (has_aliases and aliases.exist_within(log, span)):
            return None
        spans.append(span)
        segments |= {segment.name: segment for segment in reached}
        unsealed.add_messages(rows)
    batches = list[tuple[str, Batch]]()
    for segment in segments.values():
        reader = log.reader(segment, with_duplicates=True)
        if isinstance(reader, BlockReader):
            unsealed.add(segment.topic, reader.columns_within(spans, _COLUMNS))
        elif isinstance(reader, FileReader):
            batches += ((segment.topic, batch) for batch in _file_batches(log, reader, spans))
    batches += unsealed.batches()
    if has_aliases and any(_has_aliases(log, batch) for _, batch in batches):
        return None
    return RecordChunk({span.origin: span.upto for span in spans}, _released(batches))


def _extent(log: Log, span: Span, records: float, size_bytes: float) -> tuple[Span, list[Segment], list[Message]]:
    """Truncate a span to about `records` and `size_bytes`, and return it with its segments and its rows."""
    origin, after, upto = span
    reached = []
    for first, segment in catalog.of_origin(log.sql, span, log.topic_filter):
        if first > upto:
            break
        if not log.pending.has_expired(segment):
            reached.append((first, segment))
            fitting = min(records, size_bytes * segment.length / (1 + segment.content_bytes))
            fitting *= 1 if segment.is_block else FILE_FACTOR
            upto = min(upto, max(after, first - 1) + 1 + int(fitting))
    rows = []
    for stored in log.rows_of_origin(origin, after, upto):
        rows.append(log.message(stored))
        size_bytes -= content_bytes(stored.record)
        if len(rows) > records or size_bytes < 0:
            upto = stored.record.sequence
            break
    return Span(origin, after, upto), [segment for first, segment in reached if first <= upto], rows


def _file_batches(log: Log, reader: FileReader, spans: Sequence[Span]) -> Iterator[Batch]:
    """The rows of a file within some spans: consecutive row groups of a part form one batch."""
    if 1 not in (visible := reader.within(spans)):
        return
    reader = reader.showing(reader.segment.showing(visible))
    starts = reader.footer.starts
    parts = [index.rows for index in reader.indexes] or list(map(reader.rows_of, reader.parts))
    for part, index in itertools.zip_longest(parts, reader.indexes):
        for is_needed, neighbours in itertools.groupby(
            reader.groups_of(part), lambda group: visible.find(1, starts[group], starts[group + 1]) >= 0
        ):
            if is_needed:
                groups = list(neighbours)
                start, stop = max(starts[groups[0]], part.start), min(starts[groups[-1] + 1], part.stop)
                if (first := visible.find(1, start, stop)) >= 0:
                    yield FileBatch(reader, range(first, visible.rfind(1, start, stop) + 1), log.message, index)


def _has_aliases(log: Log, batch: Batch) -> bool:
    first, last = pc.min_max(batch.ids()).as_py().values()
    return aliases.exist_between(log, first, last) and bool(aliases.aliased(log, batch.ids().to_pylist()))


def _released(batches: list[tuple[str, Batch]]) -> Iterator[tuple[str, Batch]]:
    """Yield batches without keeping them, because each holds the columns that were read."""
    batches.reverse()
    while batches:
        yield batches.pop()


def _by_records(log: Log, got: Mapping[int, int], stored: Mapping[int, int], records: int) -> RecordChunk:
    reached, messages, size_bytes = dict(got), list[Message](), 0
    has_aliases, ahead = aliases.exist(log), min(records, READ_AHEAD)
    with log.ending_early(lambda: reached != got):
        origins, last_arrival = next_origins(log, list(stored), reached, stored)
        for count, record in enumerate(merged(log, origins, reached, stored, ahead), 1):
            arrival, _, origin, sequence, holder = record
            if arrival > last_arrival:
                break
            if not is_repeat(log, record, reached, has_aliases=has_aliases):
                messages.append(log.message(holder))
            reached[origin] = sequence
            size_bytes += content_bytes(holder.record)
            if count == records or size_bytes > CHUNK_BYTES:
                break
        else:
            reached |= {origin: stored[origin] for origin in origins}  # the last numbers may have no messages
    unsealed = _Unsealed()
    unsealed.add_messages(messages)
    return RecordChunk(
        {origin: upto for origin, upto in reached.items() if upto != got.get(origin)}, unsealed.batches()
    )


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
    length = len(columns["id"])
    return JsonBatch(
        length,
        lambda name: pa.repeat(topic, length) if name == "topic" else pa.array(columns[name], pa.string()),
        lambda rows: [Message(columns["id"][row], columns["msg"][row], columns["fields"][row]) for row in rows],
    )
