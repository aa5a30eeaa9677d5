"""Restores the lines and labels of records that were pushed through Loki's API, as columns for a whole batch.

Such a record is stored as a text and fields, with a hidden field for its *layout*. The layout lists the record's
labels, and has its line with a *hole* in place of each stored value, roughly like `{"user":"<field
user>","msg":"<text>"}`. A *part* of a layout is either a literal text, or the HoleSource that says where a value is
stored. The *remainder* is a hidden field with the values that are stored nowhere else, and a *clock* is a hole for the
record's time.

A batch has few layouts. So each question is answered once for each layout, which names the stored column with the
values. All arrays here have an element for each selected record, and null for an absent value.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import Any, Generic, TypeVar

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.log_message import fields_of
from common.query.arrow import columns, strings
from common.query.conditions.condition_tree import Condition
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.labels.loki_labels import DEFAULTS, DETECTED_LEVEL
from common.query.loki import restoring_pushed_lines
from common.query.loki.rebuild_line_timestamps import MOST_DIGITS, Clock
from common.query.loki.restoring_pushed_lines import Hole, HoleSource, LabelLayout, LineLayout, Part, PushedEntry
from common.query.values.text_normalisation import LAYOUT, REMAINDER
from nodes.query.evaluation.loki_lines import timestamp_texts
from nodes.storage.arrow_batch_exports import Batch

FEW_LAYOUTS, ROWS_PER_LAYOUT = 64, 8  # with more layouts than both allow, lines are restored faster one by one

QUICK_PIECES = 12  # A search tries at most so many literal texts, and so many fields, before it restores lines.
SLICE_ROWS = 4_096
STEP_ROWS = 200  # that Python processes between two checks of the budget

T = TypeVar("T")
StoredSearch = Callable[[Condition, pa.Array], pa.Array]

_ESCAPES = (("\\", "\\\\"), ('"', '\\"'), ("\n", "\\n"), ("\r", "\\r"), ("\t", "\\t"))
_OTHER_CONTROLS = r"[\x00-\x08\x0b\x0c\x0e-\x1f]"


class Layouts(Generic[T]):
    """The distinct label layouts or line layouts of some records. `codes` has each record's index into `distinct`."""

    def __init__(self, distinct: list[T], code_by_note: pa.Array, note_by_record: pa.Array) -> None:
        self.distinct = distinct
        self._code_by_note = code_by_note
        self._note_by_record = note_by_record

    @cached_property
    def codes(self) -> pa.Array:
        return self._code_by_note.take(self._note_by_record)

    def by_record(self, values: Sequence[object], kind: pa.DataType) -> pa.Array:
        """Expand `values`, which has one item for each distinct layout, to an array with one for each record."""
        return pc.take(pa.array(values, kind).take(self._code_by_note), self._note_by_record, boundscheck=False)


class PushedRecords:
    """The records of a stored batch that a mask selects. There is at least one, and each has a layout.

    Args:
        search: evaluates a condition on the messages of the batch that a mask selects.
    """

    def __init__(self, batch: Batch, mask: pa.Array, budget: TimeBudget, search: StoredSearch | None = None) -> None:
        self.budget = budget
        self._search = search
        self._batch = batch
        self._mask = mask

        # The caches: each field's column, and each hole's values as they are written in the lines.
        self._fields: dict[str, pa.Array] = {}
        self._as_written_cache: dict[HoleSource, pa.Array] = {}

    def __len__(self) -> int:
        return int(self._mask.true_count)

    def subset(self, is_kept: pa.Array) -> "PushedRecords":
        """Some of these records."""
        if not is_kept.false_count:
            return self
        return PushedRecords(self._batch, self._mask_of(is_kept), self.budget, self._search)

    def slices(self) -> Iterator["PushedRecords"]:
        """Yield these records in consecutive subsets, each of which has no more layouts than their cache can keep."""
        if len(self._notes.dictionary) <= restoring_pushed_lines.CACHED_LAYOUTS:
            yield self
            return
        rows = pa.arange(0, len(self))
        for start in range(0, len(self), SLICE_ROWS):
            yield self.subset(pc.and_(pc.greater_equal(rows, start), pc.less(rows, start + SLICE_ROWS)))

    @cached_property
    def labels(self) -> Layouts[LabelLayout]:
        return self._layouts(0, restoring_pushed_lines.decode_labels)

    @cached_property
    def layouts(self) -> Layouts[LineLayout]:
        """The line layouts. They far outnumber the label layouts, and are slower to decode."""
        return self._layouts(1, restoring_pushed_lines.decode_line)

    def stream_label(self, name: str) -> pa.Array:
        return self.gathered(self.labels, [layout.stream.get(name) for layout in self.labels.distinct])

    def sent_label(self, name: str) -> pa.Array:
        """Return a label as the shipper sent it: that of the stream, or else that of the structured metadata.

        `detected_level` falls back to the record's level.
        """
        values = self.gathered(
            self.labels, [layout.stream.get(name) or layout.metadata.get(name) for layout in self.labels.distinct]
        )
        if name != DETECTED_LEVEL or not values.null_count:
            return values
        return first_present(values, columns.plain(self._levels).fill_null(DEFAULTS[DETECTED_LEVEL]))

    def gathered(
        self,
        layouts: Layouts[Any],
        parts: Sequence[Part | None],
        convert: Callable[[HoleSource, pa.Array], pa.Array] | None = None,
    ) -> pa.Array:
        """Build the column of one label or JSON member, given where each layout has its value.

        A layout is the template that many records share. With three layouts, `parts` may be `["api", <the field app>,
        None]`. Records of the first then get "api", those of the second their stored field `app`, and the others null.

        Args:
            layouts: the layouts of these records.
            parts: one for each distinct layout: a literal text, the source of a stored value, or None for no value.
            convert: is applied to the stored values of each source.
        """
        # Several layouts may have the same part. Number the distinct parts, and give each record its part's number.
        part_numbers = {part: number for number, part in enumerate(dict.fromkeys(parts))}
        if len(part_numbers) == 1 and not isinstance(only_part := parts[0], str):
            if only_part is None:
                return pa.nulls(len(self), pa.dictionary(pa.int32(), pa.string()))
            return convert(only_part, self.stored(only_part)) if convert else self.stored(only_part)
        number_by_record = layouts.by_record([part_numbers[part] for part in parts], pa.int32())

        # Begin with the records whose part is a literal text. All others are null.
        literals = pa.array([part if isinstance(part, str) else None for part in part_numbers], pa.string())
        literal_numbers = columns.only(number_by_record, literals.is_valid().take(number_by_record))
        values = pa.DictionaryArray.from_arrays(literal_numbers, literals.fill_null(""))

        # Then each source fills in the records that use it.
        for source, number in part_numbers.items():
            if not isinstance(source, HoleSource):
                continue
            column = columns.only(self.stored(source), pc.equal(number_by_record, number))
            if convert:
                column = convert(source, column)
            values = first_present(values, column)
        return values

    @property
    def has_plain_lines(self) -> bool:
        """True if each line is the stored text."""
        return all(layout.parts == (HoleSource(Hole.TEXT),) for layout in self.layouts.distinct)

    @cached_property
    def lines(self) -> pa.Array:
        """The lines as they were pushed."""
        if self.has_plain_lines:
            return self._texts
        if len(self.layouts.distinct) == 1:
            return self._restore_lines(self.layouts.distinct[0], rows=None)

        # Each layout costs several calls of Arrow, so with few records for each, Python is faster.
        if len(self.layouts.distinct) > max(FEW_LAYOUTS, len(self) // ROWS_PER_LAYOUT):
            return self.for_each(lambda entry: entry.line)
        # Sort the records by layout, join the lines of each layout at once, and restore the original order.
        order = pc.sort_indices(self.layouts.codes)
        counts = pc.value_counts(self.layouts.codes.take(order)).field("counts").to_pylist()
        pieces = []
        start = 0
        for layout, count in zip(self.layouts.distinct, counts, strict=True):
            pieces.append(self._restore_lines(layout, order.slice(start, count)))
            start += count
        return pa.concat_arrays(pieces).take(pc.inverse_permutation(order.cast(pa.int64())))

    def quick_pieces(self) -> Iterator[tuple[pa.Array, Callable[[pa.Array], pa.Array]]]:
        """Yield the pieces of the lines that are quick to read, without restoring whole lines.

        Those are the stored texts, the fields whose values repeat, and the layouts' own texts. Each comes as a mask
        of the records that have it, and a function that returns it for some of those, as it is written in the line.
        """
        layouts = self.layouts.distinct

        def of_source(source: HoleSource) -> tuple[pa.Array, Callable[[pa.Array], pa.Array]]:
            has_source = self.layouts.by_record([source in layout.sources for layout in layouts], pa.bool_())
            return has_source, lambda mask: as_written(source, self.stored(source).filter(mask))

        uses = Counter(source for layout in layouts for source in layout.sources)
        yield from (of_source(source) for source in uses if source.hole in (Hole.TEXT, Hole.TEXT_AND_BREAK))
        fields = [source for source, _ in uses.most_common() if self._batch.has_dictionary(source.field)]
        yield from map(of_source, fields[:QUICK_PIECES])

        literals = [[part for part in layout.parts if isinstance(part, str)] for layout in layouts]
        for position in range(min(max(map(len, literals)), QUICK_PIECES)):
            texts = pa.array([own[position] if position < len(own) else None for own in literals], pa.string())
            values = pa.DictionaryArray.from_arrays(self.layouts.codes, texts, safe=False)
            yield texts.is_valid().take(self.layouts.codes), values.filter

    def meeting(self, condition: Condition, wanted: pa.Array) -> pa.Array:
        """Return a mask of the wanted records that may meet a condition on their stored values."""
        if not self._search or not wanted.true_count:
            return wanted
        return pc.and_(wanted, self._search(condition, self._mask_of(wanted)).filter(self._mask))

    def clocks_contain(self, word: str) -> pa.Array:
        """Return whether a timestamp in each record's line contains `word`, which is given in lower case."""
        results = columns.constant(len(self), value=False)

        layouts = self.layouts.distinct
        for source in {source for layout in layouts for source in layout.sources}:
            may_contain_word = isinstance(source.hole, Clock) and source.hole.may_contain(word)
            if not may_contain_word:
                continue
            # A match counts only in the records whose layout has this timestamp.
            has_clock = self.layouts.by_record([source in layout.sources for layout in layouts], pa.bool_())
            if not has_clock.true_count:
                continue
            with self.budget:
                timestamps = self.stored(source)
                has_word = pc.match_substring(timestamps, word.upper())  # Letters such as "T" and "Z" are capitals.
                results = pc.or_(results, pc.and_(has_clock, has_word))
        return results

    def for_each(self, compute: Callable[[PushedEntry], str | None]) -> pa.Array:
        """Restore each record in Python and apply `compute` to it. This is the slow fallback."""
        contents = self._batch.contents(pc.indices_nonzero(self._mask).to_pylist())
        results: list[str | None] = []
        for chunk in _chunks(list(zip(contents, self._levels.to_pylist(), strict=True))):
            entries = [
                restoring_pushed_lines.restore(record.id, record.msg, fields_of(record.fields), level or "")
                for record, level in chunk
            ]
            for entry in entries:
                with self.budget:
                    results.append(compute(entry))
        return pa.array(results, pa.string())

    def _layouts(self, half: int, decode: Callable[[str], T]) -> Layouts[T]:
        """Decode one half of the records' layouts: 0 for the labels, and 1 for the line."""
        parts = [restoring_pushed_lines.halves(note)[half] for note in self._notes.dictionary.to_pylist()]
        encoded = pa.array(parts, pa.string()).dictionary_encode()
        distinct: list[T] = []
        for chunk in _chunks(encoded.dictionary.to_pylist()):
            # Decoding is not charged to the budget, which limits only the work that a query can make slow.
            self.budget.check()
            distinct += map(decode, chunk)

        return Layouts(distinct, encoded.indices, self._notes.indices)

    def _mask_of(self, is_kept: pa.Array) -> pa.Array:
        """The mask over the whole batch for some of these records."""
        return pc.replace_with_mask(self._mask, self._mask, is_kept) if self._mask.false_count else is_kept

    def _restore_lines(self, layout: LineLayout, rows: pa.Array | None) -> pa.Array:
        """Rebuild the original lines of the records at the indices `rows`, or of all records if `rows` is None.

        They all have the same `layout`, which is a template for the line. For example, the parts `user=` and <the field
        user> give "user=ann" for a record whose stored `user` is "ann".
        """
        pieces: list[pa.Array | str] = []
        for part in layout.parts:
            if isinstance(part, str):
                pieces.append(part)
                continue
            values = self._values_as_written(part)
            if rows is not None:
                values = values.take(rows)
            pieces.append(columns.plain(values).fill_null(""))

        # A column of empty strings gives the result its length even if all pieces are literals. The last argument of
        # the join is the separator.
        empty = pa.repeat("", len(self) if rows is None else len(rows))
        with self.budget:
            return pc.binary_join_element_wise(empty, *pieces, "")

    def _values_as_written(self, source: HoleSource) -> pa.Array:
        """Return each record's value for one placeholder of a line's template, with the escapes that the line had."""
        if source not in self._as_written_cache:
            self._as_written_cache[source] = as_written(source, self.stored(source))
        return self._as_written_cache[source]

    def stored(self, source: HoleSource) -> pa.Array:
        """The value that each record has stored for a hole in its layout."""
        if source.hole is Hole.TEXT:
            return self._texts
        if source.hole is Hole.TEXT_AND_BREAK:
            return pc.binary_join_element_wise(self._texts, "\n", "")
        if isinstance(source.hole, Clock):
            return self._clock(source.hole, source.position)
        return self._remainder(source.position) if source.hole is Hole.REMAINDER else self._field(source.field)

    def _clock(self, clock: Clock, position: int) -> pa.Array:
        message_ids = self._batch.ids().filter(self._mask) if clock.digits == MOST_DIGITS else None
        rests = self._remainder(position).fill_null("") if clock.has_rest else ""
        return timestamp_texts.spelled(clock, self._batch.times().filter(self._mask), message_ids, rests)

    def _remainder(self, position: int) -> pa.Array:
        """Return the value at `position` of each record's remainder.

        The remainder is a hidden field with those values of a line that are stored nowhere else, separated by line
        breaks. For example, position 1 of a remainder with the two lines "abc" and "42" is "42".
        """
        remainders = columns.plain(self._field(REMAINDER))
        has_several = [layout.remainders > 1 for layout in self.layouts.distinct]
        if not any(has_several):
            return remainders

        # Pad with line breaks, so that every record has an element at this position.
        padded = pc.binary_join_element_wise(remainders, "\n" * position, "")
        value = pc.list_element(pc.split_pattern(padded, "\n", max_splits=position + 1), position)

        # A remainder with a single value is not split, because that value may contain line breaks itself.
        return pc.if_else(self.layouts.by_record(has_several, pa.bool_()), value, remainders)

    def _field(self, name: str) -> pa.Array:
        if name not in self._fields:
            values = self._batch.field_where(name, self._mask if self._mask.false_count else None)
            self._fields[name] = pa.nulls(self._mask.true_count, pa.string()) if values is None else values
        return self._fields[name]

    @cached_property
    def _notes(self) -> pa.Array:
        """The encoded layout of each record, as a dictionary array."""
        return _compacted(self._field(LAYOUT))

    @cached_property
    def _texts(self) -> pa.Array:
        return self._batch.texts_where(self._mask) if self._mask.false_count else self._batch.texts()

    @cached_property
    def _levels(self) -> pa.Array:
        return self._batch.levels().filter(self._mask)


def first_present(*candidates: pa.Array) -> pa.Array:
    """The first value that each row has. A single column that has values keeps its dictionary."""
    present = [values for values in candidates if values.null_count < len(values)] or [candidates[0]]
    if len(present) == 1 or not present[0].null_count:
        return present[0]
    return pc.coalesce(*map(columns.plain, present))


def mapped(values: pa.Array, compute: Callable[[str], object], kind: pa.DataType, budget: TimeBudget) -> pa.Array:
    """Apply a Python function to each non-null value, calling it once for equal values. `kind` is the result's type."""
    encoded = _compacted(values)
    results: list[object] = []
    for chunk in _chunks(encoded.dictionary.to_pylist()):
        with budget:
            results += map(compute, chunk)
    return pa.array(results, kind).take(encoded.indices)


def combined(named: dict[str, pa.Array], length: int, compute: Callable[[dict[str, str]], str]) -> pa.Array:
    """Apply a Python function to each row's non-null values in the `named` columns, and return a dictionary array.

    For the columns `{"app": ["a", "a"], "env": ["prod", None]}`, `compute` gets `{"app": "a", "env": "prod"}` and
    `{"app": "a"}`. `length` is the number of rows.
    """
    # Number the distinct combinations of values, column by column, so that `compute` is called only once for each.
    numbers = pa.repeat(pa.scalar(0, pa.int32()), length)
    size = 1
    for values in named.values():
        encoded = values.dictionary_encode()

        # Null gets the code after the last real one. Pack the number so far and the code into one integer, and
        # renumber.
        codes = encoded.indices.cast(pa.int64()).fill_null(len(encoded.dictionary))
        pairs = pc.add(pc.multiply(numbers.cast(pa.int64()), len(encoded.dictionary) + 1), codes).dictionary_encode()
        numbers = pairs.indices
        size = len(pairs.dictionary)
    # Pick one example row of each combination. For the numbers [0, 1, 0], that gives the rows [2, 1].
    examples = pc.inverse_permutation(numbers, max_index=size - 1, output_type=pa.int32())

    example_values = {name: values.take(examples).to_pylist() for name, values in named.items()}
    results = []
    for index in range(size):  # Without columns, there is one empty combination.
        present = {name: values[index] for name, values in example_values.items() if values[index] is not None}
        results.append(compute(present))
    return pa.DictionaryArray.from_arrays(numbers, pa.array(results, pa.string()))


def _chunks(items: list[T]) -> Iterator[list[T]]:
    return (items[start : start + STEP_ROWS] for start in range(0, len(items), STEP_ROWS))


def _compacted(values: pa.Array) -> pa.Array:
    """A dictionary array without unused values."""
    if not isinstance(values, pa.DictionaryArray):
        return values.dictionary_encode()

    # Encoding the indices themselves lists those that occur, and renumbers them from 0.
    used = values.indices.dictionary_encode()
    return pa.DictionaryArray.from_arrays(used.indices, values.dictionary.take(used.dictionary), safe=False)


def as_written(source: HoleSource, values: pa.Array) -> pa.Array:
    if source.hole is Hole.ARRAY:
        values = pc.utf8_slice_codeunits(columns.plain(values), 1, -1)
    return _escaped(values) if source.is_escaped else values


def _escaped(values: pa.Array) -> pa.Array:
    """Escape the values for use inside JSON strings. Most columns need no escapes, and are returned as they are."""
    if isinstance(values, pa.DictionaryArray):
        used = _compacted(values) if len(values.dictionary) > len(values) else values
        return pa.DictionaryArray.from_arrays(used.indices, _escaped(used.dictionary), safe=False)

    # Look at the raw bytes first, and only then find the values that need escapes.
    if not len(values) or not _has_escaped_bytes(strings.content(values)):
        return values
    needs_escapes = pc.match_substring_regex(values, r'["\\\x00-\x1f]').fill_null(fill_value=False)
    if not needs_escapes.true_count:
        return values

    # Arrow replaces the common characters. If there is a rarer control character, Python does the escaping.
    escaped = values.filter(needs_escapes)
    if pc.match_substring_regex(escaped, _OTHER_CONTROLS).true_count:
        escaped = pa.array(map(restoring_pushed_lines.escaped, escaped.to_pylist()), pa.string())
    else:
        for character, escape in _ESCAPES:
            escaped = pc.replace_substring(escaped, character, escape)
    return pc.replace_with_mask(values, needs_escapes, escaped)


def _has_escaped_bytes(content: pa.Buffer) -> bool:
    """True if a text has a quote, a backslash or a control character."""
    text = content.to_pybytes()
    codes = pa.Array.from_buffers(pa.uint8(), content.size, [None, content])
    return b'"' in text or b"\\" in text or pc.less(codes, pa.scalar(0x20, pa.uint8())).true_count > 0
