"""Takes a column chunk apart without decoding its values: for a search that may rule it out, and for `dictionaries`.

The numbers are those of PageHeader and its parts in parquet.thrift.
"""

from typing import Any, NamedTuple

import pyarrow as pa

from nodes.storage.segments.parquet import footers

_FULL_BYTES, _STORED_BYTES, _VERSION_1, _DICTIONARY, _VERSION_2 = 2, 3, 5, 7, 8
_DICTIONARY_VALUES = 1
_ENCODING_1 = 2
_ENCODING_2, _DEFINITION_BYTES, _REPETITION_BYTES, _IS_COMPRESSED = 4, 5, 6, 7
_SEARCHABLE = {0, 6}  # the encodings PLAIN and DELTA_LENGTH_BYTE_ARRAY, which keep the bytes of each value together
_INDEXED = {2, 8}  # the encodings PLAIN_DICTIONARY and RLE_DICTIONARY


class DictionaryPage(NamedTuple):
    """The first page of a chunk. `content` is compressed, and `end` is the position at which the data pages begin."""

    values: int
    full_bytes: int
    content: memoryview
    end: int


def dictionary_of(chunk: memoryview) -> DictionaryPage | None:
    """The dictionary of a verified chunk; None unless all pages use it. A writer gives up one that grows too large."""
    header, start = footers.decode_struct(chunk, 0)
    if _DICTIONARY not in header:
        return None
    end = start + header[_STORED_BYTES]
    dictionary = DictionaryPage(header[_DICTIONARY][_DICTIONARY_VALUES], header[_FULL_BYTES], chunk[start:end], end)
    while end < len(chunk):
        header, start = footers.decode_struct(chunk, end)
        if _encoding_of(header) not in _INDEXED:
            return None
        end = start + header[_STORED_BYTES]
    return dictionary


def plain_contents(chunk: memoryview) -> list[memoryview] | None:
    """The pages of a verified zstd chunk, which have the bytes of each value unchanged; None for other encodings."""
    contents, end, codec = [], 0, pa.Codec("zstd")
    while end < len(chunk):
        header, start = footers.decode_struct(chunk, end)
        end, details = start + header[_STORED_BYTES], header.get(_VERSION_2, {})
        if _encoding_of(header) not in _SEARCHABLE:
            return None
        level_bytes = details.get(_DEFINITION_BYTES, 0) + details.get(_REPETITION_BYTES, 0)  # they are not compressed
        content = chunk[start + level_bytes : end]
        if details.get(_IS_COMPRESSED, True):
            content = memoryview(codec.decompress(content, header[_FULL_BYTES] - level_bytes))
        contents.append(content)
    return contents


def _encoding_of(header: dict[int, Any]) -> Any:
    """The encoding of a data page; None for any other page."""
    return header[_VERSION_2][_ENCODING_2] if _VERSION_2 in header else header.get(_VERSION_1, {}).get(_ENCODING_1)
