"""Reads the visible rows of several segment files as one stream in id order, for the jobs that merge or rewrite files.

The rows stay in the columns of a file throughout, so no JSON is parsed.
"""

import contextlib
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import StoreError
from common.flow_control.batches import batched
from common.protocol.log_message import Message
from common.query.arrow.columns import without_unused
from common.query.levels.log_level_rule_versions import RULES
from nodes.storage.segments import writer
from nodes.storage.segments.arrow import sorting_and_splitting
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays
from nodes.storage.segments.arrow.segment_file_batch import overflow_of
from nodes.storage.segments.arrow.sorting_and_splitting import OrderedSource
from nodes.storage.segments.arrow_batch import Batch, shown_names
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.hourly_checksums import Sums
from nodes.storage.segments.parquet import columns, field_columns
from nodes.storage.segments.parquet.columns import CHECKSUM, FIELD, FIELD_COLUMNS, KIND, SIZE, UNCHANGED
from nodes.storage.value_types import HOUR_MS, KindIndexer, SegmentLimits

# Limits on what is processed at once: a share of the bytes of a full segment, and a number of row groups.
BATCH_SHARE = 0.3
MOST_BATCHES = 8

_SPACE = pa.scalar(" ", pa.string())


class RowBatch(Batch):
    """Presents an Arrow record batch that has the columns of a segment file as a `Batch`."""

    def __init__(self, rows: pa.RecordBatch) -> None:
        self._rows = rows
        self.columns: Sequence[str] = field_columns.names_of(rows)

    def __len__(self) -> int:
        return len(self._rows)

    def ids(self) -> pa.Array:
        return self._rows["id"]

    def texts(self) -> pa.Array:
        return self._rows["msg"]

    def topics(self) -> pa.Array:
        return shown_names(self._rows["topic"])

    def field(self, name: str) -> pa.Array | None:
        return self._rows[FIELD + name] if name in self.columns else super().field(name)

    def overflow(self) -> FieldArrays:
        return self._overflow

    def messages(self, rows: Sequence[int]) -> list[Message]:
        records = field_columns.decode(self._rows.take(rows), self.columns)
        return list(map(Message._make, columns.tuples(records.select(["id", "msg", "fields"]))))

    @cached_property
    def _overflow(self) -> FieldArrays:
        return overflow_of(self._rows["overflow"])


def merged_rows(readers: Sequence[FileReader], limits: SegmentLimits) -> Iterator[pa.RecordBatch]:
    """Yield the visible rows of some files as one stream of batches in id order, from which a merged file is written.

    All batches have the same columns, and log levels by the present rules. There are three extra columns: SIZE and
    CHECKSUM of each message, and KIND, its class of messages if the old index has stored that, so that the new index
    need not derive it again. Dictionaries may have values that no visible row has.
    """
    names, dictionaries = _common_fields(readers)

    def rows_of(reader: FileReader) -> Iterator[pa.RecordBatch]:
        """Yield the visible rows of one file, converted to the common columns and the present levels."""
        kinds = _stored_kinds(reader, limits.kinds)
        for rows in reader.visible_rows():
            levels = rows["level"] if reader.footer.level_rules == RULES else RowBatch(rows).levels_to_store()
            merged = {"time": rows["time"], "level": levels, **{name: rows[name] for name in UNCHANGED}}
            merged |= field_columns.rearranged(rows, names)
            merged["verbatim"] = rows["verbatim"]
            # `kinds` has one element for each visible row of the file. Take those of this batch off its front.
            merged[KIND] = without_unused(kinds[: len(rows)].combine_chunks())
            kinds = kinds[len(rows) :]
            yield pa.record_batch({name: _typed(column, name in dictionaries) for name, column in merged.items()})

    ascending = sorting_and_splitting.ascending(
        OrderedSource(reader.segment.first_id, rows_of(reader)) for reader in readers
    )
    # Small batches are joined, because each later step has a fixed cost for each column of a batch.
    most_bytes = int(BATCH_SHARE * limits.segment_bytes)
    for some in batched(ascending, _memory_of, max_bytes=most_bytes, max_items=MOST_BATCHES):
        yield _with_sizes_and_checksums(sorting_and_splitting.joined(some))


def sums_of_rows(rows: pa.RecordBatch) -> list[Sums]:
    """Return (hour, number of messages, sum of their checksums) for each hour in one batch from `merged_rows`."""
    # The rows are in time order, so each hour is one run of equal values. This finds where each run ends.
    hours = pc.run_end_encode(pc.divide(rows["time"].view(pa.int64()), HOUR_MS))
    sums, start = list[Sums](), 0
    for hour, stop in zip(hours.values.to_pylist(), hours.run_ends.to_pylist(), strict=True):
        sums.append((hour, stop - start, pc.sum(rows[CHECKSUM][start:stop]).as_py()))
        start = stop
    return sums


def _common_fields(readers: Sequence[FileReader]) -> tuple[list[str], set[str]]:
    """Choose the columns of the merged rows. Each input file has as many votes as it has messages.

    Returns the names of the fields that get a column of their own, and the names of the columns that are
    dictionary-encoded.
    """
    with_column, with_dictionary = Counter[str](), Counter[str]()
    for reader in readers:
        for name in reader.footer.fields:
            with_column[name] += reader.segment.messages
            if FIELD + name in reader.footer.dictionaries:
                with_dictionary[name] += reader.segment.messages

    # The most common fields get columns. One is dictionary-encoded if at least half of its votes are for that.
    names = [name for name, _ in with_column.most_common(FIELD_COLUMNS)]
    repetitive = {FIELD + name for name in names if 2 * with_dictionary[name] >= with_column[name]}
    return names, repetitive | {"level", "layout", KIND}


def _stored_kinds(reader: FileReader, indexer: KindIndexer | None) -> pa.ChunkedArray:
    """Return the kind (class of messages) that a file's index stores for each visible row, or null if it has none.

    `indexer` reads them, and is None if kinds are not stored. A damaged index does not stop the merge, which writes a
    new one. The index of an archived file is not read, because a damaged copy would be set aside while the merge still
    needs its rows.
    """

    def unknown(length: int) -> pa.Array:
        return pa.nulls(length, pa.string()).dictionary_encode()

    segment = reader.segment
    chunks = []
    if indexer and not segment.is_archived:
        with contextlib.suppress(StoreError):  # The reader has reported the damage.
            for part in reader.indexes:
                stored = indexer.read(part)
                chunks.append(unknown(len(part.rows)) if stored is None else stored)

    # Fill up with nulls: for the whole file if no index was read, or for the parts from a damaged one on.
    chunks.append(unknown(segment.length - sum(map(len, chunks))))
    kinds = pa.chunked_array(chunks)
    return kinds.filter(reader.mask()) if segment.mask else kinds


def _memory_of(rows: pa.RecordBatch) -> int:
    return int(rows.nbytes)


def _with_sizes_and_checksums(rows: pa.RecordBatch) -> pa.RecordBatch:
    """Append the columns SIZE and CHECKSUM, with the bytes and the CRC-32 of each message.

    Files store only the totals of these, so a merge must compute them again from the texts and the fields as JSON.
    """
    fields = field_columns.as_json(rows, field_columns.names_of(rows))
    sizes = writer.content_sizes(rows["msg"], fields)
    has_no_fields = pc.equal(fields, "")
    if has_no_fields.true_count:
        fields = pc.if_else(has_no_fields, None, fields)
    # The checksum covers "id text fields", or "id text" without fields, which is why empty ones were made null for the
    # join to skip. This must give the same numbers as `value_types.checksum_of`.
    messages = pc.binary_join_element_wise(rows["id"], rows["msg"], fields, _SPACE, null_handling="skip")
    return rows.append_column(SIZE, sizes).append_column(CHECKSUM, columns.hashes(messages))


def _typed(column: pa.Array, has_dictionary: bool) -> pa.Array:
    """Return a column with or without a dictionary, so that batches of different files can be joined."""
    if has_dictionary:
        return column.dictionary_encode()
    return field_columns.without_dictionary(column)
