"""Defines the columns and the footer of a segment file, with helpers that convert and hash records in Arrow form.

docs/internals/storage.md describes the columns for users.
"""

import array
import itertools
import zlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.replication import Record
from nodes.storage.value_types import RECORD_COLUMNS, Stored, checksums_of

FIELD = "field."  # begins the name of a field's column
FIELD_COLUMNS = 100  # limit on those columns; below OVERFLOW
OVERFLOW = 127  # the column number of a field that is in the column `overflow`
OVERFLOW_TYPE = pa.list_(pa.struct({"name": pa.string(), "value": pa.string(), "is_text": pa.bool_()}))
FOOTER_KEY = b"threefold"
HASHED_AT_ONCE = 512  # Small slices of texts let Python reuse their memory, and let other threads run in between.

# Records in memory, before they are encoded and after they are decoded: the attributes of Record, then those of Stored.
RECORDS = pa.schema(
    {name: pa.int64() if column.is_integer else pa.string() for name, column in RECORD_COLUMNS.items()}
    | {"origin": pa.int64(), "arrival": pa.int64()}
)
UNCHANGED = [name for name in RECORDS.names if name != "fields"]  # stored as they are
# Rows on their way into a file have further columns, which are not stored.
SIZE = "size"  # the bytes of a record's text and of its fields as JSON
CHECKSUM = "checksum"  # `value_types.checksum` of a record; only in a merge
KIND = "kind"  # the kind that the index of its previous file has stored, or null; only in a merge


class FilePart(msgspec.Struct, array_like=True):
    """Consecutive row groups with the records of at most one normal segment. A large file has several parts.

    Attributes:
        groups: the number of its row groups.
        arrivals: its lowest and its highest arrival number.
        sequences: the lowest and the highest sequence number of each origin.
    """

    groups: int
    arrivals: tuple[int, int]
    sequences: dict[int, tuple[int, int]]


class Footer(msgspec.Struct, omit_defaults=True):
    """What a file says about itself, as JSON in its Parquet metadata.

    Attributes:
        fields: the names of the fields that have a column, by column number.
        dictionaries: the columns with few distinct values.
        has_overflow: whether any field has no column.
        starts: the first row of each row group, and finally the number of rows.
        first_ids, last_ids, row_bytes: the bounds and the average uncompressed row size of each row group.
        parts, offsets: only in a large file. The second is the result of `footers.row_group_offsets`.
        checksums, has_index: the result of `chunk_checksums.checksums_of`, and whether an index precedes the footer.
            Both are optional in version 1 of the format, so a file may have an index although it does not say so.
        level_rules: the `common.query.levels.log_level_rule_versions.RULES` of the column `level`.
    """

    fields: list[str]
    dictionaries: list[str]
    has_overflow: bool
    starts: list[int]
    first_ids: list[str]
    last_ids: list[str]
    row_bytes: list[int]
    version: int
    parts: list[FilePart] = []
    offsets: list[int] = []
    checksums: bytes = b""
    has_index: bool = False
    level_rules: int = 0


def records_of(lists: Mapping[str, Sequence[Any]]) -> pa.RecordBatch:
    """RECORDS from one list for each column, by name."""
    return pa.record_batch([_array_of(lists[column.name], column.type) for column in RECORDS], schema=RECORDS)


def _array_of(values: Sequence[Any], kind: pa.DataType) -> pa.Array:
    """Return a column as an array; quickly if it is a range, or has one value throughout."""
    if isinstance(values, range):
        return pa.arange(values.start, values.stop)

    # Comparing the first value with the last spares most columns the count.
    if values and values[0] == values[-1] and values.count(values[0]) == len(values):
        return pa.repeat(pa.scalar(values[0], kind), len(values))
    return pa.array(values, kind)


def stored_of(records: pa.RecordBatch) -> list[Stored]:
    """Convert a batch with the schema RECORDS to a list of `Stored` tuples."""
    # The constructors of named tuples are Python functions, which would take most of the time.
    attributes = map(tuple.__new__, itertools.repeat(Record), tuples(records.select(list(RECORD_COLUMNS))))
    members = zip(attributes, records["origin"].to_pylist(), records["arrival"].to_pylist(), strict=True)
    return list(map(tuple.__new__, itertools.repeat(Stored), members))


def keyed_records(records: pa.RecordBatch) -> Iterator[Record]:
    """Return the RECORDS that have an idempotency key."""
    return map(Record._make, tuples(records.select(list(RECORD_COLUMNS)).filter(records["key"].is_valid())))


def checksums(records: pa.RecordBatch) -> Iterator[tuple[str, int]]:
    """Return (id, checksum) of each of the RECORDS."""
    message_ids, texts, fields = (records[name].to_pylist() for name in ("id", "msg", "fields"))
    return zip(message_ids, checksums_of(message_ids, texts, fields), strict=True)


def tuples(batch: pa.RecordBatch) -> Iterator[Any]:
    return zip(*(column.to_pylist() for column in batch.columns), strict=True)


def footer_bytes(file: pa.NativeFile) -> bytes:
    """Return the end of a Parquet file: its metadata, their length in 4 bytes, and 4 magic bytes."""
    size = file.size()
    length = min(size, int.from_bytes(file.read_at(4, size - 8), "little") + 8)
    return bytes(file.read_at(length, size - length))


def hashes(texts: pa.Array) -> pa.Array:
    """Return the CRC-32 of each text that is not null."""
    present = texts.drop_null().view(pa.binary())
    crcs = array.array("I")
    for start in range(0, len(present), HASHED_AT_ONCE):
        crcs.extend(map(zlib.crc32, present.slice(start, HASHED_AT_ONCE).to_pylist()))
    return pa.Array.from_buffers(pa.uint32(), len(crcs), [None, pa.py_buffer(crcs)])


def id_hashes(message_ids: pa.Array) -> pa.Array:
    """Return a 32-bit hash of each message id. These hashes are only cached, never stored.

    Only the two stretches of 8 characters that vary most are hashed: the end of the id's time, and the end of the id.
    """
    # Padding makes sure that each stretch has 8 bytes, even for an id that is too short.
    padded = pc.ascii_rpad(message_ids, 36).view(pa.binary())
    total = pa.scalar(0, pa.uint64())
    for start, multiplier in ((10, 0x9E3779B97F4A7C15), (28, 0xC2B2AE3D27D4EB4F)):
        # View the stretches as 64-bit numbers: `[::2]` takes the buffers of nulls and of data, without the offsets.
        digits = pa.Array.from_buffers(
            pa.uint64(), len(padded), pc.binary_slice(padded, start, start + 8).buffers()[::2]
        )
        total = pc.add(total, pc.multiply(digits, pa.scalar(multiplier, pa.uint64())))

    # This is a multiplicative hash, whose high bits are the best mixed.
    return pc.shift_right(total, pa.scalar(32, pa.uint64())).cast(pa.uint32())
