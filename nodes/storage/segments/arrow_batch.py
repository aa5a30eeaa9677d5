"""Defines `Batch`, which presents some messages to a query as Arrow columns, and its simple implementations.

Queries import these names from `nodes.storage.arrow_batch_exports`. A `mask` argument is a boolean array with one
element for each message. A *part* is up to 65,536 messages of a segment file that share one search index.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache
from typing import Any, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.formats.entry_parts import LATER_PART, PART
from common.protocol.log_message import Message
from common.query.levels.log_level_from_fields import is_read, names_read
from common.query.values.text_normalisation import composed
from common.topics import shown_name
from nodes.storage.segments.arrow import log_levels
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays, offsets, split
from nodes.storage.segments.index.part_index_reader import PartIndex
from nodes.storage.segments.search_match_cache import PartMatches


class Run(NamedTuple):
    """A file of a large segment: the id that all its files share, and the indexes of its parts."""

    set_id: str
    indexes: Sequence[PartIndex]


class Batch(ABC):
    """Some messages, whose columns are read on demand. Each column is an array with one element per message.

    Attributes:
        columns: the names of the fields that have a column of their own. All others are in `overflow`.
        index: of the part of a file that has these messages, and maybe others.
        is_whole_part: the batch has all messages of that part, so the counts in the index describe it exactly.
        file_rows: its rows in the file, if no row of its part is hidden. A file without an index is one part.
        allows_threads: another thread may read it. Otherwise it needs the connection of the snapshot's thread.
        caches_texts: decoded texts may stay in a cache. Clear it if `messages` will not be called.
    """

    columns: Collection[str] = ()
    index: PartIndex | None = None
    is_whole_part = False
    file_rows: range | None = None
    allows_threads = False
    caches_texts = True

    @abstractmethod
    def __len__(self) -> int: ...

    @abstractmethod
    def ids(self) -> pa.Array:
        """Return the ids, as strings."""

    @abstractmethod
    def texts(self) -> pa.Array:
        """Return the texts."""

    @abstractmethod
    def topics(self) -> pa.Array:
        """Return the names by which users know the topics, as a dictionary array."""

    @abstractmethod
    def overflow(self) -> FieldArrays:
        """Return the fields that are not in `columns`."""

    @abstractmethod
    def messages(self, rows: Sequence[int]) -> list[Message]:
        """Return the whole messages at some indices."""

    def contents(self, rows: Sequence[int]) -> Sequence[Message]:
        """Like `messages`, with only their ids, texts and fields. It also works in a thread that `allows_threads`."""
        return self.messages(rows)

    def of_rows(self, _rows: range, /) -> "Batch":
        """Other rows of the same part. Only a batch with `file_rows` has them."""
        raise NotImplementedError

    def cached_matches(self) -> PartMatches:
        """Return what searches have found in the part that has its `file_rows`."""
        raise NotImplementedError

    def decoded_rows(self) -> range:
        """Its `file_rows` with the rest of their row groups, which a read decodes anyway."""
        raise NotImplementedError

    @property
    def run(self) -> Run | None:
        """The local file that holds these messages, if it is one of the files of a large segment; otherwise None."""
        return None

    def has_dictionary(self, _name: str, /) -> bool:
        """Return True if a field is stored with a dictionary, because its values repeat."""
        return False

    def as_stored(self) -> "Batch":
        """Return the same messages without what the stages of a query have changed."""
        return self

    def times(self) -> pa.Array:
        """Return the times in the ids, in milliseconds since 1970."""
        return times_of(self.ids())

    def time_bounds(self) -> tuple[int, int]:
        """Return an earliest and a latest time, both inclusive, between which the times of all messages lie."""
        times = self.times()
        return times[0].as_py(), times[-1].as_py()

    def levels(self) -> pa.Array:
        """Return the result of `level_of` for each message, as a dictionary array with null for no level."""
        return log_levels.derived(len(self), self.level_columns(), self.texts)

    def levels_to_store(self) -> pa.Array:
        """Return the levels for a file's column `level`, in which the later parts of a long entry have null.

        Files of all releases agree in that, so that other programs which count by this column take an entry once.
        """
        levels = self.levels()
        if not self.has_parts():
            return levels
        return pa.DictionaryArray.from_arrays(pc.if_else(self._later_parts(), None, levels.indices), levels.dictionary)

    def _later_parts(self) -> pa.Array:
        """Return whether each message is a later part of a long entry. The batch must have parts."""
        return pc.match_substring_regex(pc.cast(self.field(PART), pa.string()), LATER_PART).fill_null(fill_value=False)

    def has_parts(self) -> bool:
        """Return True if a message may be a part of a long entry, because the batch has the column PART."""
        return self.field(PART) is not None

    def level_columns(self) -> dict[str, pa.Array]:
        """Return the fields on which levels depend."""
        names = names_read(tuple(filter(is_read, self.names())))
        return {name: column for name in names if (column := self.field(name)) is not None}

    def names(self) -> list[str]:
        """Return the names of all fields. It may include names that only neighbours of these messages have."""
        return [*self.columns, *self.overflow().names.dictionary.to_pylist()]

    def field(self, name: str) -> pa.Array | None:
        """Return the value of a field for each message, with null where it is absent. Return None for an unknown field.

        The values are plain or dictionary-encoded strings. This default picks them out of `overflow`, which has one
        element for each field of each message.
        """
        members = self.overflow()
        if (index := members.names.dictionary.index(name).as_py()) < 0:
            return None

        # Select the elements with this name. Their values are indices into a dictionary that all fields share, so
        # number them again, for a dictionary with only this field's values.
        is_named = pc.equal(members.names.indices, pa.scalar(index, pa.int32()))
        used = members.values.indices.filter(is_named).dictionary_encode()

        # Put each value at the position of its message. The other positions become null.
        indices = pc.scatter(used.indices, members.rows.filter(is_named), max_index=len(self) - 1)
        return pa.DictionaryArray.from_arrays(indices, members.values.dictionary.take(used.dictionary))

    def layouts(self, mask: pa.Array) -> Iterator[tuple[pa.Array, dict[str, bool] | None]]:
        """Group the messages that a mask selects by the names, the order and the types of their fields.

        Yields the indices of each group, and whether each of its fields is a JSON string; None if that is not at hand.
        """
        yield pc.indices_nonzero(mask).cast(pa.int64()), None

    def normalised_texts(self) -> pa.Array | None:
        """Return each message's normalised text as a dictionary array, or None if these texts are unknown.

        A normalised text is in lower case, with "0" for each number and hexadecimal id: "Retry 12" becomes "retry 0".
        """
        return None

    def ids_where(self, mask: pa.Array) -> pa.Array:
        """Return the ids for which a mask is true."""
        return self.ids().filter(mask) if mask.false_count else self.ids()

    def times_where(self, mask: pa.Array) -> pa.Array:
        """Return the times for which a mask is true."""
        return self.times().filter(mask) if mask.false_count else self.times()

    def texts_where(self, mask: pa.Array) -> pa.Array:
        """Return the texts for which a mask is true."""
        return self.texts().filter(mask)

    def text_chunks(self, mask: pa.Array, *, keep: bool) -> Iterator[tuple[pa.Array, pa.Array | None]]:  # noqa: ARG002
        """Yield consecutive slices of a mask, each with all its texts, which may be None if the slice is all false.

        With `keep`, a later call does not decode these texts again.
        """
        yield mask, self.texts()

    def test_texts(self, mask: pa.Array, test: Callable[[pa.Array], pa.Array], *, keep: bool) -> pa.Array:  # noqa: ARG002
        """Apply `test` to the texts, and return a boolean for each message. Those outside `mask` may be left false."""
        return test(self.texts())

    def narrowed(self, mask: pa.Array, _column: str, _word: bytes, /) -> pa.Array:
        """Return `mask`, possibly without some messages whose `_column` lacks `_word`. This default removes none."""
        return mask

    def within_part_rows(self, mask: pa.Array, _rows: Sequence[range], /) -> pa.Array:
        """Return `mask`, possibly without the messages outside some rows of its `index`. This default removes none."""
        return mask

    def cells_where(self, _mask: pa.Array, /) -> dict[str, list[str | None]]:
        """Return the values of all `columns` for the selected messages, or {} unless one read gives them all."""
        return {}

    def field_where(self, name: str, mask: pa.Array | None) -> pa.Array | None:
        """Like `field`, for all messages or at least one that a mask selects. Dictionary indices may have any width."""
        column = self.field(name)
        return column if column is None or mask is None else column.filter(mask)

    def is_text(self, name: str) -> pa.Array:
        """Return whether the value of one of the `columns` is a JSON string."""
        raise KeyError(name)


class ScanPortion(NamedTuple):
    """All messages in a range of ids.

    Attributes:
        batches: none is empty, and each ascends by id; they may overlap.
        end: the last id of the range in the direction of the scan; None for the last portion.
    """

    batches: Iterator[Batch]
    end: str | None


class RecordChunk(NamedTuple):
    """The messages up to some entries of a version vector, as batches that are not empty, each with its one topic."""

    upto: dict[int, int]
    batches: Iterable[tuple[str, Batch]]


def columns_named(batch: Batch, name: str) -> list[pa.Array]:
    """Return the values of a field; there are several columns if its name is stored in several Unicode compositions."""
    return [column for column in map(batch.field, spellings_of(batch, name)) if column is not None]


def spellings_of(batch: Batch, name: str) -> list[str]:
    """Return the names under which a field may be stored."""
    return [name] if name.isascii() else [stored for stored in batch.names() if composed(stored) == composed(name)]


class JsonBatch(Batch):
    """A batch whose fields are stored as JSON texts.

    Args:
        length: the number of messages.
        strings: reads "id", "msg", "fields" or "topic" of all messages.
        messages: reads the messages at some indices.
        members: gives their fields faster than parsing would.
        may_have_parts: returns False if none of them is a part of a long entry, faster than reading `fields` would.
    """

    def __init__(
        self,
        length: int,
        strings: Callable[[str], pa.Array],
        messages: Callable[[Sequence[int]], list[Message]],
        members: Callable[[], FieldArrays] | None = None,
        may_have_parts: Callable[[], bool] | None = None,
    ) -> None:
        self._length = length
        self._messages = messages

        # Each column is read once, when it is first needed. Without `members`, the fields are parsed from their JSON.
        self._array = array = cache(strings)
        self._members = cache(members or (lambda: split(array("fields"))[0]))
        self._may_have_parts = may_have_parts
        self._fields: dict[str, pa.Array | None] = {}
        self._levels: pa.Array | None = None

    def __len__(self) -> int:
        return self._length

    def ids(self) -> pa.Array:
        return self._array("id")

    def texts(self) -> pa.Array:
        return self._array("msg")

    def topics(self) -> pa.Array:
        return shown_names(self._array("topic"))

    def overflow(self) -> FieldArrays:
        """Return all fields."""
        return self._members()

    def layouts(self, mask: pa.Array) -> Iterator[tuple[pa.Array, dict[str, bool] | None]]:
        """Group the selected messages by the names, order and types of their fields; see `Batch.layouts`.

        Each field gets a code: twice the number of its name, plus 1 for a string. The codes of a message are joined
        into one text, such as "1 2 5", and the messages are grouped by that text.
        """
        members = self._members()
        members = members.filter(mask.take(members.rows))
        names = members.names.dictionary.to_pylist()
        codes = pc.add(pc.multiply(members.names.indices, 2), members.is_text.cast(pa.int8())).cast(pa.string())
        lists = pa.ListArray.from_arrays(offsets(members.rows, len(self)), codes)
        for rows, layout in rows_by_code(pc.binary_join(lists, " ").dictionary_encode(), mask):
            yield rows, {names[code // 2]: bool(code % 2) for code in map(int, layout.split())}

    def field(self, name: str) -> pa.Array | None:
        """Return the values of a field; they are kept for the next term."""
        if name not in self._fields:
            self._fields[name] = super().field(name)
        return self._fields[name]

    def has_parts(self) -> bool:
        """Look for the field's name in the JSON first, because a plain count need not parse that."""
        if self._may_have_parts:
            return self._may_have_parts() and super().has_parts()
        encoded_fields = self._array("fields").buffers()[2] or b""
        return PART.encode() in bytes(encoded_fields) and super().has_parts()

    def levels(self) -> pa.Array:
        """Return the levels; they are kept for the next term."""
        if self._levels is None:
            self._levels = super().levels()
        return self._levels

    def messages(self, rows: Sequence[int]) -> list[Message]:
        return self._messages(rows)


class MessageBatch(JsonBatch):
    """A list of messages as a batch."""

    def __init__(self, messages: Sequence[Message]) -> None:
        super().__init__(
            len(messages),
            lambda name: pa.array([getattr(message, name) for message in messages], pa.string()),
            lambda rows: [messages[row] for row in rows],
        )


def rows_by_code(column: pa.Array, mask: pa.Array) -> Iterator[tuple[pa.Array, Any]]:
    """Group the rows that `mask` selects by their value in `column`, a dictionary array without nulls.

    Yields (ascending row indices, value) for each distinct value.
    """
    # Sort the selected rows by their dictionary index. Each value is then one run, whose end gives its slice of `rows`.
    codes = column.indices.filter(mask)
    order = pc.array_sort_indices(codes)
    rows = pc.indices_nonzero(mask).cast(pa.int64()).take(order)
    groups = pc.run_end_encode(codes.take(order))
    start = 0
    for end, code in zip(groups.run_ends.to_pylist(), groups.values.to_pylist(), strict=True):
        yield rows[start:end], column.dictionary[code].as_py()
        start = end


def times_of(message_ids: pa.Array) -> pa.Array:
    """Return the times in some ids, in milliseconds since 1970."""
    # The time is the first 12 hexadecimal digits of an id. Drop all that follows them, and the dash among them.
    digits = pc.binary_replace_slice(pc.binary_replace_slice(message_ids, 13, 36, ""), 8, 9, "")
    return pc.binary_replace_slice(digits, 0, 0, "0x").cast(pa.int64())


def shown_names(topics: pa.Array) -> pa.Array:
    """Return the names by which users know some topics, as a dictionary array."""
    stored = topics.dictionary_encode()
    return pa.DictionaryArray.from_arrays(stored.indices, list(map(shown_name, stored.dictionary.to_pylist())))
