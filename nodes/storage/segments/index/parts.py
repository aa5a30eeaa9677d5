"""Reads the index of a file. It needs no Parquet metadata, whose parsing takes longer than most look-ups."""

import zlib
from collections.abc import Callable, Collection
from typing import Any, NamedTuple, TypeVar

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common.query.level_fields import LEVELS, names_read, stated_by
from common.query.level_versions import CHANGES_SINCE, RULES
from common.query.text import folded
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.index import layout, shapes
from nodes.storage.segments.index.id_filter import EVERYTHING
from nodes.storage.segments.index.layout import MAGIC, TRAILER, Cube, PartEntry, Values
from nodes.storage.segments.store import Segments

OBJECT_GROWTH, STRING_GROWTH = 8, 14  # by which lists of numbers and of short strings grow in memory
SMALL_CUBE_BYTES = 2_000
ENTRY_BYTES = 300  # memory for an entry of the cache, besides its content
ARRAY_BYTES = 1_000  # the same if it is an Arrow array

T = TypeVar("T")
ReadAt = Callable[[int, int], bytes]  # returns the bytes of a file in [start, end)

_ZSTD = pa.Codec("zstd")
_DIRECTORY, _SHAPES = msgspec.msgpack.Decoder(list[PartEntry]).decode, msgspec.msgpack.Decoder(dict[str, bytes]).decode
_VALUES, _CUBE = msgspec.msgpack.Decoder(Values).decode, msgspec.msgpack.Decoder(Cube).decode


class _Directory(NamedTuple):
    start: int  # in the file
    entries: list[PartEntry]


class PartIndex:
    """The index of a part. It describes hidden rows, too. Its methods raise what a `Reader` does.

    Attributes:
        entry: what is known without reading a section.
        rows: those of the part in its file.
        topic: of its messages.
    """

    def __init__(self, source: "_IndexSource", entry: PartEntry, rows: range, topic: str) -> None:
        self._source, self.entry, self.rows, self.topic = source, entry, rows, topic

    def lacks(self, field: str) -> bool:
        """True if no message has a field."""
        others = self.entry.overflow_names
        return field not in self.entry.fields and others is not None and field not in others

    def is_between(self, after: str, before: str) -> bool:
        """True if all rows lie between two exclusive ids."""
        return after < self.entry.first_id and self.entry.last_id < before

    def overlaps(self, after: str, before: str) -> bool:
        """True if some rows may lie between two exclusive ids."""
        return after < self.entry.last_id and self.entry.first_id < before

    def levels(self) -> Collection[str]:
        """The levels that its messages may have."""
        return self.entry.levels if self.has_current_levels() else LEVELS

    def has_current_levels(self) -> bool:
        """True if the levels in the file and in the cubes are known to be those that this release would derive."""
        if self.entry.level_rules == RULES:
            return True
        return self.is_proven("current levels", self._proves_levels)

    def confirm_levels(self) -> None:
        """Note that the levels of all rows were derived again, and that none has changed."""
        self.confirm("current levels")

    def is_proven(self, claim: str, prove: Callable[[], bool]) -> bool:
        """True if `prove` shows a claim from the index alone, or if a scan has confirmed it. The result is cached."""
        key = self._source.name, self.rows.start, "claim", claim
        return self._source.segments.indexes.get(key, lambda: (prove(), ENTRY_BYTES))

    def confirm(self, claim: str) -> None:
        """Note that a claim holds for all rows."""
        key = self._source.name, self.rows.start, "claim", claim
        self._source.segments.indexes.discard(key)
        self._source.segments.indexes.put(key, value=True, size=ENTRY_BYTES)

    def may_have_shape(self, pattern: str) -> bool:
        """False if no text has a shape that matches an RE2 pattern."""
        joined = self.shapes(layout.TEXT_COLUMN)
        return joined is None or bool(pc.match_substring_regex(shapes.split(joined), pattern).true_count)

    def shapes(self, column: str) -> bytes | None:
        """The joined shapes of a column; None if they are unknown."""
        return self.all_shapes().get(column)

    def all_shapes(self) -> dict[str, bytes]:
        """The joined shapes of each column whose shapes are known."""
        return self._section(layout.SHAPES, _SHAPES)

    def text_shapes(self) -> pa.Array | None:
        """The shape of each text, as a dictionary array; None if they are unknown."""
        if self.shapes(layout.TEXT_COLUMN) is None:
            return None
        codes = [None, self._section(layout.SHAPE_CODES, pa.py_buffer)]
        indices = pa.Array.from_buffers(pa.int16(), len(self.rows), codes)
        return pa.DictionaryArray.from_arrays(indices, self.distinct_shapes(), safe=False)

    def distinct_shapes(self) -> pa.Array:
        """The dictionary of `text_shapes`, which must be known."""
        return self.derived(b"shapes", lambda: shapes.split(self.all_shapes()[layout.TEXT_COLUMN]))

    def shapes_containing(self, word: bytes) -> pa.Array:
        """Whether each shape in the dictionary of `text_shapes` contains a word."""

        def search() -> pa.Array:
            distinct = self.distinct_shapes()
            if word in self.all_shapes()[layout.TEXT_COLUMN]:
                return pc.match_substring(distinct, word)
            return pa.repeat(pa.scalar(value=False), len(distinct))

        return self.derived(b"containing " + word, search)

    def ids(self, column: str) -> bytes | None:
        """The filter of the ids in a column; None if they are unknown."""
        if layout.IDS + column in self.entry.sections:
            return self._section(layout.IDS + column, bytes)
        return b"" if column in self.entry.text_columns or column in self.entry.hashed_columns else None

    @property
    def is_current(self) -> bool:
        """False for an index of 0.3.0, which lacks `numbers` and `addresses`."""
        return layout.NUMBERS in self.entry.sections

    def numbers(self) -> bytes:
        """The `number_filter` of the text columns, and of the start of each value of other columns without hashes."""
        return self._section(layout.NUMBERS, bytes, is_bulky=True) if self.is_current else EVERYTHING

    def addresses(self) -> bytes:
        """The `address_filter` of the text columns."""
        return self._section(layout.ADDRESSES, bytes) if self.is_current else EVERYTHING

    def values(self, field: str) -> Values:
        """The values of one of `entry.fields`."""
        return self._section(layout.VALUES + field, _VALUES, STRING_GROWTH)

    def folded_values(self, field: str) -> bytes | None:
        """All folded values of one of `entry.fields`, each between two separators; None if some are unknown."""

        def load() -> tuple[bytes | None, int]:
            if not (known := self.values(field)).is_complete:
                return None, ENTRY_BYTES
            joined = shapes.SEPARATOR.join([b"", *(folded(value).encode() for value in known.values), b""])
            return joined, len(joined) + ENTRY_BYTES

        return self._source.segments.indexes.get((self._source.name, self.rows.start, "folded", field), load)

    def cube(self, fields: Collection[str]) -> tuple[list[str], Cube] | None:
        """The names of the fields of the smallest cube that covers `fields`, and that cube; None if there is none."""
        wanted = set(fields)
        for number, names in enumerate(self.entry.cubes):
            if wanted.issubset(names):
                return names, self._section(f"{layout.CUBE}{number}", _CUBE, OBJECT_GROWTH)
        return None

    def preload(self) -> int:
        """Cache the shapes and the small cubes; returns the memory that they take."""
        self.all_shapes()
        size = self.entry.sections[layout.SHAPES].full_size
        for number in range(len(self.entry.cubes)):
            if (cube_bytes := self.entry.sections[f"{layout.CUBE}{number}"].full_size) <= SMALL_CUBE_BYTES:
                self._section(f"{layout.CUBE}{number}", _CUBE, OBJECT_GROWTH)
                size += OBJECT_GROWTH * cube_bytes
        return size

    def derived(self, key: bytes, compute: Callable[[], pa.Array]) -> pa.Array:
        """Cache an array for later scans. It uses the cache of decoded rows, so it evicts no index."""

        def load() -> tuple[pa.Array, int]:
            array = compute()
            return array, array.get_total_buffer_size() + len(key) + ARRAY_BYTES

        return self._source.segments.decoded.get((self._source.name, (key, self.rows.start)), load)

    def _proves_levels(self) -> bool:
        """True if a cube and the shapes show that the rules of its writer gave each message its present level."""
        changes = CHANGES_SINCE.get(self.entry.level_rules)
        if changes is None or self.entry.overflow_names is None:
            return False
        all_names = (*self.entry.fields, *self.entry.overflow_names)
        if not any(map(changes.affects_field, all_names)):
            return not self.may_have_shape(changes.texts)
        if not (found := self.cube(names_read(all_names))):
            return False
        (names, cube), needs_texts = found, False
        axes = [[*values, None] for values in cube.values]
        for codes in set(zip(*cube.codes, strict=True)):
            level, *values = (axis[code] for axis, code in zip(axes, codes, strict=True))
            fields = {name: value for name, value in zip(names, values, strict=True) if value is not None}
            if not any(map(changes.affects_field, fields)):
                needs_texts = True
            elif stated_by(fields) != (level, True):
                return False
        return not (needs_texts and self.may_have_shape(changes.texts))

    def _section(self, name: str, decode: Callable[[Any], T], growth: int = 1, *, is_bulky: bool = False) -> T:
        """A decoded section. A bulky one is cached like `derived`."""
        (segments, file, read_at, end), section = self._source, self.entry.sections[name]

        def load() -> tuple[T, int]:
            data = read_at(end - section.offset, end - section.offset + section.size) if section.size else b""
            if zlib.crc32(data) != section.crc:
                raise segments.report(file, "the checksum of its index is wrong")
            if section.size < section.full_size:
                data = _ZSTD.decompress(data, section.full_size, asbytes=True)
            return decode(data), growth * section.full_size + ENTRY_BYTES

        if is_bulky:
            return segments.decoded.get((file, (name, self.rows.start)), load)
        return segments.indexes.get((file, self.rows.start, name), load)


class _IndexSource(NamedTuple):
    segments: Segments
    name: str
    read_at: ReadAt
    directory_start: int


def parts_of(segments: Segments, segment: Segment, read_at: ReadAt) -> list[PartIndex]:
    """The indexes of all parts of a file, in the order of their rows; none if it has no index."""

    def load() -> tuple[_Directory, int]:
        size = segment.size_bytes
        end = size - 8 - int.from_bytes(read_at(size - 8, size - 4), "little") - TRAILER.size
        trailer = read_at(end, end + TRAILER.size) if end > 0 else b""
        if not trailer.endswith(MAGIC):
            return _Directory(0, []), ENTRY_BYTES
        length, crc, _ = TRAILER.unpack(trailer)
        data = read_at(end - length, end) if 0 < length <= end else b""
        entries = _DIRECTORY(data) if data and zlib.crc32(data) == crc else []
        if not entries or (entries[0].first_id, entries[-1].last_id) != (segment.first_id, segment.last_id):
            raise segments.report(segment.name, "the directory of its index is damaged")
        return _Directory(end - length, entries), OBJECT_GROWTH * length

    start, entries = segments.indexes.get(segment.name, load)
    source, parts, row = _IndexSource(segments, segment.name, read_at, start), [], 0
    for entry in entries:
        parts.append(PartIndex(source, entry, range(row, row + entry.length), segment.topic))
        row += entry.length
    return parts
