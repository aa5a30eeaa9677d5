"""Presents many parts of segment files as one large batch, for a query that needs only a few fields, in any order.

A *part* is up to 65,536 messages of a file. Joining parts saves the fixed cost of each: a field of all parts is decoded
in one call, into one dictionary array. The indices of that array may be integers of any width.
"""

import itertools
from abc import abstractmethod
from collections.abc import Callable, Collection, Hashable, Sequence
from functools import cached_property, partial
from operator import attrgetter, methodcaller
from typing import NoReturn, cast

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.arrow.segment_file_batch import FileBatch
from nodes.storage.segments.arrow_batch import Batch
from nodes.storage.segments.parquet.columns import FIELD
from nodes.storage.segments.parquet.dictionaries import EncodedField

LONG_ROW_BYTES = 400


class FieldBatch(Batch):
    """The base of batches that offer only the requested fields and the levels, but no ids, texts or whole messages."""

    allows_threads = True

    def __init__(self, parts: Sequence[Batch], fields: Collection[str]) -> None:
        self.parts = cast("Sequence[FileBatch]", parts)
        self.columns = fields
        self._fields: dict[str, pa.Array] = {}

    def field(self, name: str) -> pa.Array | None:
        if name in self.columns and name not in self._fields:
            self._fields[name] = self._read(name)
        return self._fields.get(name)

    def levels(self) -> pa.Array:
        return self.by_part(methodcaller("levels"))

    def time_bounds(self) -> tuple[int, int]:
        earliest, latest = zip(*(part.time_bounds() for part in self.parts), strict=True)
        return min(earliest), max(latest)

    def by_part(self, derive: Callable[[Batch], pa.Array]) -> pa.Array:
        """Return a column that is computed for each part separately."""
        return pa.concat_arrays(list(map(derive, self.parts)))

    @abstractmethod
    def _read(self, name: str) -> pa.Array: ...

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("a joined batch has only fields and levels")

    ids = texts = topics = overflow = messages = _refuse


class JoinedBatch(FieldBatch):
    """The messages of some whole parts of local files, part after part. Each part has a dictionary for each field."""

    MOST_PARTS = 256  # The code of a part's constant value must fit into one byte.

    def __init__(self, parts: Sequence[Batch], fields: Collection[str]) -> None:
        super().__init__(parts, fields)
        self._length = sum(map(len, parts))
        self._encoded: dict[str, EncodedField | None] = {}

    def __len__(self) -> int:
        return self._length

    @staticmethod
    def weight_of(part: Batch) -> int:
        """Estimate the cost of adding a part to a joined batch, in rows. Rows above LONG_ROW_BYTES count as several."""
        row_bytes = cast("FileBatch", part).reader.row_bytes()
        return len(part) * max(row_bytes, LONG_ROW_BYTES) // LONG_ROW_BYTES

    def encoded(self, name: str) -> EncodedField | None:
        """Collect the still encoded Parquet chunks of a field from all parts, and keep them for the next call.

        Returns None if the fast decoder `EncodedField` cannot handle them, so that Arrow's own reader must be used.
        """
        if name not in self._encoded:
            chunks = []
            for reader, parts in itertools.groupby(self.parts, attrgetter("reader")):
                chunks += reader.stored_chunks(FIELD + name, [group for part in parts for group in part.groups])
            self._encoded[name] = EncodedField.of(chunks)
        return self._encoded[name]

    def cached(self, key: Hashable, decode: Callable[[], pa.Array]) -> pa.Array:
        """Cache an array until any of the files is removed."""
        files = (part.reader.segment.name for part in self.parts)
        rows = tuple(part.file_rows for part in self.parts)
        return self.parts[0].reader.cached_column((*files, rows, key), decode)

    def _read(self, name: str) -> pa.Array:
        return self._constant_column(name) or self.cached(name, partial(self._decode, name))

    def _decode(self, name: str) -> pa.Array:
        field = self.encoded(name)
        return field.cells() if field else self.by_part(methodcaller("field", name))

    def _constant_column(self, name: str) -> pa.Array | None:
        """Build the column of a field from the indexes alone, if the field has a single value within each part.

        Returns a dictionary array, or None if the field varies within any part.
        """
        # Number the distinct values, and repeat each part's number as one byte for each of its messages. Parts of 2 and
        # 3 messages with "api" and "db" give the indices 0, 0, 1, 1, 1. MOST_PARTS ensures that a byte is enough.
        code_by_value: dict[str, int] = {}
        index_bytes = []
        for part in self.parts:
            value = part.constant(name)
            if value is None:
                return None
            code = code_by_value.setdefault(value, len(code_by_value))
            index_bytes.append(code.to_bytes(length=1) * len(part))
        indices = pa.Array.from_buffers(pa.uint8(), len(self), [None, pa.py_buffer(b"".join(index_bytes))])
        return pa.DictionaryArray.from_arrays(indices, pa.array(list(code_by_value), pa.string()), safe=False)


class SparseBatch(FieldBatch):
    """The messages of a joined batch that have a `required` field.

    Fields such as a status and a duration occur together. Their values are then decoded without finding their rows.
    """

    def __init__(self, whole: JoinedBatch, required: str) -> None:
        super().__init__(whole.parts, whole.columns)
        self._whole = whole
        self._required = required
        self._fields[required] = self._read(required)

    def __len__(self) -> int:
        return len(self._fields[self._required])

    @cached_property
    def mask(self) -> pa.Array:
        """For each message of the whole batch, whether it has the required field and so belongs to this batch."""

        def decode() -> pa.Array:
            field = self._whole.encoded(self._required)
            return field.presence() if field else pc.is_valid(self._whole.field(self._required))

        return self._whole.cached(("rows", "with", self._required), decode)

    def by_part(self, derive: Callable[[Batch], pa.Array]) -> pa.Array:
        return super().by_part(derive).take(self._rows)

    def _read(self, name: str) -> pa.Array:
        """Return the values of the field `name` for the messages that have the required field. The result is cached.

        Parquet stores a column's values without its nulls. So if both fields are present in exactly the same rows, as a
        status and a duration often are, the stored values are already the answer. Otherwise the whole column is
        decoded, and the rows are picked from it.
        """

        def decode() -> pa.Array:
            required = self._whole.encoded(self._required)

            # A field that every message has cannot share the rows of a sparse one. It may also be constant or cached,
            # so that its encoded chunks need not be read at all.
            is_dense = name != self._required and self.parts[0].index and self.parts[0].index.has_everywhere(name)
            field = None if is_dense else self._whole.encoded(name)
            if field and required and field.accompanies(required):  # Both have their nulls in the same rows.
                return field.values()
            return pc.take(self._whole.field(name), self._rows)

        return self._whole.cached((name, self._required), decode)

    @cached_property
    def _rows(self) -> pa.Array:
        return pc.indices_nonzero(self.mask)
