"""Presents rows of a segment file as a `Batch`, the set of columns that a query scans.

A Parquet file is divided into *row groups*, and a column is decoded for a whole row group at a time. So this module
tries to read only the groups that are needed. Rows that the snapshot does not show, such as erased ones, are *hidden*:
they are left out of every array that a batch returns. A *part* is a series of row groups that share one search index.

A `mask` argument is a boolean array with one element for each message of the batch. `Batch` documents what each public
method returns; the docstrings here add how it is done for a file.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.protocol.log_message import Message
from common.query.arrow.columns import constant, true_rows, widened
from common.query.levels.log_level_from_fields import is_read
from common.query.levels.log_level_rule_versions import CHANGES_SINCE, RULES
from common.topics import shown_name
from nodes.storage.segments.arrow import log_levels
from nodes.storage.segments.arrow.json_field_conversion import FieldArrays
from nodes.storage.segments.arrow_batch import Batch, Run, rows_by_code
from nodes.storage.segments.file_reader import RARE_ROWS, FileReader
from nodes.storage.segments.index.part_index_reader import PartIndex
from nodes.storage.segments.parquet import columns
from nodes.storage.segments.parquet.columns import FIELD
from nodes.storage.segments.search_match_cache import PartMatches
from nodes.storage.value_types import Stored

_LEVEL_TYPE = pa.dictionary(pa.int32(), pa.string())  # as the column is read
_ZEROS = pa.repeat(pa.scalar(0, pa.int32()), 65_536)  # the indices of all constant columns


class FileBatch(Batch):
    """The visible messages in a range of rows of a segment. With an `index`, these rows lie within its part."""

    allows_threads = True

    def __init__(
        self, reader: FileReader, rows: range, message: Callable[[Stored], Message], index: PartIndex | None = None
    ) -> None:
        self.reader = reader
        self._rows = rows
        self._message = message
        # This says which of the rows are visible; None if all are.
        self._mask = None if reader.shows_all(rows) else reader.mask().slice(rows.start, len(rows))
        self._arrays: dict[str, pa.Array] = {}  # the columns that have been read, by name
        self._texts: dict[int, pa.Array] = {}  # by row group
        self.columns = index.entry.fields if index else reader.footer.fields
        self.index = index

        # A part is the range of rows that one index covers. The counts in that index describe this batch only if it is
        # the whole part. Likewise, `file_rows` is None if hidden rows keep messages and rows from corresponding.
        self.is_whole_part = index is not None and index.rows == rows and self._mask is None
        self._part_rows = index.rows if index else range(reader.segment.length)
        self.file_rows = rows if reader.shows_all(self._part_rows) else None

    def __len__(self) -> int:
        return len(self._rows) if self._mask is None else int(self._mask.true_count)

    @property
    def groups(self) -> range:
        """The row groups that have its rows."""
        return self.reader.groups_of(self._rows)

    def constant(self, field: str) -> str | None:
        """Return the value of a field if the index shows that every message has that same value, and otherwise None."""
        if self.index and (values := self.index.few_values(field, 1)) and self.index.has_everywhere(field):
            return values[0]
        return None

    @property
    def run(self) -> Run | None:
        segment = self.reader.segment
        return Run(segment.run_set, self.reader.indexes) if segment.run_set and self.reader.is_local else None

    def has_dictionary(self, name: str, /) -> bool:
        return name in self.columns and FIELD + name in self.reader.footer.dictionaries

    def of_rows(self, rows: range, /) -> "FileBatch":
        """Return a batch for another range of rows of the same file and part."""
        if rows == self._rows:
            return self
        batch = FileBatch(self.reader, rows, self._message, self.index)
        batch.caches_texts = self.caches_texts
        return batch

    def cached_matches(self) -> PartMatches:
        return self.reader.matches(self._part_rows)

    def decoded_rows(self) -> range:
        return self._rows if self.is_whole_part else self.reader.rows_of(self.groups)

    def ids(self) -> pa.Array:
        return self._column("id")

    def times(self) -> pa.Array:
        """Return the time of each message in milliseconds. It comes from the column `time`, so no id is decoded."""
        if len(self.groups) == 1 and not self._has_whole_groups():  # Finding the edge of the range has read them.
            return self._slice_of_group(self.reader.times_in(self.groups[0]), self.groups[0])
        return self._column("time").view(pa.int64())

    def texts(self) -> pa.Array:
        return self._column("msg")

    def topics(self) -> pa.Array:
        """Return the topic of each message. A segment has only one topic, so no column is read."""
        return _repeated(shown_name(self.reader.segment.topic), len(self))

    def time_bounds(self) -> tuple[int, int]:
        """Return the earliest and latest time of the whole part, which the index has, so that no column is read."""
        if not self.index:
            return super().time_bounds()
        return ids.time_ms(self.index.entry.first_id), ids.time_ms(self.index.entry.last_id)

    def normalised_texts(self) -> pa.Array | None:
        """Return each message's text in lower case with "0" for numbers and ids, or None if the index lacks these."""
        if not self.index or (normalised := self.index.normalised_per_row()) is None:
            return None
        return self._visible(normalised, self.index.rows.start)

    def texts_where(self, mask: pa.Array) -> pa.Array:
        """Return the texts of the messages that `mask` selects. Only the row groups that contain them are decoded."""
        has_decoded_texts = "msg" in self._arrays or self._texts

        # A few texts are probably the matches of a search, whose messages are read next. `rare_texts` caches just
        # those. If this batch shares a row group with another, it is better to decode that group for both.
        if 0 < mask.true_count <= RARE_ROWS and not has_decoded_texts and self._has_whole_groups():
            return self.reader.rare_texts(self._file_rows_of(true_rows(mask).to_pylist()))
        chunks = self.text_chunks(mask, keep=False)
        return pa.concat_arrays([texts.filter(within) for within, texts in chunks if texts is not None])

    def text_chunks(self, mask: pa.Array, *, keep: bool) -> Iterator[tuple[pa.Array, pa.Array | None]]:
        """For each row group, yield its slice of `mask` and all its texts, unfiltered.

        The texts may be None if the slice selects nothing. Decoding one row group at a time keeps them in the
        processor's cache until they are used. With `keep`, the batch holds on to the texts for later calls.
        """
        if "msg" in self._arrays:  # The whole column of texts is decoded already, so it is one chunk.
            yield mask, self.texts()
            return

        # Decode only the row groups in which something is selected, and whose texts were not kept. `decoded` yields
        # them in order.
        masks = {group: mask[messages] for group, messages in self._group_slices.items()}
        missing = [group for group, group_mask in masks.items() if group_mask.true_count and group not in self._texts]
        decoded = self.reader.texts(missing, may_cache=self.caches_texts)
        for group, group_mask in masks.items():
            texts = self._slice_of_group(next(decoded), group) if group in missing else self._texts.get(group)
            if keep and texts is not None:
                self._texts[group] = texts
            yield group_mask, texts

    def test_texts(self, mask: pa.Array, test: Callable[[pa.Array], pa.Array], *, keep: bool) -> pa.Array:
        """Apply `test` to the texts, one row group at a time, and return a boolean for each message.

        Row groups in which `mask` selects nothing may be skipped, and then count as false. Only row groups with a match
        stay in the shared cache, because filling new memory takes as long as decoding.
        """
        if "msg" in self._arrays:
            return test(self.texts())

        # A row group that this batch shares with another must stay in the cache for that one.
        may_forget = self.caches_texts and self._has_whole_groups()
        results = []
        for group, (group_mask, texts) in zip(self.groups, self.text_chunks(mask, keep=keep), strict=True):
            # Texts are None where the group's mask is all false, so that mask is also the result.
            results.append(group_mask if texts is None else test(texts))
            if may_forget and not results[-1].true_count:
                self.reader.forget_texts(group)
        return pa.concat_arrays(results)

    def narrowed(self, mask: pa.Array, column: str, word: bytes, /) -> pa.Array:
        """Return `mask` without the row groups in which `column` cannot contain `word`.

        It searches the raw bytes of the Parquet pages, which is faster than decoding their values. The mask is returned
        unchanged if the values are probably decoded already, or if it selects so few texts that reading them is cheap.
        """
        if column in self._arrays:
            return mask
        if column == "msg" and (self._texts or mask.true_count <= RARE_ROWS):
            return mask

        # Split the mask by row group, and clear it in each group that lacks the word.
        masks = {group: mask[rows] for group, rows in self._group_slices.items()}
        selected_groups = [group for group, group_mask in masks.items() if group_mask.true_count]
        for group in self.reader.groups_lacking(column, selected_groups, word):
            masks[group] = constant(len(masks[group]), value=False)
        return pa.concat_arrays(list(masks.values()))

    def within_part_rows(self, mask: pa.Array, rows: Sequence[range], /) -> pa.Array:
        """Return `mask` without the row groups that have none of `rows`, which count from the start of the part."""
        start = self._part_rows.start
        kept = {group for span in rows for group in self.reader.groups_of(range(start + span.start, start + span.stop))}
        masks = {group: mask[messages] for group, messages in self._group_slices.items()}
        return pa.concat_arrays(
            [within if group in kept else constant(len(within), value=False) for group, within in masks.items()]
        )

    def cells_where(self, mask: pa.Array, /) -> dict[str, list[str | None]]:
        """Return the values of every field column for the messages that `mask` selects, by the name of the field.

        Fields that have the same value in the whole part are taken from the index. The others are read in one call.
        """
        # A constant of None means that the field varies. Its placeholder list is replaced below.
        constants = {name: self.constant(name) for name in self.columns}
        cells: dict[str, list[str | None]] = {name: [value] * mask.true_count for name, value in constants.items()}
        if varying := [name for name, value in constants.items() if value is None]:
            rows = self._file_rows_of(true_rows(mask).to_pylist())
            table = self.reader.cells(rows, [FIELD + name for name in varying])
            cells |= {name: table[FIELD + name].cast(pa.string()).to_pylist() for name in varying}
        return cells

    def field_where(self, name: str, mask: pa.Array | None) -> pa.Array | None:
        """Return the values of a field for the messages that `mask` selects, or for all messages if `mask` is None."""
        if name not in self.columns:
            return super().field_where(name, mask)
        return self._stored_column(FIELD + name) if mask is None else self._column_where(FIELD + name, mask)

    def ids_where(self, mask: pa.Array) -> pa.Array:
        """Return the ids of the messages that `mask` selects."""
        return self._column_where("id", mask) if mask.false_count else self.ids()

    def times_where(self, mask: pa.Array) -> pa.Array:
        """Return the times of the messages that `mask` selects, in milliseconds."""
        return self._column_where("time", mask).view(pa.int64()) if mask.false_count else self.times()

    def has_parts(self) -> bool:
        """Ask the index first. If it cannot tell, read the column, and cache a negative result in the index."""
        if self.index and not self.index.may_have_long_entries():
            return False
        has_parts = super().has_parts()
        if self.index and self.is_whole_part and not has_parts:
            self.index.confirm_no_long_entries()
        return has_parts

    def levels(self) -> pa.Array:
        """Return the log level of each message. Later parts of long entries get theirs from their fields."""
        stored = self._stored_levels()
        if not (stored.null_count and self.has_parts()):
            return stored
        is_later = self._later_parts()
        if not is_later.true_count:
            return stored
        fields = {name: column.filter(is_later) for name, column in self.level_columns().items()}
        of_later = log_levels.derived(is_later.true_count, fields, lambda: self.texts_where(is_later))
        return pc.replace_with_mask(stored.cast(pa.string()), is_later, of_later.cast(pa.string())).dictionary_encode()

    def _stored_levels(self) -> pa.Array:
        """Return the column `level` according to the rules of this release.

        A file stores the levels that were derived when it was written. If the rules have changed since, the levels of
        each row group are derived again, once. The result is cached as the group's *correction*: None if that has not
        been done yet, an empty array if the stored levels are still right, and otherwise the new levels.
        """
        reader = self.reader
        index = self.index
        if reader.footer.level_rules == RULES or (index and index.has_current_levels()):
            return self._column("level")

        # For an archived file, download everything that the unchecked groups need, before deriving anything.
        groups = self.groups
        unchecked_groups = [group for group in groups if reader.corrected_levels(group) is None]
        if unchecked_groups:
            fields = (FIELD + name for name in self.columns if is_read(name))
            reader.require(["level", "msg", "overflow", *fields], unchecked_groups)  # in one round trip to the bucket
        corrections = list(map(self._corrected_levels, groups))

        if not any(map(len, corrections)):
            if index:
                self._confirm_index_if_all_checked(index)
            return self._column("level")

        # Combine the corrected row groups with the stored levels of the others.
        arrays = [
            correction.cast(_LEVEL_TYPE) if len(correction) else reader.column("level", [group])
            for group, correction in zip(groups, corrections, strict=True)
        ]
        return self._visible(pa.concat_arrays(arrays), reader.footer.starts[groups[0]])

    def _confirm_index_if_all_checked(self, index: PartIndex) -> None:
        """Let queries trust the log levels in an index that was built under other rules, if they have proved right.

        That is so once the levels of all its row groups have been derived again, and none has changed. A group's
        `correction` is None until it has been checked, and empty if its stored levels are right.
        """
        for group in self.reader.groups_of(index.rows):
            correction = self.reader.corrected_levels(group)
            if correction is None or len(correction) > 0:
                return
        index.confirm_levels()

    def field(self, name: str) -> pa.Array | None:
        """Return the values of a field, from its column or from the overflow."""
        return self._column(FIELD + name) if name in self.columns else super().field(name)

    def is_text(self, name: str) -> pa.Array:
        """Return for each message whether its value of the field `name` is a JSON string, not a number or a boolean."""
        # The layout of a message has a byte for each of its fields: twice the column's number, plus 1 for a string.
        layout = self._stored_column("layout")
        code = 2 * self.reader.footer.fields.index(name) + 1
        is_text = pc.match_substring(layout.dictionary, bytes([code]))
        return is_text.take(layout.indices) if is_text.false_count else layout.is_valid()

    def layouts(self, mask: pa.Array) -> Iterator[tuple[pa.Array, dict[str, bool] | None]]:
        """Group the selected messages by layout: the names, order and types of their fields.

        Yields the indices of each group with {field name: is it a string}. That dict is None if some of the fields are
        in the shared column `overflow`, because the stored layout does not name those.
        """
        names = self.reader.footer.fields

        # A stored layout has a byte for each field of the message: twice the number of its column, plus 1 for a string.
        for rows, layout in rows_by_code(self._stored_column("layout"), mask):
            has_overflow = any(code // 2 == columns.OVERFLOW for code in layout)
            yield rows, None if has_overflow else {names[code // 2]: bool(code % 2) for code in layout}

    def overflow(self) -> FieldArrays:
        """Return the fields that have no column in this file."""
        return self._overflow

    def messages(self, rows: Sequence[int]) -> list[Message]:
        """Decode whole messages. The columns are freed, because a page may hold the batches of many files."""
        self._arrays.clear()
        self._texts.clear()
        return list(map(self._message, self.reader.stored(self._file_rows_of(rows)))) if rows else []

    def contents(self, rows: Sequence[int]) -> Sequence[Message]:
        records = (stored.record for stored in self.reader.stored(self._file_rows_of(rows)))
        return [Message(record.id, record.msg, record.fields) for record in records]

    @cached_property
    def _overflow(self) -> FieldArrays:
        has_overflow = self.index.entry.may_have_overflow if self.index else self.reader.footer.has_overflow
        if not has_overflow:
            return _NO_FIELDS
        return overflow_of(self._column("overflow"))

    def _corrected_levels(self, group: int) -> pa.Array:
        """Derive the levels of a whole row group by the rules of this release, and cache the result.

        Returns an empty array if they equal the stored levels, which is the usual case and takes no memory.
        """
        reader = self.reader
        corrected = reader.corrected_levels(group)
        if corrected is None:
            whole_group = FileBatch(reader, reader.rows_of(range(group, group + 1)), self._message, self.index)
            whole_group._mask = None  # The result is kept for other snapshots, so it must also have the hidden rows.
            stored = reader.column("level", [group]).cast(pa.string())

            # If it is known how the rules have changed since the file was written, only the messages that this affects
            # are derived again.
            changed_texts = CHANGES_SINCE.get(reader.footer.level_rules)
            earlier = log_levels.EarlierLevels(stored, changed_texts) if changed_texts else None
            derived_levels = log_levels.derived(
                len(whole_group), whole_group.level_columns(), whole_group.texts, earlier
            )

            is_same = derived_levels.cast(pa.string()).equals(stored)
            corrected = pa.nulls(0) if is_same else derived_levels.cast(pa.dictionary(pa.int8(), pa.string()))
            reader.keep_levels(group, corrected)
        return corrected

    @cached_property
    def _group_slices(self) -> dict[int, slice]:
        """For each row group, the slice of this batch's arrays that lies in it. Hidden rows are not in those arrays."""
        slices = {}
        start = 0
        for group in self.groups:
            # Count the batch's rows up to the end of this group, and then the visible ones among them.
            rows = min(self.reader.footer.starts[group + 1], self._rows.stop) - self._rows.start
            stop = rows if self._mask is None else self._mask[:rows].true_count
            slices[group] = slice(start, stop)
            start = stop
        return slices

    def _slice_of_group(self, array: pa.Array, group: int) -> pa.Array:
        """Given a column of one whole row group, return only the elements that belong to this batch and are visible."""
        group_start, group_end = self.reader.footer.starts[group : group + 2]
        start = max(group_start, self._rows.start)
        stop = min(group_end, self._rows.stop)
        array = array[start - group_start : stop - group_start]
        return array if self._mask is None else array.filter(self.reader.mask()[start:stop])

    def _file_rows_of(self, rows: Sequence[int]) -> list[int]:
        """Convert indices of messages in this batch to row numbers of the file.

        The batch covers the file's `_rows`, without those that `_mask` hides. If it covers the rows 100 to 103 and 101
        is hidden, the indices [0, 1] give [100, 102].
        """
        if self._mask is not None:
            rows = true_rows(self._mask).take(pa.array(rows, pa.int64())).to_pylist()
        return [self._rows[row] for row in rows]

    def _column(self, name: str) -> pa.Array:
        self._arrays[name] = widened(self._stored_column(name))
        return self._arrays[name]

    def _has_whole_groups(self) -> bool:
        """Check whether this batch consists of whole row groups, and so shares none with another batch."""
        return self.reader.rows_of(self.groups) == self._rows

    def _column_where(self, name: str, mask: pa.Array) -> pa.Array:
        """Return the values of a stored column for the messages that `mask` selects.

        If they lie in at most half of the row groups, only those groups are read. Otherwise the whole column is read
        and kept.
        """
        reader = self.reader

        # Split the mask by row group, and keep the groups in which it selects something.
        masks = {}
        for group, rows in self._group_slices.items():
            group_mask = mask[rows]
            if group_mask.true_count:
                masks[group] = group_mask
        needs_most_groups = 2 * len(masks) > len(self._group_slices)
        if name in self._arrays or not masks or needs_most_groups:
            return self._stored_column(name).filter(mask)

        reader.require([name], list(masks))  # in one round trip to the bucket
        arrays = []
        for group, group_mask in masks.items():
            values = self._slice_of_group(reader.scanned_column(name, [group]), group)
            arrays.append(widened(values.filter(group_mask)))
        return pa.concat_arrays(arrays)

    def _stored_column(self, name: str) -> pa.Array:
        if name not in self._arrays:
            value = self.constant(name.removeprefix(FIELD)) if name.startswith(FIELD) else None
            self._arrays[name] = self._read_column(name) if value is None else _repeated(value, len(self))
        return self._arrays[name]

    def _read_column(self, name: str) -> pa.Array:
        groups = self.groups
        return self._visible(self.reader.scanned_column(name, groups), self.reader.footer.starts[groups[0]])

    def _visible(self, array: pa.Array, first_row: int) -> pa.Array:
        """Cut the visible rows of this batch out of `array`, whose first element is the row `first_row` of the file."""
        array = array.slice(self._rows.start - first_row, len(self._rows))
        return array if self._mask is None else array.filter(self._mask)


def _repeated(value: str, length: int) -> pa.Array:
    indices = _ZEROS[:length] if length <= len(_ZEROS) else pa.repeat(_ZEROS[0], length)
    return pa.DictionaryArray.from_arrays(indices, pa.array([value], pa.string()), safe=False)


def overflow_of(lists: pa.Array) -> FieldArrays:
    """Return the column `overflow` in long form."""
    names, values, is_text = lists.flatten().flatten()
    return FieldArrays(lists.value_parent_indices(), names.dictionary_encode(), values.dictionary_encode(), is_text)


_NO_FIELDS = overflow_of(pa.array([], columns.OVERFLOW_TYPE))
