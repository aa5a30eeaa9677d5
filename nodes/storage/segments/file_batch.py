"""Rows of a segment file as a batch for a scan."""

from collections.abc import Callable, Sequence
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.content import Message
from nodes.storage.segments import columns
from nodes.storage.segments.batch import Batch
from nodes.storage.segments.columns import FIELD
from nodes.storage.segments.fields import FieldArrays
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.values import Stored


class FileBatch(Batch):
    """The visible ones among consecutive rows of a segment."""

    def __init__(self, reader: FileReader, rows: range, message: Callable[[Stored], Message]) -> None:
        self._reader, self._rows, self._message = reader, rows, message
        self._mask = reader.mask().slice(rows.start, len(rows)) if reader.segment.mask else None
        self._arrays: dict[str, pa.Array] = {}
        self.columns = reader.footer.fields

    def __len__(self) -> int:
        return len(self._rows) if self._mask is None else int(self._mask.true_count)

    def ids(self) -> pa.Array:
        """The ids, as strings."""
        return self._column("id")

    def times(self) -> pa.Array:
        """The stored times, so that no id is read."""
        return self._column("time").view(pa.int64())

    def texts(self) -> pa.Array:
        """The texts."""
        return self._column("msg")

    def levels(self) -> pa.Array:
        """The levels that were computed when the file was written."""
        return self._column("level")

    def field(self, name: str) -> pa.Array | None:
        """The values of a field, from its column or from the overflow."""
        return self._column(FIELD + name) if name in self.columns else super().field(name)

    def vocabulary(self, name: str) -> pa.Array | None:
        """The dictionary of a column in the whole file."""
        return self._reader.vocabulary(FIELD + name)

    def is_text(self, name: str) -> pa.Array:
        """The types of a field, from the column `layout`."""
        layout, code = self._column("layout"), 2 * self._reader.footer.fields.index(name) + 1
        return pc.match_substring(layout.dictionary, bytes([code])).take(layout.indices)

    def overflow(self) -> FieldArrays:
        """The fields that have no column in this file."""
        return self._overflow

    def messages(self, rows: Sequence[int]) -> list[Message]:
        """Decode whole messages. The columns are freed, because a page may hold the batches of many files."""
        self._arrays.clear()
        return list(map(self._message, self._reader.stored(self._in_file(rows)))) if rows else []

    @cached_property
    def _overflow(self) -> FieldArrays:
        lists = self._column("overflow") if self._reader.footer.has_overflow else pa.array([], columns.OVERFLOW_TYPE)
        names, values, is_text = lists.flatten().flatten()
        return FieldArrays(lists.value_parent_indices(), names.dictionary_encode(), values.dictionary_encode(), is_text)

    def _in_file(self, rows: Sequence[int]) -> list[int]:
        if self._mask is not None:
            rows = pc.indices_nonzero(self._mask).take(pa.array(rows, pa.int64())).to_pylist()
        return [self._rows[row] for row in rows]

    def _column(self, name: str) -> pa.Array:
        if name not in self._arrays:
            groups = self._reader.groups_of(self._rows)
            skipped = self._rows.start - self._reader.footer.starts[groups[0]]
            array = self._reader.column(name, groups).slice(skipped, len(self._rows))
            self._arrays[name] = array if self._mask is None else array.filter(self._mask)
        return self._arrays[name]
