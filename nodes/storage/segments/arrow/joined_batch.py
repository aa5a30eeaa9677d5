"""Presents whole parts of several files as one batch, for a scan that needs only some fields, in any order.

Each call to Arrow has a fixed cost under the interpreter lock, and the values of a field mostly repeat in every part.
A joined batch decodes a field of all its parts in one call, with one dictionary. So each value is parsed and tested
once, and threads rarely wait for each other.
"""

import itertools
from abc import abstractmethod
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from operator import attrgetter, methodcaller
from typing import NoReturn

import pyarrow as pa
import pyarrow.compute as pc

from common.batches import batched
from nodes.storage.batch import Batch
from nodes.storage.index import Shortcuts
from nodes.storage.segments.arrow.file_batch import FileBatch
from nodes.storage.segments.parquet.columns import FIELD
from nodes.storage.segments.parquet.dictionaries import EncodedField

MOST_PARTS = 64  # The code of a part's constant value must fit into one byte.
LONG_ROW_BYTES = 400  # A longer row counts as several, because the wanted fields may be most of it.


def join_parts(batches: Iterable[FileBatch], shortcuts: Shortcuts) -> Iterator[Batch]:
    """Join consecutive whole parts that have the same of the `joined_fields`. Other batches stay as they are."""

    def present_fields(batch: FileBatch) -> list[str]:
        """Returns none if the batch cannot be joined."""
        part = batch.index
        if not (shortcuts.joined_fields and part and batch.is_whole_part):
            return []
        if shortcuts.is_summarised(part) or not batch.reader.is_local:
            return []
        present = [name for name in shortcuts.joined_fields if not part.lacks(name)]
        are_encoded = (name in batch.columns and FIELD + name in batch.reader.footer.dictionaries for name in present)
        return present if all(are_encoded) else []

    for present, alike in itertools.groupby(batches, present_fields):
        if not present:
            yield from alike
            continue
        for pieces in batched(alike, _weight_of, max_bytes=shortcuts.joined_rows, max_items=MOST_PARTS):
            yield JoinedBatch(pieces, present) if len(pieces) > 1 else pieces[0]


class _FieldBatch(Batch):
    """A batch that has only some fields and the levels. The indices of its dictionaries may have any width."""

    allows_threads = True

    def __init__(self, fields: Collection[str]) -> None:
        self.columns = fields
        self._fields: dict[str, pa.Array] = {}

    def field(self, name: str) -> pa.Array | None:
        if name in self.columns and name not in self._fields:
            self._fields[name] = self._read(name)
        return self._fields.get(name)

    def levels(self) -> pa.Array:
        return self.by_part(methodcaller("levels"))

    @abstractmethod
    def _read(self, name: str) -> pa.Array: ...

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("a joined batch has only fields and levels")

    ids = texts = topics = overflow = messages = _refuse


class JoinedBatch(_FieldBatch):
    """The messages of some whole parts, one part after the other."""

    def __init__(self, pieces: Sequence[FileBatch], fields: Collection[str]) -> None:
        super().__init__(fields)
        self._pieces = pieces
        self._length = sum(map(len, pieces))
        by_file = itertools.groupby(pieces, attrgetter("reader"))
        self._groups = {file: tuple(group for part in parts for group in part.groups) for file, parts in by_file}
        self._encoded: dict[str, EncodedField | None] = {}

    def __len__(self) -> int:
        return self._length

    @property
    def pieces(self) -> Sequence[Batch]:
        return self._pieces

    def time_bounds(self) -> tuple[int, int]:
        earliest, latest = zip(*(piece.time_bounds() for piece in self._pieces), strict=True)
        return min(earliest), max(latest)

    def by_part(self, derive: Callable[[Batch], pa.Array]) -> pa.Array:
        return pa.concat_arrays(list(map(derive, self._pieces)))

    def having(self, fields: Iterable[str]) -> Batch:
        index = self._pieces[0].index  # It stands for the others, because the choice only affects the speed.
        for name in fields:
            if index and name in self.columns and 2 * index.values(name).messages < len(index.rows):
                return _SparseBatch(self, name)
        return self

    def encoded(self, name: str) -> EncodedField | None:
        """A field as it is stored; None if Arrow must read it."""
        if name not in self._encoded:
            by_file = (file.stored_chunks(FIELD + name, groups) for file, groups in self._groups.items())
            self._encoded[name] = EncodedField.of(list(itertools.chain.from_iterable(by_file)))
        return self._encoded[name]

    def decoded(self, name: str) -> pa.Array:
        """A field of all messages, without the cache."""
        if field := self.encoded(name):
            return field.cells()
        return pa.concat_arrays([file.column(FIELD + name, groups) for file, groups in self._groups.items()])

    def cached_field(self, key: Hashable, decode: Callable[[], pa.Array]) -> pa.Array:
        files = (file.segment.name for file in self._groups)
        return self._pieces[0].reader.cached_column((*files, *self._groups.values(), key), decode)

    def _read(self, name: str) -> pa.Array:
        return self._constants(name) or self.cached_field(name, partial(self.decoded, name))

    def _constants(self, name: str) -> pa.Array | None:
        """A field that has one value in each part, such as the service of runs; None for any other."""
        codes: dict[str, int] = {}
        by_part = []
        for piece in self._pieces:
            if (value := piece.constant(name)) is None:
                return None
            by_part.append(codes.setdefault(value, len(codes)).to_bytes() * len(piece))
        indices = pa.Array.from_buffers(pa.uint8(), len(self), [None, pa.py_buffer(b"".join(by_part))])
        return pa.DictionaryArray.from_arrays(indices, pa.array(list(codes), pa.string()), safe=False)


class _SparseBatch(_FieldBatch):
    """Those messages of a joined batch that have a `required` field.

    Fields such as a status and a duration occur together. Their values are then decoded without finding their rows.
    """

    def __init__(self, whole: JoinedBatch, required: str) -> None:
        super().__init__(whole.columns)
        self._whole = whole
        self._required = required
        self._fields[required] = self._read(required)

    def __len__(self) -> int:
        return len(self._fields[self._required])

    def time_bounds(self) -> tuple[int, int]:
        return self._whole.time_bounds()

    def by_part(self, derive: Callable[[Batch], pa.Array]) -> pa.Array:
        return self._whole.by_part(derive).take(self._rows)

    def _read(self, name: str) -> pa.Array:
        def decode() -> pa.Array:
            field, required = self._whole.encoded(name), self._whole.encoded(self._required)
            if field and required and field.accompanies(required):
                return field.values()
            return self._whole.decoded(name).take(self._rows)

        return self._whole.cached_field((name, self._required), decode)

    @cached_property
    def _rows(self) -> pa.Array:
        field = self._whole.encoded(self._required)
        return pc.indices_nonzero(field.presence() if field else self._whole.decoded(self._required).is_valid())


def _weight_of(batch: FileBatch) -> int:
    return len(batch) * max(batch.reader.row_bytes(), LONG_ROW_BYTES) // LONG_ROW_BYTES
