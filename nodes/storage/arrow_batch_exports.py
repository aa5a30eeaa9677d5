"""The batch: messages as Arrow columns. It is the second part of the read interface.

A scan sees rows, blocks, files and objects only in this form. A snapshot returns batches in a `ScanPortion` for a range
of ids, or in a `RecordChunk` for the records beyond a version vector. They read their columns on demand, so they are
valid only while that snapshot lasts. `MessageBatch` makes a batch of messages that are already in memory.

This module imports pyarrow.
"""

from nodes.storage.segments.arrow.json_field_conversion import FieldArrays, escape, interleaved, narrowed, offsets
from nodes.storage.segments.arrow.multi_file_batch import FieldBatch, JoinedBatch, SparseBatch
from nodes.storage.segments.arrow_batch import (
    Batch,
    JsonBatch,
    MessageBatch,
    RecordChunk,
    Run,
    ScanPortion,
    columns_named,
    rows_by_code,
    spellings_of,
)
from nodes.storage.segments.index.precomputed_count_cubes import lack_fraction

__all__ = [
    "Batch",
    "FieldArrays",  # fields in long form: equally long arrays `rows`, `names`, `values` and `is_text`
    "FieldBatch",
    "JoinedBatch",
    "JsonBatch",
    "MessageBatch",
    "RecordChunk",
    "Run",
    "ScanPortion",
    "SparseBatch",
    "columns_named",
    "escape",
    "interleaved",
    "lack_fraction",
    "narrowed",
    "offsets",
    "rows_by_code",
    "spellings_of",
]
