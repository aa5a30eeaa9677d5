"""Encodes messages as a segment file in Parquet format, with its search index and its catalog entry.

A file is written one *part* at a time, which is up to 65,536 messages with one index. A normal segment is one part. A
*run*, which is one of the files of a large merged segment, may have several.

*Rows* are record batches with the columns of a file, and the column SIZE. Sealing makes them from records, with
`rows_of`. A merge reads them from files, and so parses no JSON. The callback `rest` lets the caller pause this
background work between steps.
"""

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

from common.protocol.log_message import Message
from common.query.levels.log_level_rule_versions import RULES
from common.topics import has_blobs
from nodes.storage.db.schema import INDEX_VERSION
from nodes.storage.segments.arrow import json_field_conversion, sorting_and_splitting
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays
from nodes.storage.segments.arrow_batch import Batch, shown_names
from nodes.storage.segments.catalog import Entry, Segment, Span, name_of
from nodes.storage.segments.hourly_checksums import Sums, sums_of, total
from nodes.storage.segments.index import building, stored_format
from nodes.storage.segments.index.stored_format import BuiltPart
from nodes.storage.segments.parquet import chunk_checksums, columns, field_columns, footers
from nodes.storage.segments.parquet.columns import (
    FIELD,
    FIELD_COLUMNS,
    FOOTER_KEY,
    KIND,
    SIZE,
    UNCHANGED,
    FilePart,
    Footer,
)
from nodes.storage.value_types import SegmentLimits, key_time_ms

GROUP_BYTES = 3_000_000  # A row group has at most this much content, because a read of one message decodes all of it.
RECORD_BYTES = 96  # A decoded record takes about this much memory besides its text, its fields and its key.
RARE = 200  # A field gets no column if fewer than one in so many messages of a part have it.
SPAN_GAP = 10_000  # Sequence numbers further apart begin a new span, so that a repair fetches little in vain.
# These are levels of zstd. On log lines, 3 to 5 are larger than 2. Other columns have level 1, the smallest for ids.
TEXT_LEVEL = 2
RUN_TEXT_LEVEL = 9  # This saves a tenth of the texts, and takes five times as long.

_ENCODINGS = {
    **dict.fromkeys(("id", "key"), "DELTA_BYTE_ARRAY"),
    **dict.fromkeys(("time", "sequence", "arrival", "arrived_ms", "key_hashes"), "DELTA_BINARY_PACKED"),
}


class Encoded(NamedTuple):
    """A segment file with its catalog entries."""

    data: bytes
    segment: Segment
    spans: list[Span]


class Outline:
    """What must be known about all rows of a file before its first row group is written.

    Attributes:
        length, content_bytes: the number of the rows, and the sum of their SIZE.
    """

    def __init__(self) -> None:
        self.length = 0
        self.content_bytes = 0
        self._field_counts = Counter[str]()
        self._key_hashes = [pa.array([], pa.uint32())]

    def add(self, rows: pa.RecordBatch) -> None:
        """Add the size, the field counts and the key hashes of some rows to the totals."""
        self.length += len(rows)
        self.content_bytes += pc.sum(rows[SIZE]).as_py()
        self._field_counts += field_columns.counts_of(rows)
        if rows["key"].null_count < len(rows):
            self._key_hashes.append(columns.hashes(rows["key"]))

    def fields(self, limits: SegmentLimits) -> list[str]:
        """Return the fields that get a column."""
        return frequent_fields(self._field_counts, min(self.length, limits.segment_rows))

    def key_hashes(self) -> pa.Array:
        """Return the column `key_hashes`: ascending, and padded with nulls."""
        hashes = pa.concat_arrays(self._key_hashes).sort()
        return pa.concat_arrays([hashes, pa.nulls(self.length - len(hashes), pa.uint32())])


class _ParsedRecords(Batch):
    """Some records, with their fields in long form."""

    def __init__(self, records: pa.RecordBatch) -> None:
        self._records = records
        self._fields, self._inexact = json_field_conversion.split(records["fields"])

    def __len__(self) -> int:
        return len(self._records)

    def ids(self) -> pa.Array:
        return self._records["id"]

    def texts(self) -> pa.Array:
        return self._records["msg"]

    def topics(self) -> pa.Array:
        return shown_names(self._records["topic"])

    def overflow(self) -> FieldArrays:
        return self._fields

    def messages(self, rows: Sequence[int]) -> list[Message]:
        return [Message(*(self._records[name][row].as_py() for name in ("id", "msg", "fields"))) for row in rows]

    def as_rows(self, names: Sequence[str]) -> pa.RecordBatch:
        """Convert these records to the columns of a segment file, in which each field in `names` has its own column.

        The time and the level are derived here. SIZE, the bytes of each message, is only used to cut row groups and to
        measure them, and is not stored.
        """
        records = self._records
        return pa.record_batch(
            {
                "time": self.times().cast(pa.timestamp("ms")),
                "level": self.levels_to_store().dictionary_decode(),
                **{name: records[name] for name in UNCHANGED},
                **field_columns.encode(records["fields"], self._fields, self._inexact, names),
                SIZE: content_sizes(records["msg"], records["fields"]),
            }
        )


class _Sink(io.BytesIO):
    """A file in memory. Unlike Arrow's, it grows without being copied, and becomes `bytes` without being copied."""

    def close(self) -> None:
        """Stay open: the garbage collector may finalise an abandoned ParquetWriter later, which then writes."""


class FileWriter:
    """Writes a file into memory, part by part.

    Args:
        outline: of all rows that will be added.
        limits: the sizes of row groups.
        rest: is called between steps.
        run_set: the id of its set, if the file is a run. Runs are kept for long, so they are compressed harder.
    """

    def __init__(self, outline: Outline, limits: SegmentLimits, rest: Callable[[], None], run_set: str = "") -> None:
        self._rest = rest
        self._run_set = run_set
        self._group_rows = limits.run_group_rows if run_set else limits.group_rows
        self._group_bytes = limits.run_group_bytes if run_set else GROUP_BYTES

        # A small file gets no search index, and no stored kinds (`_kinds` is then None), because it is quickly scanned.
        self._key_hashes = outline.key_hashes()
        self._is_indexed = outline.length >= limits.indexed_rows
        self._kinds = limits.kind_indexer(outline.length)
        self._sink = _Sink()
        self._parquet: pq.ParquetWriter = None  # It is opened with the first part, which decides the encodings.
        self._footer = Footer(
            fields=outline.fields(limits),
            dictionaries=["level", "layout"],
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

    def add_part(self, batches: Iterable[pa.RecordBatch]) -> None:
        """Write the next part of the file: cut the rows into row groups, write those, and build the part's index.

        The batches may have different field columns; they are converted to those of this file.
        """
        groups = []
        for rows in sorting_and_splitting.in_groups(
            map(self._stored_columns, batches), self._group_rows, self._group_bytes
        ):
            self._rest()
            groups.append(rows)
        if not self._parquet:
            self._open(groups)

        # Write each row group, and keep only what the index and the part's bounds need of it.
        group_count = len(groups)
        index_inputs = []
        numbered = []
        start = self._sink.tell()
        while groups:  # Popping each group frees its memory once it is written.
            self._rest()
            group = groups.pop(0)
            self._add_group(group)
            index_inputs.append(building.input_of(group, self._footer.dictionaries))
            numbered.append(group.select(["origin", "sequence", "arrival"]))
        if any(map(has_blobs, self._topics)):  # Blobs are never searched, and indexing them takes much memory.
            self._is_indexed = False
        if self._is_indexed:
            stored_bytes = self._sink.tell() - start
            self._indexes.append(
                building.build(index_inputs, self._footer.fields, stored_bytes, self._rest, self._kinds)
            )

        # Note the part's ranges of sequence and arrival numbers, so that a read by those numbers can skip it. A span is
        # one range (after, upto] of an origin's sequence numbers.
        numbers = pa.concat_batches(numbered)
        spans = list(_spans(numbers))
        sequences: dict[int, tuple[int, int]] = {}  # the lowest and the highest number of each origin
        for origin, after, upto in spans:  # The spans of an origin ascend.
            lowest, _ = sequences.get(origin, (after + 1, upto))
            sequences[origin] = lowest, upto
        first_arrival, last_arrival = pc.min_max(numbers["arrival"]).as_py().values()
        self._parts.append(FilePart(group_count, (first_arrival, last_arrival), sequences))
        self._spans += spans

    def finish(self) -> Encoded:
        """Close the file, which must have at least one part, and return its bytes with its catalog entry and spans."""
        footer = self._footer
        (topic,) = self._topics  # A segment never mixes topics.
        data = self._close()
        first_arrival = min(part.arrivals[0] for part in self._parts)
        last_arrival = max(part.arrivals[1] for part in self._parts)
        segment = Segment(
            name=name_of(first_arrival, data, topic, self._run_set),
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
            has_claims=True,  # The sealer indexes its idempotency keys; other callers replace this flag.
            has_index=INDEX_VERSION,  # also for a file that is too small to need an index
        )
        return Encoded(data, segment, _joined(self._spans))

    def _stored_columns(self, rows: pa.RecordBatch) -> pa.RecordBatch:
        """Return some rows with the field columns of this file."""
        stored = {name: rows[name] for name in ("time", "level", *UNCHANGED)}
        stored |= field_columns.rearranged(rows, self._footer.fields)
        stored |= {"verbatim": rows["verbatim"], SIZE: rows[SIZE]}
        # Parquet would write a whole dictionary, also the values of erased rows and of other runs.
        stored = {name: field_columns.without_dictionary(column) for name, column in stored.items()}
        if KIND in rows.schema.names:  # Only the index uses it, and takes just the values that these rows have.
            stored[KIND] = rows[KIND]
        return pa.record_batch(stored)

    def _add_group(self, rows: pa.RecordBatch) -> None:
        """Write one row group, and add its bounds and sizes to the footer."""
        footer = self._footer
        length = len(rows)

        # `key_hashes` has the sorted hashes of all idempotency keys in the file, and is unrelated to the rows beside
        # it. It is only stored as a column, so this group takes the next `length` of them.
        hashes = self._key_hashes.slice(footer.starts[-1], length)
        self._parquet.write_batch(rows.append_column("key_hashes", hashes).select(self._parquet.schema.names))

        # Describe the group in the footer.
        content_bytes = pc.sum(rows[SIZE]).as_py()
        self._content_bytes += content_bytes
        footer.has_overflow |= len(rows["overflow"].flatten()) > 0
        footer.starts.append(footer.starts[-1] + length)
        footer.first_ids.append(rows["id"][0].as_py())
        footer.last_ids.append(rows["id"][-1].as_py())
        footer.row_bytes.append(RECORD_BYTES + content_bytes // length)
        self._topics.update(pc.unique(rows["topic"]).to_pylist())

        # Collect the bounds of its idempotency keys for the catalog entry.
        keyed = length - rows["key"].null_count
        if keyed:
            self._keyed += keyed
            self._keys += pc.min_max(rows["key"]).as_py().values()
            self._last_key_ms = max(self._last_key_ms, _last_key_ms(rows))

    def _open(self, first_part: Sequence[pa.RecordBatch]) -> None:
        """Create the Parquet writer, with the file's columns and their encodings.

        A field gets a dictionary if its values repeat in `first_part`, the row groups that are written first. The
        others, such as request ids, are stored as plain strings.
        """
        first = first_part[0]
        field_names = [FIELD + name for name in self._footer.fields]
        unrepetitive = [name for name in field_names if not _is_repetitive(group[name] for group in first_part)]
        self._footer.dictionaries += [name for name in field_names if name not in unrepetitive]

        # The columns of the file, in their order. `key_hashes` is added to the rows when they are written.
        names = ["time", "level", *UNCHANGED, "key_hashes", *field_names, "layout", "verbatim", "overflow"]
        topic = first["topic"][0].as_py()
        if not topic:  # Files of `default` have no column for it.
            names.remove("topic")
        types = dict(zip(first.schema.names, first.schema.types, strict=True)) | {"key_hashes": pa.uint32()}
        self._parquet = pq.ParquetWriter(
            self._sink,
            pa.schema({name: types[name] for name in names}),
            compression="zstd",
            compression_level=dict.fromkeys(names, 1) | {"msg": RUN_TEXT_LEVEL if self._run_set else TEXT_LEVEL},
            use_dictionary=[*self._footer.dictionaries, "origin", "term", "topic", "overflow.list.element.name"],
            column_encoding=_ENCODINGS | dict.fromkeys(unrepetitive, "DELTA_LENGTH_BYTE_ARRAY"),
            data_page_size=2 * self._group_bytes,  # one page for each column, because each is compressed on its own
            write_statistics=["time", "id", "level", "origin", "sequence"],  # no text or field is copied to the footer
            write_page_checksum=True,
            store_schema=False,
        )

    def _close(self) -> bytes:
        """Finish the file, and return its bytes: the row groups, the search index if it has one, and the footer."""
        footer = self._footer
        if footer.starts[-1] != len(self._key_hashes):
            raise ValueError(f"a file has {footer.starts[-1]} rows, but hashes for {len(self._key_hashes)}")
        self._parquet.add_key_value_metadata({FOOTER_KEY: msgspec.json.encode(footer)})
        self._parquet.close()

        # The checksums and offsets are known only now. So Parquet's footer is cut off, completed and written again.
        parquet_footer = columns.footer_bytes(pa.BufferReader(self._sink.getvalue()))
        footer.checksums = chunk_checksums.checksums_of(self._sink.getvalue())
        footer.has_index = self._is_indexed
        self._sink.seek(-len(parquet_footer), io.SEEK_END)

        # A file with several parts lists them, and the places of its row groups in the Parquet footer.
        if len(self._parts) > 1:
            footer.parts = self._parts
            footer.offsets = footers.row_group_offsets(parquet_footer)
        parquet_footer = footers.with_description(parquet_footer, msgspec.json.encode(footer))
        if self._is_indexed:  # The index goes before the footer, which has no offset that this would move.
            self._sink.writelines(stored_format.serialised(self._indexes))
        self._sink.write(parquet_footer)
        self._sink.truncate()
        return self._sink.getvalue()


def encode(records: pa.RecordBatch, limits: SegmentLimits, rest: Callable[[], None]) -> Encoded:
    """Encode RECORDS, at least one, with distinct and ascending ids, as one part; `rest` is called between steps."""
    return encode_rows(rows_of(records, limits, rest), limits, rest)


def encode_rows(
    batches: Sequence[pa.RecordBatch], limits: SegmentLimits, rest: Callable[[], None], run_set: str = ""
) -> Encoded:
    """Encode rows that already have the columns of a file as a segment with one part."""
    outline = Outline()
    for rows in batches:
        outline.add(rows)
    file = FileWriter(outline, limits, rest, run_set)
    file.add_part(batches)
    return file.finish()


def describe(name: str, data: bytes, read: Callable[[Segment], Iterable[pa.RecordBatch]]) -> Entry:
    """Compute the catalog entry of an intact file from its bytes, for a file that no catalog lists.

    The footer gives a provisional entry. `read` takes that and returns the file's records, from which the remaining
    bounds, the spans and the hourly sums are computed.
    """
    parquet_footer = columns.footer_bytes(pa.BufferReader(data))
    footer = msgspec.json.decode(footers.description(parquet_footer), type=Footer)
    segment = Segment(
        name=name,
        size_bytes=len(data),
        footer_crc=zlib.crc32(parquet_footer),
        length=footer.starts[-1],
        content_bytes=0,
        first_id=footer.first_ids[0],
        last_id=footer.last_ids[-1],
        first_arrival=0,
        last_arrival=0,
        first_key="",
        last_key="",
        keyed=footer.starts[-1],  # A reader would skip the keys of a segment without any.
        last_key_ms=0,
        messages=footer.starts[-1],
    )

    # Go through the records. `arrivals` and `keys` collect the lowest and the highest value of each batch.
    spans = list[Span]()
    sums = list[Sums]()
    arrivals = list[int]()
    keys = list[str]()
    content_bytes = keyed = last_key_ms = 0
    for records in read(segment):
        spans += _spans(records)
        sums += sums_of(columns.checksums(records))
        arrivals += pc.min_max(records["arrival"]).as_py().values()
        content_bytes += pc.sum(content_sizes(records["msg"], records["fields"])).as_py()
        if key_times := list(map(key_time_ms, columns.keyed_records(records))):
            keyed += len(key_times)
            keys += pc.min_max(records["key"]).as_py().values()
            last_key_ms = max(last_key_ms, *key_times)

    segment = segment._replace(
        content_bytes=content_bytes,
        first_arrival=min(arrivals),
        last_arrival=max(arrivals),
        first_key=min(keys, default=""),
        last_key=max(keys, default=""),
        keyed=keyed,
        last_key_ms=last_key_ms,
    )
    return Entry(segment, _joined(spans), total(sums))


def rows_of(records: pa.RecordBatch, limits: SegmentLimits, rest: Callable[[], None]) -> list[pa.RecordBatch]:
    """Convert the RECORDS of one part to rows, in a batch for each row group."""
    sized = records.append_column(SIZE, content_sizes(records["msg"], records["fields"]))
    # All fields are parsed and counted first, because the counts decide which of them get columns.
    groups: list[_ParsedRecords] = []
    counts = Counter[str]()
    for group in sorting_and_splitting.in_groups([sized], limits.group_rows, GROUP_BYTES):
        rest()
        groups.append(_ParsedRecords(group))
        counts += field_columns.frequent_names(groups[-1].overflow().names)

    names = frequent_fields(counts, len(records))
    batches = []
    while groups:  # Popping each group frees its memory once it is converted.
        rest()
        batches.append(groups.pop(0).as_rows(names))
    return batches


def frequent_fields(counts: Mapping[str, int], part_rows: int) -> list[str]:
    """Choose the fields that get a column of their own, given how many messages have each.

    Rare and unprintable names get none. Of names that differ only in case, only the most frequent gets one, because SQL
    tools ignore case.
    """
    chosen: dict[str, str] = {}
    for name, messages in Counter(counts).most_common(FIELD_COLUMNS):
        if messages * RARE >= part_rows and name.isprintable():
            chosen.setdefault(name.lower(), name)
    return list(chosen.values())


def content_sizes(texts: pa.Array, json_fields: pa.Array) -> pa.Array:
    """Return the column SIZE."""
    return pc.add(pc.binary_length(texts), pc.binary_length(json_fields)).cast(pa.int64())


def _is_repetitive(chunks_of_field: Iterable[pa.Array]) -> bool:
    """Return False if a field's values occur less than twice on average, in the first row group that has it."""
    for values in chunks_of_field:
        if present := len(values) - values.null_count:
            return bool(2 * pc.count_distinct(values).as_py() <= present)
    return True


def _last_key_ms(rows: pa.RecordBatch) -> int:
    times = pc.max_element_wise(rows["time"].view(pa.int64()), rows["arrived_ms"])
    return int(pc.max(times.filter(rows["key"].is_valid())).as_py() or 0)


def _spans(records: pa.RecordBatch) -> Iterator[Span]:
    """Yield the ranges of sequence numbers that the records cover for each origin.

    A gap above SPAN_GAP ends a range.
    """
    for origin in records["origin"].unique():
        numbers = records["sequence"].filter(pc.equal(records["origin"], origin)).sort()

        # Cut the sorted numbers at each large jump: 1, 2, 50000 give the ranges (0, 2] and (49999, 50000].
        gaps = pc.indices_nonzero(pc.greater(pc.pairwise_diff(numbers), SPAN_GAP)).to_pylist()
        for start, stop in itertools.pairwise([0, *gaps, len(numbers)]):
            yield Span(origin.as_py(), numbers[start].as_py() - 1, numbers[stop - 1].as_py())


def _joined(spans: Iterable[Span]) -> list[Span]:
    """Sort spans, and merge those of the same origin that are less than SPAN_GAP apart."""
    joined = list[Span]()
    for span in sorted(spans):
        if joined and joined[-1].origin == span.origin and span.after - joined[-1].upto < SPAN_GAP:
            joined[-1] = joined[-1]._replace(upto=max(joined[-1].upto, span.upto))
        else:
            joined.append(span)
    return joined
