"""Rows of a segment file as a batch for a scan."""

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.protocol.content import Message
from common.query.level_fields import is_read
from common.query.level_versions import CHANGES_SINCE, RULES
from common.topics import shown_name
from nodes.storage.batch import Batch
from nodes.storage.index import TEXT_COLUMN, PartIndex
from nodes.storage.segments.arrow import levels
from nodes.storage.segments.arrow.fields import FieldArrays
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.parquet import columns
from nodes.storage.segments.parquet.columns import FIELD
from nodes.storage.values import Stored

_LEVEL_TYPE = pa.dictionary(pa.int32(), pa.string())  # as the column is read


class FileBatch(Batch):
    """The visible ones among consecutive rows of a segment; with an `index`, of one of its parts."""

    allows_threads = True

    def __init__(
        self, reader: FileReader, rows: range, message: Callable[[Stored], Message], index: PartIndex | None = None
    ) -> None:
        self._reader, self._rows, self._message = reader, rows, message
        self._mask = None if reader.shows_all(rows) else reader.mask().slice(rows.start, len(rows))
        self._arrays: dict[str, pa.Array] = {}
        self._texts: dict[int, pa.Array] = {}  # by row group
        self.columns = index.entry.fields if index else reader.footer.fields
        self.index, self.is_whole_part = index, bool(index and index.rows == rows and self._mask is None)

    def __len__(self) -> int:
        return len(self._rows) if self._mask is None else int(self._mask.true_count)

    def ids(self) -> pa.Array:
        return self._column("id")

    def times(self) -> pa.Array:
        """The stored times, so that no id is read."""
        return self._column("time").view(pa.int64())

    def texts(self) -> pa.Array:
        return self._column("msg")

    def topics(self) -> pa.Array:
        """Repeats the topic of the segment, so that no column is read."""
        indices = pa.repeat(pa.scalar(0, pa.int32()), len(self))
        return pa.DictionaryArray.from_arrays(indices, [shown_name(self._reader.segment.topic)])

    def time_bounds(self) -> tuple[int, int]:
        """The bounds of the whole part, so that no column is read."""
        if not self.index:
            return super().time_bounds()
        return ids.time_ms(self.index.entry.first_id), ids.time_ms(self.index.entry.last_id)

    def shapes(self) -> pa.Array | None:
        """The shapes of the texts, from the index."""
        if not self.index or (shapes := self.index.text_shapes()) is None:
            return None
        return self._visible(shapes, self.index.rows.start)

    def cached(self, name: str, derive: Callable[[Batch], pa.Array], /) -> pa.Array:
        if not (index := self.index):
            return derive(self)
        whole = FileBatch(self._reader, index.rows, self._message, index)
        whole._mask = None
        return self._visible(index.derived(name.encode(), lambda: derive(whole)), index.rows.start)

    def texts_where(self, mask: pa.Array) -> pa.Array:
        """Reads only the row groups that have such texts."""
        chunks = self.text_chunks(mask, keep=False)
        return pa.concat_arrays([texts.filter(within) for within, texts in chunks if texts is not None])

    def text_chunks(self, mask: pa.Array, *, keep: bool) -> Iterator[tuple[pa.Array, pa.Array | None]]:
        """Decodes one row group at a time, so that its texts are still in the processor's cache when they are used."""
        if "msg" in self._arrays:
            yield mask, self.texts()
            return
        masks = {group: mask[messages] for group, messages in self._group_slices.items()}
        missing = [group for group, within in masks.items() if within.true_count and group not in self._texts]
        decoded = self._reader.texts(missing, may_cache=self.caches_texts)
        for group, within in masks.items():
            texts = self._in_group(next(decoded), group) if group in missing else self._texts.get(group)
            if keep and texts is not None:
                self._texts[group] = texts
            yield within, texts

    def narrowed(self, mask: pa.Array, column: str, finds: Callable[[memoryview], object], /) -> pa.Array:
        """Rules out whole row groups."""
        is_decoded = column in self._arrays or (column == TEXT_COLUMN and self._texts)
        if is_decoded or column in self._reader.footer.dictionaries or len(self._group_slices) == 1:
            return mask
        slices, none = self._group_slices, pc.and_not(mask, mask)
        wanted = [group for group, rows in slices.items() if mask[rows].true_count]
        if (lacking := self._reader.groups_lacking(column, wanted, finds)) == wanted:
            return none
        return pa.concat_arrays([(none if group in lacking else mask)[rows] for group, rows in slices.items()])

    def field_where(self, name: str, mask: pa.Array | None) -> pa.Array | None:
        """Reads only the row groups that have such messages, unless most do."""
        if name not in self.columns:
            return super().field_where(name, mask)
        reader, column = self._reader, FIELD + name
        if mask is None:
            return self._stored_column(column)
        masks = {group: within for group, rows in self._group_slices.items() if (within := mask[rows]).true_count}
        if column in self._arrays or 2 * len(masks) > len(self._group_slices):
            return self._stored_column(column).filter(mask)
        reader.require([column], list(masks))  # in one round trip to the bucket
        arrays = (self._in_group(reader.scanned_column(column, [group]), group).filter(masks[group]) for group in masks)
        return pa.concat_arrays(list(map(_widened, arrays)))

    def levels(self) -> pa.Array:
        """The levels in the file, with corrections if it was written under other rules."""
        reader, index = self._reader, self.index
        if index.has_current_levels() if index else reader.footer.level_rules == RULES:
            return self._column("level")
        groups = reader.groups_of(self._rows)
        if unknown := [group for group in groups if reader.corrected_levels(group) is None]:
            fields = (FIELD + name for name in self.columns if is_read(name))
            reader.require(["level", "msg", "overflow", *fields], unknown)  # in one round trip to the bucket
        corrected = list(map(self._corrected_levels, groups))
        if not any(map(len, corrected)):
            of_part = map(reader.corrected_levels, reader.groups_of(index.rows) if index else ())
            if index and all(known is not None and not len(known) for known in of_part):
                index.confirm_levels()
            return self._column("level")
        arrays = [
            array.cast(_LEVEL_TYPE) if len(array) else reader.column("level", [group])
            for group, array in zip(groups, corrected, strict=True)
        ]
        return self._visible(pa.concat_arrays(arrays), reader.footer.starts[groups[0]])

    def field(self, name: str) -> pa.Array | None:
        """The values of a field, from its column or from the overflow."""
        return self._column(FIELD + name) if name in self.columns else super().field(name)

    def is_text(self, name: str) -> pa.Array:
        """The types of a field, from the column `layout`."""
        layout, code = self._stored_column("layout"), 2 * self._reader.footer.fields.index(name) + 1
        is_text = pc.match_substring(layout.dictionary, bytes([code]))
        return is_text.take(layout.indices) if is_text.false_count else layout.is_valid()

    def overflow(self) -> FieldArrays:
        """The fields that have no column in this file."""
        return self._overflow

    def messages(self, rows: Sequence[int]) -> list[Message]:
        """Decode whole messages. The columns are freed, because a page may hold the batches of many files."""
        self._arrays.clear()
        self._texts.clear()
        return list(map(self._message, self._reader.stored(self._in_file(rows)))) if rows else []

    def contents(self, rows: Sequence[int]) -> Sequence[Message]:
        records = (stored.record for stored in self._reader.stored(self._in_file(rows)))
        return [Message(record.id, record.msg, record.fields) for record in records]

    @cached_property
    def _overflow(self) -> FieldArrays:
        has_overflow = self.index.entry.overflow_names != [] if self.index else self._reader.footer.has_overflow
        if not has_overflow:
            return _NO_FIELDS
        return overflow_of(self._column("overflow"))

    def _corrected_levels(self, group: int) -> pa.Array:
        """The present levels of all rows of a row group; an empty array if they are the stored ones."""
        reader = self._reader
        if (corrected := reader.corrected_levels(group)) is None:
            whole = FileBatch(reader, reader.rows_of(range(group, group + 1)), self._message, self.index)
            whole._mask = None
            stored = reader.column("level", [group]).cast(pa.string())
            changes = CHANGES_SINCE.get(reader.footer.level_rules)
            if reader.footer.level_rules == 0 and not self.index:
                changes = None  # the file may be older than 0.3.0, and those releases had yet other rules
            earlier = levels.EarlierLevels(stored, changes) if changes else None
            present = levels.derived(len(whole), whole.level_columns(), whole.texts, earlier)
            is_same = present.cast(pa.string()).equals(stored)
            corrected = pa.nulls(0) if is_same else present.cast(pa.dictionary(pa.int8(), pa.string()))
            reader.keep_levels(group, corrected)
        return corrected

    @cached_property
    def _group_slices(self) -> dict[int, slice]:
        """The messages of this batch in each row group."""
        slices, start = {}, 0
        for group in self._reader.groups_of(self._rows):
            rows = min(self._reader.footer.starts[group + 1], self._rows.stop) - self._rows.start
            stop = rows if self._mask is None else self._mask[:rows].true_count
            slices[group], start = slice(start, stop), stop
        return slices

    def _in_group(self, array: pa.Array, group: int) -> pa.Array:
        """The elements of this batch in a column of one row group."""
        base, end = self._reader.footer.starts[group : group + 2]
        start, stop = max(base, self._rows.start), min(end, self._rows.stop)
        array = array[start - base : stop - base]
        return array if self._mask is None else array.filter(self._reader.mask()[start:stop])

    def _in_file(self, rows: Sequence[int]) -> list[int]:
        if self._mask is not None:
            rows = pc.indices_nonzero(self._mask).take(pa.array(rows, pa.int64())).to_pylist()
        return [self._rows[row] for row in rows]

    def _column(self, name: str) -> pa.Array:
        self._arrays[name] = _widened(self._stored_column(name))
        return self._arrays[name]

    def _stored_column(self, name: str) -> pa.Array:
        if name not in self._arrays:
            groups = self._reader.groups_of(self._rows)
            array = self._reader.scanned_column(name, groups)
            self._arrays[name] = self._visible(array, self._reader.footer.starts[groups[0]])
        return self._arrays[name]

    def _visible(self, array: pa.Array, first_row: int) -> pa.Array:
        """The elements of this batch in an array that begins at some row."""
        array = array.slice(self._rows.start - first_row, len(self._rows))
        return array if self._mask is None else array.filter(self._mask)


def _widened(array: pa.Array) -> pa.Array:
    """An array whose dictionary indices, if it has any, are int32, so that callers can compute with them."""
    if not isinstance(array, pa.DictionaryArray) or array.type.index_type == pa.int32():
        return array
    return pa.DictionaryArray.from_arrays(array.indices.cast(pa.int32(), safe=False), array.dictionary, safe=False)


def overflow_of(lists: pa.Array) -> FieldArrays:
    """The column `overflow` in long form."""
    names, values, is_text = lists.flatten().flatten()
    return FieldArrays(lists.value_parent_indices(), names.dictionary_encode(), values.dictionary_encode(), is_text)


_NO_FIELDS = overflow_of(pa.array([], columns.OVERFLOW_TYPE))
