"""Decodes the dictionary-encoded chunks of a field in about half of the time that Arrow's reader of strings takes.

That reader appends the rows between two nulls singly, and returns a dictionary for each row group, which must then be
unified row by row. Its reader of integers is fast. So the stored pages are wrapped in two small Parquet files:

1. The dictionary pages become the data pages of a plain column. Its distinct values are the common dictionary.
2. The data pages stay as they are, behind new dictionary pages that hold positions in the common dictionary. The
   integers that Arrow then reads are the indices of the result.

The templates are structs of parquet.thrift in the compact protocol, which `footers` explains.
"""

import functools
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from nodes.storage.segments.parquet import footers, pages

_INT32, _BYTE_ARRAY = 1, 6
_REQUIRED, _OPTIONAL = 0, 1
_MAGIC = b"PAR1"
_ZSTD_FRAME = b"\x28\xb5\x2f\xfd\xa0"  # begins a frame of a single segment, whose size follows in 4 bytes
_MOST_VALUES = 32_768  # The positions of a larger dictionary would not fit into one block of zstd.

# Both take the full size of a page, its stored size, and the number of its values, which are PLAIN.
_DATA_HEADER = b"\x15\x00\x15%b\x15%b\x2c\x15%b\x15\x00\x15\x06\x15\x06\0\0"
_DICTIONARY_HEADER = b"\x15\x04\x15%b\x15%b\x4c\x15%b\x15\x00\0\0"
_ROW_GROUP = (
    b"\x19\x1c\x26\x00\x1c"  # one chunk, with these metadata:
    b"\x15%(type)b\x19\x05\x19\x18\x01c\x15\x0c"  # its type, no list of encodings, the name "c", and zstd
    b"\x16%(rows)b\x16%(size)b\x16%(size)b\x26%(start)b\0\0"
    b"\x16%(size)b\x16%(rows)b\0"  # the totals of the row group
)
_FOOTER = (
    b"\x15\x02\x19\x2c\x48\x01r\x15\x02\0"  # version 1, and a schema whose root "r" has one column:
    b"\x15%(type)b%%%(repetition)b\x18\x01c\0"  # The header 0x25 of the second field is a percent sign.
    b"\x16%(rows)b\x19\xfc%(count)b%(groups)b\0"
)


class ColumnChunk(NamedTuple):
    """The pages of one column in one row group, compressed with zstd."""

    rows: int
    content: bytes | memoryview


def decode(chunks: Sequence[ColumnChunk]) -> pa.DictionaryArray | None:
    """Verified chunks of optional strings as one array; None if they are empty or lack usable dictionaries."""
    stored = []
    for chunk in chunks:
        dictionary = pages.dictionary_of(memoryview(chunk.content))
        if not dictionary or dictionary.values > _MOST_VALUES:
            return None
        stored.append(dictionary)
    plain = [_page(_DATA_HEADER, page.values, page.full_bytes, page.content) for page in stored if page.values]
    if not plain:
        return None
    entries = _read([ColumnChunk(sum(page.values for page in stored), b"".join(plain))], _BYTE_ARRAY, _REQUIRED)
    common = entries.view(pa.string()).dictionary_encode()

    positions = memoryview(common.indices.buffers()[1])
    renumbered = []
    for chunk, page in zip(chunks, stored, strict=True):
        size = 4 * page.values
        new_page = _page(_DICTIONARY_HEADER, page.values, size, _as_zstd(positions[:size]))
        renumbered.append(ColumnChunk(chunk.rows, new_page + chunk.content[page.end :]))
        positions = positions[size:]
    return pa.DictionaryArray.from_arrays(_read(renumbered, _INT32, _OPTIONAL), common.dictionary, safe=False)


def _as_zstd(content: memoryview) -> bytes:
    """A frame that compresses nothing. All pages of a chunk must have its codec."""
    last_raw_block = len(content) << 3 | 1
    return _ZSTD_FRAME + len(content).to_bytes(4, "little") + last_raw_block.to_bytes(3, "little") + content


def _page(header: bytes, values: int, full_bytes: int, content: bytes | memoryview) -> bytes:
    return header % (_integer(full_bytes), _integer(len(content)), _integer(values)) + content


def _read(chunks: Sequence[ColumnChunk], physical_type: int, repetition: int) -> pa.Array:
    """Have Arrow read some chunks as the only column of a file."""
    kind = _integer(physical_type)
    groups = []
    start = len(_MAGIC)
    for rows, content in chunks:
        place = {b"type": kind, b"rows": _integer(rows), b"size": _integer(len(content)), b"start": _integer(start)}
        groups.append(_ROW_GROUP % place)
        start += len(content)
    footer = _FOOTER % {
        b"type": kind,
        b"repetition": _integer(repetition),
        b"rows": _integer(sum(chunk.rows for chunk in chunks)),
        b"count": footers.encode_number(len(groups)),
        b"groups": b"".join(groups),
    }
    reader = pq.ParquetReader()
    reader.open(pa.BufferReader(b"".join([_MAGIC, *(chunk.content for chunk in chunks), footers.closed(footer)])))
    column = reader.read_column(0)
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


@functools.lru_cache(maxsize=4_096)
def _integer(number: int) -> bytes:
    return footers.encode_number(number << 1)  # The lowest bit is the sign.
