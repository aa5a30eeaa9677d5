"""Defines the stored format of a file's search index, and serialises it. See also nodes/storage/DESIGN.md.

The index lies between the last row group and the Parquet footer, where other programs do not look. It consists of named
byte strings (*sections*), a directory of them, and a trailer. So it is copied, archived, checked and rewritten with its
file.
"""

import struct
import zlib
from collections.abc import Sequence
from typing import NamedTuple

import msgspec
import pyarrow as pa
from msgspec import Struct

from nodes.storage.value_types import KIND_RULES

MAGIC = b"TFINDEX1"  # a file with another one is read as if it had no index
TRAILER = struct.Struct("<II8s")  # the size and the CRC-32 of the directory, and MAGIC
# The format of an index is the number of attributes of each PartEntry in its directory, because a format only appends
# some. A file with an index below this format is read as if it had none, which is slower but gives the same answers.
OLDEST_FORMAT = 14

TEXT_COLUMN, OVERFLOW_COLUMN = "msg", "overflow"
# The names of sections.
NORMALISED_TEXTS = "shapes"  # The distinct normalised texts of each column.
NORMALISED_CODES = "shape codes"  # For each row, which of these normalised texts its text has.
IDS = "ids "  # The name of a column follows.
VALUES = "values "  # The name of a field follows.
CUBE = "cube "  # The number of a cube follows.
NUMBERS, ADDRESSES = "digits", "addresses"  # of all columns
# In a part that is full of numbers, these replace NUMBERS and the IDS of the texts.
LONG_NUMBERS, HEX_IDS = "long digits", "hex ids"
WHOLE_NUMBERS = "whole numbers "  # Their lengths follow. Such a table may be missing, and is empty if it did not fit.
KINDS = f"kinds {KIND_RULES} "  # A name from the `KindIndexer` follows. A release ignores the sections of other rules.

ZSTD_LEVEL = 3
LEAST_COMPRESSED = 150  # A section with fewer bytes is not compressed.


class Section(Struct, frozen=True, array_like=True, gc=False):
    """Where a section is. `offset` counts back from the directory; it is compressed if `size` is below `full_size`."""

    offset: int
    size: int
    full_size: int
    crc: int


class PartEntry(Struct, frozen=True, array_like=True):
    """What the directory says about a part: consecutive row groups, with at most the rows of a normal segment.

    Attributes:
        length, first_id, last_id: the number of its rows and their bounds.
        levels: the normalised levels in it.
        fields: the fields that have a column and a value in it.
        overflow_names: the other fields; None if they are too many.
        text_columns: the columns with strings. Those with ids have the section IDS.
        hashed_columns: the columns whose IDS also has their whole values.
        cubes: the fields of each cube, the smallest cube first.
        level_rules: the `common.query.levels.log_level_rule_versions.RULES` of `levels` and of the cubes.
        array_columns: the columns of fields in which a value starts with `[`.
        coloured_columns: the columns with colours, whose filters know each value with and without them.
        longest_values: for each of `hashed_columns`, the bytes of its longest folded value.
        number_bounds: the lowest and the highest number, as floats, of each column of a field in which every value
            spells a finite one. An index of OLDEST_FORMAT has none.
    """

    length: int
    first_id: str
    last_id: str
    levels: list[str]
    fields: list[str]
    overflow_names: list[str] | None
    text_columns: list[str]
    hashed_columns: list[str]
    cubes: list[list[str]]
    sections: dict[str, Section]
    level_rules: int
    array_columns: list[str]
    coloured_columns: list[str]
    longest_values: dict[str, int]
    number_bounds: dict[str, tuple[float, float]] = {}

    @property
    def may_have_overflow(self) -> bool:
        """False if each field of the part has a column of its own."""
        return self.overflow_names != []


class Values(Struct, frozen=True, array_like=True):
    """The most frequent values of a field in a part, truncated as in common.query.reducers.counts_by_value.

    Attributes:
        messages: how many have the field.
        has_more: there are other values.
        is_complete: these are all values, and none is truncated.
    """

    messages: int
    values: list[str]
    counts: list[int]
    has_more: bool
    is_complete: bool


class Cube(Struct, frozen=True, array_like=True):
    """The number of messages for each combination of a time, a level and the values of some fields.

    Attributes:
        cells: the first and last time of each interval that has messages, and the index at which its combinations end.
        values: the levels, then the values of each field.
        codes: for the levels and each field, one byte per combination: an index into `values`. One beyond their end
            stands for an absent value.
        counts: the messages of each combination.
        on_minute: by the index of a combination, how many of its messages lie precisely on the first time of its
            interval, if that is a whole minute.
    """

    cells: list[tuple[int, int, int]]
    values: list[list[str]]
    codes: list[bytes]
    counts: list[int]
    on_minute: dict[int, int]


class BuiltPart(NamedTuple):
    """The index of a part before it is stored: its sections have their offsets from the start of `data`."""

    entry: PartEntry
    data: bytes


def pack(entry: PartEntry, sections: dict[str, bytes], packed: bytes = b"") -> BuiltPart:
    """Compress and concatenate the sections of a part, and record their offsets and checksums in its entry.

    They follow the sections that the entry lists already, whose data is `packed`.
    """
    codec = pa.Codec("zstd", ZSTD_LEVEL)
    data = bytearray(packed)
    placed = dict(entry.sections)
    for name, content in sections.items():
        # Filters are random bits, or are compressed already, so compressing them would only take time.
        is_dense = name.startswith((IDS, NUMBERS, LONG_NUMBERS, HEX_IDS, WHOLE_NUMBERS))
        stored = content
        if len(content) >= LEAST_COMPRESSED and not is_dense:
            stored = min(content, codec.compress(content, asbytes=True), key=len)
        placed[name] = Section(len(data), len(stored), len(content), zlib.crc32(stored))
        data += stored
    return BuiltPart(msgspec.structs.replace(entry, sections=placed), bytes(data))


def serialised(parts: Sequence[BuiltPart]) -> list[bytes]:
    """Return the pieces of a file's index in order: the sections of each part, the directory, and the trailer."""
    entries = []
    bytes_to_directory = sum(len(part.data) for part in parts)  # They count from the start of the current part.
    for entry, data in parts:
        # A stored offset counts back from the directory, so it does not depend on where in the file the index lies.
        sections = {
            name: msgspec.structs.replace(section, offset=bytes_to_directory - section.offset)
            for name, section in entry.sections.items()
        }
        entries.append(msgspec.structs.replace(entry, sections=sections))
        bytes_to_directory -= len(data)
    directory = msgspec.msgpack.encode(entries)
    return [*(part.data for part in parts), directory, TRAILER.pack(len(directory), zlib.crc32(directory), MAGIC)]
