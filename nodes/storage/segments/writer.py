"""Encodes records as a segment file, one part at a time. A normal segment is one part, and a large one has several."""

import io
import itertools
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from common.protocol.content import Message
from common.query.level_versions import RULES
from nodes.storage.batch import Batch, shown_names
from nodes.storage.db.schema import INDEX_VERSION
from nodes.storage.segments.arrow import fields
from nodes.storage.segments.arrow.fields import FieldArrays
from nodes.storage.segments.catalog import Segment, Span, name_of
from nodes.storage.segments.index import building, layout
from nodes.storage.segments.index.layout import BuiltPart
from nodes.storage.segments.parquet import chunks, columns, footers
from nodes.storage.segments.parquet.columns import FIELD, FIELD_COLUMNS, FOOTER_KEY, UNCHANGED, FilePart, Footer
from nodes.storage.values import SegmentLimits

GROUP_BYTES = 3_000_000  # limit on the texts and fields of a row group, which a read of one message decodes
RARE = 200  # a field gets no column if fewer than one in so many messages of a part have it
SPAN_GAP = 10_000  # sequence numbers further apart begin a new span, so that a repair fetches little in vain
# Levels of zstd. On log lines, 3 to 5 are larger than 2. The other columns have level 1, which is smallest for ids.
TEXT_LEVEL, LARGE_TEXT_LEVEL = 2, 8  # the second saves 4 % of the texts, for a tenth of the time of a merge

_ENCODINGS = {
    **dict.fromkeys(("id", "key"), "DELTA_BYTE_ARRAY"),
    **dict.fromkeys(("time", "sequence", "arrival", "arrived_ms", "key_hashes"), "DELTA_BINARY_PACKED"),
}


class Encoded(NamedTuple):
    """A segment file with its catalog entries."""

    data: bytes
    segment: Segment
    spans: list[Span]


class Outline(NamedTuple):
    """What must be known about all records of a file before its first row group is written.

    Attributes:
        fields: the fields that get a column.
        repetitive: those of them that get a dictionary.
        hashes: the result of `sorted_hashes`.
        text_level: of zstd for the column `msg`.
    """

    fields: list[str]
    repetitive: list[str]
    hashes: pa.RecordBatch
    text_level: int = TEXT_LEVEL


class _Group(Batch):
    """The records of one row group."""

    def __init__(self, records: pa.RecordBatch) -> None:
        self.records = records
        self._fields, self._inexact = fields.split(records["fields"])

    def __len__(self) -> int:
        return len(self.records)

    def ids(self) -> pa.Array:
        return self.records["id"]

    def texts(self) -> pa.Array:
        return self.records["msg"]

    def topics(self) -> pa.Array:
        return shown_names(self.records["topic"])

    def overflow(self) -> FieldArrays:
        return self._fields

    def messages(self, rows: Sequence[int]) -> list[Message]:
        return [Message(*(self.records[name][row].as_py() for name in ("id", "msg", "fields"))) for row in rows]

    def encode(self, names: Sequence[str], hashes: pa.RecordBatch) -> pa.RecordBatch:
        return pa.record_batch(
            {
                "time": self.times().cast(pa.timestamp("ms")),
                "level": self.levels().dictionary_decode(),
                **{name: self.records[name] for name in UNCHANGED},
                **dict(zip(hashes.column_names, hashes.columns, strict=True)),
                **columns.encode_fields(self.records["fields"], self._fields, self._inexact, names),
            }
        )


class _Sink(io.BytesIO):
    """A file in memory. Unlike Arrow's, it grows without being copied, and becomes `bytes` without being copied."""

    def close(self) -> None:
        """Stay open: the garbage collector may finalise an abandoned ParquetWriter later, which then writes."""


class FileWriter:
    """Writes a file into memory, part by part. `rest` is called between steps."""

    def __init__(self, outline: Outline, limits: SegmentLimits, rest: Callable[[], None]) -> None:
        self._outline, self._rest = outline, rest
        self._is_indexed = len(outline.hashes) >= limits.indexed_rows
        self._sink = _Sink()
        self._parquet: pq.ParquetWriter = None
        self._footer = Footer(
            fields=outline.fields,
            dictionaries=["level", "layout", *(FIELD + name for name in outline.repetitive)],
            has_overflow=False,
            starts=[0],
            first_ids=[],
            last_ids=[],
            row_bytes=[],
            version=1,
            level_rules=RULES,
        )
        self._parts: list[FilePart] = []
        self._indexes: list[BuiltPart] = []
        self._spans: list[Span] = []
        self._keys: list[str] = []  # the lowest and the highest of each row group
        self._content_bytes = self._keyed = self._last_key_ms = 0
        self._topics: set[str] = set()

    def add_part(self, groups: Iterable[_Group]) -> None:
        """Write the result of `row_groups` for the next records. Every part of every file passes here."""
        written, numbered = [], []
        for group in groups:
            self._rest()
            written.append(building.input_of(self._add_group(group)))
            numbered.append(group.records.select(["origin", "sequence", "arrival"]))
            del group  # before the next one is decoded
        if self._is_indexed:
            self._indexes.append(building.build(written, self._footer.fields, self._rest))
        numbers = pa.concat_batches(numbered)
        spans, sequences = list(_spans(numbers)), dict[int, tuple[int, int]]()
        for origin, after, upto in spans:
            sequences[origin] = sequences.get(origin, (after + 1,))[0], upto
        first_arrival, last_arrival = pc.min_max(numbers["arrival"]).as_py().values()
        self._parts.append(FilePart(len(written), (first_arrival, last_arrival), sequences))
        self._spans += spans

    def finish(self) -> Encoded:
        """The file, after at least one part."""
        footer, (topic,) = self._footer, self._topics  # a segment never mixes topics
        data = self._close()
        first_arrival = min(part.arrivals[0] for part in self._parts)
        last_arrival = max(part.arrivals[1] for part in self._parts)
        segment = Segment(
            name=name_of(first_arrival, data, topic),
            size_bytes=len(data),
            footer_crc=zlib.crc32(columns.footer_bytes(pa.BufferReader(data))),
            length=footer.starts[-1],
            content_bytes=self._content_bytes,
            first_id=footer.first_ids[0],
            last_id=footer.last_ids[-1],
            first_arrival=first_arrival,
            last_arrival=last_arrival,
            first_key=min(self._keys, default=""),
            last_key=max(self._keys, default=""),
            keyed=self._keyed,
            last_key_ms=self._last_key_ms,
            messages=footer.starts[-1],
            newest_arrival=last_arrival,
            has_claims=True,
            has_index=INDEX_VERSION,
        )
        return Encoded(data, segment, _joined(self._spans))

    def _add_group(self, group: _Group) -> pa.RecordBatch:
        footer, records = self._footer, group.records
        batch = group.encode(footer.fields, self._outline.hashes.slice(footer.starts[-1], len(group)))
        if not records["topic"][0].as_py():  # files of `default` stay as earlier versions write them
            batch = batch.drop_columns("topic")
        self._rest()
        self._parquet = self._parquet or self._open(batch.schema)
        self._parquet.write_batch(batch)
        footer.has_overflow |= bool(set(group.names()).difference(footer.fields))
        footer.starts.append(footer.starts[-1] + len(group))
        footer.first_ids.append(records["id"][0].as_py())
        footer.last_ids.append(records["id"][-1].as_py())
        footer.row_bytes.append(records.nbytes // len(group))
        self._topics.update(pc.unique(records["topic"]).to_pylist())
        self._content_bytes += pc.sum(content_sizes(records)).as_py()
        if keyed := len(group) - records["key"].null_count:
            self._keyed += keyed
            self._keys += pc.min_max(records["key"]).as_py().values()
            self._last_key_ms = max(self._last_key_ms, _last_key_ms(group))
        return batch

    def _open(self, schema: pa.Schema) -> pq.ParquetWriter:
        distinct = (FIELD + name for name in self._outline.fields if name not in self._outline.repetitive)
        return pq.ParquetWriter(
            self._sink,
            schema,
            compression="zstd",
            compression_level=dict.fromkeys(schema.names, 1) | {"msg": self._outline.text_level},
            use_dictionary=[*self._footer.dictionaries, "origin", "term", "topic", "overflow.list.element.name"],
            column_encoding=_ENCODINGS | dict.fromkeys(distinct, "DELTA_LENGTH_BYTE_ARRAY"),
            write_statistics=["time", "id", "level", "origin", "sequence"],  # no text or field is copied to the footer
            write_page_checksum=True,
            store_schema=False,
        )

    def _close(self) -> bytes:
        footer = self._footer
        if footer.starts[-1] != len(self._outline.hashes):
            raise ValueError(f"a file has {footer.starts[-1]} rows, but hashes for {len(self._outline.hashes)}")
        self._parquet.add_key_value_metadata({FOOTER_KEY: msgspec.json.encode(footer)})
        self._parquet.close()
        end = columns.footer_bytes(pa.BufferReader(self._sink.getvalue()))
        footer.checksums, footer.has_index = chunks.checksums_of(self._sink.getvalue()), self._is_indexed
        self._sink.seek(-len(end), io.SEEK_END)
        if len(self._parts) > 1:
            footer.parts, footer.offsets = self._parts, footers.row_group_offsets(end)
        end = footers.with_description(end, msgspec.json.encode(footer))
        if self._is_indexed:  # the footer has no offset that the index would move
            self._sink.writelines(layout.serialised(self._indexes))
        self._sink.write(end)
        self._sink.truncate()
        return self._sink.getvalue()


def encode(records: pa.RecordBatch, limits: SegmentLimits, rest: Callable[[], None]) -> Encoded:
    """Encode RECORDS, at least one, with distinct and ascending ids, as one part; `rest` is called between steps."""
    groups = list(row_groups([records], limits.group_rows, rest))
    names = frequent_fields(_field_counts(groups), len(records))
    repetitive = [name for name in names if _is_repetitive(groups, name)]
    hashes = sorted_hashes((group.records for group in groups), rest)
    file = FileWriter(Outline(names, repetitive, hashes), limits, rest)
    file.add_part(groups)
    return file.finish()


def row_groups(batches: Iterable[pa.RecordBatch], group_rows: int, rest: Callable[[], None]) -> Iterator[_Group]:
    """Cut the RECORDS of one part into row groups, and parse their fields. It reads ahead by one batch."""
    waiting = list[pa.RecordBatch]()
    for batch in itertools.chain(batches, [None]):
        table = pa.Table.from_batches(waiting if batch is None else [*waiting, batch])
        starts = list(_group_starts(content_sizes(table).combine_chunks(), group_rows))
        if batch is not None:
            starts.pop()  # the last group may still grow
        for start, stop in itertools.pairwise(starts):
            rest()
            yield _Group(*table[start:stop].combine_chunks().to_batches())
        waiting = table[starts[-1] :].to_batches()


def frequent_fields(counts: Mapping[str, int], part_rows: int) -> list[str]:
    """The fields that get a column, given how many messages have each. SQL ignores case, so one spelling gets one."""
    chosen: dict[str, str] = {}
    for name, messages in Counter(counts).most_common(FIELD_COLUMNS):
        if messages * RARE >= part_rows and name.isprintable():
            chosen.setdefault(name.lower(), name)
    return list(chosen.values())


def sorted_hashes(batches: Iterable[pa.RecordBatch], rest: Callable[[], None]) -> pa.RecordBatch:
    """The column `key_hashes` of a file, given its keys: ascending, and padded with nulls."""
    hashes: list[pa.Array] = []
    for batch in batches:
        rest()
        keys = batch["key"]
        hashes += columns.hashes(keys), pa.nulls(keys.null_count, pa.uint32())
    return pa.record_batch({"key_hashes": _sorted(pa.concat_arrays(hashes))})


def content_sizes(records: pa.RecordBatch) -> pa.Array:
    """The bytes of text and fields of each record."""
    return pc.add(pc.binary_length(records["msg"]), pc.binary_length(records["fields"])).cast(pa.int64())


def _sorted(hashes: pa.Array) -> pa.Array:
    """Skip the sort if all hashes are null, as in logs without keys: it takes 12 bytes a value, even for nulls."""
    return hashes if hashes.null_count == len(hashes) else hashes.sort()


def _group_starts(sizes: pa.Array, group_rows: int) -> Iterator[int]:
    totals, start = pc.cumulative_sum(sizes), 0
    while start < len(sizes):
        yield start
        start = min(start + group_rows, pc.search_sorted(totals, totals[start].as_py() + GROUP_BYTES).as_py())
    yield start


def _field_counts(groups: Iterable[_Group]) -> Counter[str]:
    counts = Counter[str]()
    for group in groups:
        top = group.overflow().names.value_counts()
        top = top.take(pc.array_sort_indices(top.field("counts"), order="descending")[: 2 * FIELD_COLUMNS])
        counts.update({entry["values"]: entry["counts"] for entry in top.to_pylist()})
    return counts


def _is_repetitive(groups: Iterable[_Group], name: str) -> bool:
    """True if a field's values occur twice on average, in the first row group that has it."""
    values = next(values for group in groups if (values := group.field(name)) is not None)
    return bool(2 * len(values.dictionary) <= len(values) - values.null_count)


def _last_key_ms(group: _Group) -> int:
    times = pc.max_element_wise(group.times(), group.records["arrived_ms"])
    return int(pc.max(times.filter(group.records["key"].is_valid())).as_py() or 0)


def _spans(records: pa.RecordBatch) -> Iterator[Span]:
    for origin in records["origin"].unique():
        numbers = records["sequence"].filter(pc.equal(records["origin"], origin)).sort()
        gaps = pc.indices_nonzero(pc.greater(pc.pairwise_diff(numbers), SPAN_GAP)).to_pylist()
        for start, stop in itertools.pairwise([0, *gaps, len(numbers)]):
            yield Span(origin.as_py(), numbers[start].as_py() - 1, numbers[stop - 1].as_py())


def _joined(spans: Iterable[Span]) -> list[Span]:
    """The spans of several parts, without those gaps that are narrower than SPAN_GAP."""
    joined = list[Span]()
    for span in sorted(spans):
        if joined and joined[-1].origin == span.origin and span.after - joined[-1].upto < SPAN_GAP:
            joined[-1] = joined[-1]._replace(upto=max(joined[-1].upto, span.upto))
        else:
            joined.append(span)
    return joined
