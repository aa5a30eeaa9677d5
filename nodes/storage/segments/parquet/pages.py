"""Decompresses the pages of a column chunk without decoding them, so that a search can rule the chunk out sooner.

The numbers are those of PageHeader and its parts in parquet.thrift.
"""

import pyarrow as pa

from nodes.storage.segments.parquet import footers

_FULL_BYTES, _STORED_BYTES, _VERSION_1, _VERSION_2 = 2, 3, 5, 8
_ENCODING_1 = 2
_ENCODING_2, _DEFINITION_BYTES, _REPETITION_BYTES, _IS_COMPRESSED = 4, 5, 6, 7
_SEARCHABLE = {0, 6}  # the encodings PLAIN and DELTA_LENGTH_BYTE_ARRAY, which keep the bytes of each value together


def plain_contents(chunk: memoryview) -> list[memoryview] | None:
    """The pages of a verified zstd chunk, which have the bytes of each value unchanged; None for other encodings."""
    contents, end, codec = [], 0, pa.Codec("zstd")
    while end < len(chunk):
        header, start = footers.decode_struct(chunk, end)
        end, details = start + header[_STORED_BYTES], header.get(_VERSION_2, {})
        if _SEARCHABLE.isdisjoint((details.get(_ENCODING_2), header.get(_VERSION_1, {}).get(_ENCODING_1))):
            return None
        level_bytes = details.get(_DEFINITION_BYTES, 0) + details.get(_REPETITION_BYTES, 0)  # they are not compressed
        content = chunk[start + level_bytes : end]
        if details.get(_IS_COMPRESSED, True):
            content = memoryview(codec.decompress(content, header[_FULL_BYTES] - level_bytes))
        contents.append(content)
    return contents
