"""Implements the `Rows` interface, on which the stages of a query run, with Arrow columns.

A stage such as `extract`, `math` or `where` reads and writes columns through that interface; see `Rows` for what its
methods mean. `BatchRows` holds messages of a stored batch, and `TableRows` the rows of a computed table. *Cells* are
the values of one column. *Caveats* are the warnings of an answer, such as values that were skipped.
"""

import contextlib
import functools
from collections.abc import Collection, Iterator, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.formats.lines.compile_and_parse import CompiledFormat
from common.query import functions
from common.query.arrow import columns
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin, Condition, Subject
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.functions.base import CellFunction
from common.query.grouping.group_by_dimensions import PATTERN, is_field
from common.query.hints.result_warnings import EXAMPLE_CHARACTERS, Caveats, UnreadableValue
from common.query.hints.unparsable_values import lenient, unreadable_tests
from common.query.labels.loki_labels import label_of
from common.query.pipelines.column_types import ID, INTERNAL, NOW, TIME, column_name, is_internal
from common.query.pipelines.expressions import Formula, Value
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.records.service_and_host import FROM_FIELDS
from common.query.stages.base import Stage
from common.query.values import masking_for_patterns
from nodes.query.evaluation import group_by_dimensions
from nodes.query.evaluation.batch_after_stages import StagedBatch, WrittenField
from nodes.query.evaluation.filters import FOLDED_SLICES, Evaluator
from nodes.query.evaluation.loki_lines import label_values
from nodes.query.evaluation.query_time_line_parsing import FormattedLines
from nodes.query.evaluation.typed_value_terms import RELATIONS
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch, MessageBatch, lack_fraction

FEW_ROWS = 8  # So few rows, as a ranking leaves them, mostly lie in a few row groups.
POSITION_CHARACTERS = 36  # those of an id


class BatchRows(Rows):
    """The messages of a batch that a mask selects. Cells are Arrow arrays with an element for each of them.

    Args:
        batch: stored, or with the fields that earlier stages have written.
        uses_index: conditions on stored fields may consult the batch's index.
        now_ms: the value of NOW; by default the time of this machine.

    Attributes:
        batch: as the stages have left it.
        caveats: of these rows. `approximate` has only the columns that have read a number from 2**53 on.
    """

    def __init__(
        self, batch: Batch, mask: pa.Array, budget: TimeBudget, *, uses_index: bool = True, now_ms: int | None = None
    ) -> None:
        self.batch = batch if isinstance(batch, StagedBatch) else StagedBatch(batch, mask)
        self.batch.mask = mask
        self.budget = budget
        self.caveats = Caveats()
        self._index = batch.index if uses_index else None
        self._now_ms = now_ms
        self._reported: pa.Array | None = None  # the rows whose caveats count; None for all
        self._read: dict[Subject, pa.Array] = {}  # caches the columns until a stage changes the rows

        # Maps (function, id of its argument) to (argument, result); see `compute`.
        self._computed: dict[tuple[CellFunction, int], tuple[pa.Array, pa.Array]] = {}

    def __len__(self) -> int:
        return int(self.batch.mask.true_count)

    def counted(self) -> pa.Array | None:
        """Return whether each row counts, or None if all do; see `StagedBatch.counted`."""
        return None if self.batch.counted is None else self._selected(self.batch.counted)

    def meeting(self, condition: Condition) -> pa.Array:
        """Return whether each row meets a condition, without nulls.

        The index is used only if no stage has changed a field that the condition tests.
        """
        subjects = condition_tree.subjects(condition)
        names = (subject for subject in subjects if isinstance(subject, str))
        is_stored = self._index is not None and not any(map(self.batch.is_changed, names))

        # A line format may have changed the levels, and the index knows only the stored ones.
        if self.batch.has_format and Builtin.LEVEL in subjects:
            is_stored = False
        evaluator = self._evaluator_with_index if is_stored else self._evaluator
        return self._selected(evaluator.evaluate(condition, self.batch.mask))

    def encoded_numbers(self, value: Value) -> pa.Array | None:
        """Parse a column as numbers or quantities, and return them as a dictionary array.

        This is a fast path that parses each distinct text once: ["2s", "2s", "1s"] gives the dictionary [2.0, 1.0] with
        the indices [0, 0, 1]. None tells the caller to take the ordinary path.
        """
        function = functions.scalars()[value.function or "number"]
        texts = self.read(value.source) if function.reads_as else None

        # It pays only for a dictionary with no more entries than there are rows.
        if not isinstance(texts, pa.DictionaryArray) or not 0 < len(texts.dictionary) <= len(texts):
            return None
        numbers = self.compute(function, texts.dictionary)

        # An unreadable text, or a number too large for an exact float, needs a warning that this path does not record.
        if numbers.null_count or columns.has_huge(numbers):
            return None
        return pa.DictionaryArray.from_arrays(texts.indices, numbers, safe=False)

    def positions(self, indices: pa.Array) -> pa.Array:
        """For some rows, texts of POSITION_CHARACTERS that ascend with the rows of the whole input."""
        return self.batch.ids().take(pc.indices_nonzero(self.batch.mask).take(indices))

    def on_millisecond(self, among: pa.Array) -> pa.Array:
        """Whether each row is selected by a mask, and its time is a whole millisecond."""
        return pc.replace_with_mask(among, among, lack_fraction(self.batch.stored.ids_where(self._mask_of(among))))

    @contextlib.contextmanager
    def reporting_only(self, wanted: pa.Array | None) -> Iterator[None]:
        """Within the block, only the rows that a mask selects cause caveats."""
        self._reported = wanted
        yield
        self._reported = None

    def note_unreadable(self, stage: Stage, texts: Collection[str]) -> None:
        """Record a warning if `stage` would drop a row because it compares a value that cannot be parsed.

        For example, `where took>5` silently drops a row with `took="n/a"`, and the user should learn that. Only the
        columns named in `texts` are checked, and one example is enough. Call it before the stage runs.
        """
        for condition in stage.conditions():
            for term, test in unreadable_tests(condition).items():
                if self.caveats.unreadable or term.subject not in texts:
                    continue
                if (is_unreadable := self.meeting(test)).true_count:
                    # The lenient condition lets unreadable values pass. A row that fails it too would have been dropped
                    # anyway, and is no reason for a warning.
                    dropped = self.read(term.subject).filter(pc.and_(is_unreadable, self.meeting(lenient(condition))))
                    if len(dropped):
                        self.caveats.unreadable = UnreadableValue(term, dropped[0].as_py()[:EXAMPLE_CHARACTERS])

    def read(self, subject: Subject) -> pa.Array:
        if subject not in self._read:
            written = self.batch.written_field(column_name(subject))
            self._read[subject] = written.selected(self.batch.mask) if written else self._read_original_column(subject)
        return self._read[subject]

    def field(self, name: str) -> pa.Array:
        if label := label_of(name):
            return self._selected(label_values.column(self.batch, label, self.batch.mask, self.budget))
        texts = self.batch.field(name)
        return pa.nulls(len(self), pa.string()) if texts is None else self._selected(texts)

    def constant(self, cell: str | float) -> pa.Array:
        cells = pa.repeat(cell, len(self))
        return cells if isinstance(cell, str) else columns.finite(cells)

    @hook
    def evaluate(self, formula: Formula, column: str, *, as_number: bool = False) -> pa.Array:
        return super().evaluate(formula, column, as_number=as_number)

    @hook
    def compute_from_text(self, function: CellFunction) -> pa.Array:
        return super().compute_from_text(function)

    @hook
    def compute(self, function: CellFunction, *arguments: pa.Array) -> pa.Array:
        """Apply a function to columns. The result for a single column is cached, and infinite numbers become null."""
        if len(arguments) != 1:
            return _as_cells(function.of_columns(*arguments))
        key = function, id(arguments[0])  # several aggregates often read the same numbers
        if key not in self._computed:  # it keeps the argument, so that its id is not reused
            self._computed[key] = arguments[0], _as_cells(function.of_columns(*arguments))
        return self._computed[key][1]

    def write(self, name: str, cells: pa.Array) -> None:
        is_number = functools.partial(columns.constant, len(self.batch), value=cells.type == pa.float64())
        self._set(name, WrittenField(cells, self.batch.mask, is_number))

    def write_present(self, name: str, texts: pa.Array) -> None:
        """Write the non-null `texts` into the field `name`. Rows with null keep the value that they had."""
        batch = self.batch
        is_found = self._mask_of(texts.is_valid())

        # Remember in which messages any stage has found a value, because only there does it replace a LogQL label.
        extracted = pc.or_(is_found, batch.extracted[name]) if name in batch.extracted else is_found
        was_number = batch.numbers_in(name)
        if texts.null_count:
            texts = pc.coalesce(columns.plain(texts), columns.plain(self.field(name)))

        # A new value is always a string. A kept value is still a JSON number if it was one.
        self._set(name, WrittenField(texts, batch.mask, lambda: pc.and_not(was_number(), is_found)))
        batch.extracted[name] = extracted

    def read_by_format(self, line_format: CompiledFormat, cost: int) -> None:
        lines = FormattedLines(line_format, cost, self.batch.stored, self.batch.mask, self.budget)
        self.batch.add_format(lines)
        self.count_unmatched(lines.fits)
        self._read.clear()

    def copy(self, sources: dict[str, Subject]) -> None:
        copies = {name: self._copy_of(subject) for name, subject in sources.items()}
        for name, field in copies.items():
            self._set(name, field)

    def remove(self, name: str) -> None:
        self.batch.remove(name)
        self._read.clear()

    def remove_others(self, names: Collection[str]) -> None:
        """Remove all fields except those in `names` and the internal ones."""
        # Stored fields can only be hidden all at once. So first copy each one to keep onto itself, which makes it a
        # written field. Then remove the unwanted written fields, and hide all stored ones.
        self.copy({name: name for name in names if name not in self.batch.written})
        for name in [name for name in self.batch.written if name not in names and not is_internal(name)]:
            self.batch.remove(name)
        self.batch.remove_unwritten()
        self._read.clear()

    def keep_matching(self, condition: Condition) -> None:
        self._keep(self.meeting(condition))

    def keep_present(self, cells: pa.Array) -> None:
        self._keep(cells.is_valid())

    def keep_none(self) -> None:
        self.batch.mask = columns.constant(len(self.batch), value=False)
        self._read.clear()

    def count_unmatched(self, cells: pa.Array) -> None:
        """Count the rows whose cell is null as not fitting a stage. Each message is counted only once."""
        if cells.null_count:
            batch = self.batch
            unmatched = pc.or_(batch.unmatched, self._mask_of(cells.is_null()))
            self.caveats.unmatched += unmatched.true_count - batch.unmatched.true_count
            batch.unmatched = unmatched

    def _are_texts(self, cells: pa.Array) -> bool:
        return bool(cells.type != pa.float64())

    def _as_texts(self, cells: pa.Array) -> pa.Array:
        return columns.as_texts(cells)

    def _count_skipped(self, column: str, readings: Sequence[tuple[pa.Array, pa.Array]]) -> None:
        """Record a caveat for the rows whose text could not be parsed as a number, with the first as an example.

        Each item of `readings` has a column of texts and the numbers that were parsed from it.
        """
        skipped = None
        example = ""
        for texts, numbers in readings:
            # Parsing has added no null, so every text was readable.
            if numbers.null_count == texts.null_count:
                continue

            # A row is skipped if it has a text but no number. `_reported` masks the rows that count; None means all.
            is_skipped = pc.and_(columns.only(texts, self._reported).is_valid(), numbers.is_null())
            if not is_skipped.true_count:
                continue
            if skipped is None:
                example = texts[is_skipped.index(value=True).as_py()].as_py()
            skipped = is_skipped if skipped is None else pc.or_(skipped, is_skipped)
        if skipped is not None:
            self.caveats.skip(column, skipped.true_count, example)

    def _check_rounding(self, column: str, cells: pa.Array) -> None:
        if columns.has_huge(cells) and columns.has_huge(columns.only(cells, self._reported)):
            self.caveats.approximate.add(column)

    @functools.cached_property
    def _evaluator(self) -> Evaluator:
        return _StagedEvaluator(self.batch, self.budget)

    @functools.cached_property
    def _evaluator_with_index(self) -> Evaluator:
        return Evaluator(self.batch.stored, self._index, self.budget, 0)

    def _read_original_column(self, subject: Subject) -> pa.Array:
        """Read a column that no stage has written: the current time, the message's time, id or text, or a field."""
        batch = self.batch
        if subject == NOW:
            return self.constant(float(ids.now_ms() if self._now_ms is None else self._now_ms))
        if subject == TIME:
            return batch.stored.times_where(batch.mask).cast(pa.float64(), safe=False)
        if subject == ID:
            return batch.stored.ids_where(batch.mask)
        if not isinstance(subject, str):  # A subject that is not a name stands for the message's text.
            return batch.texts_where(batch.mask) if batch.mask.false_count else batch.texts()
        return self._read_field_or_dimension(subject)

    def _read_field_or_dimension(self, subject: str) -> pa.Array:
        """Read a stored field, a LogQL label or a derived dimension such as `@pattern` for the selected rows."""
        batch = self.batch
        # If no stage has changed anything, read from the stored batch, which has an index and cached columns.
        is_changed = bool(batch.written) or batch.has_format or batch.is_changed(subject)
        source = batch if is_changed else batch.stored
        if label := label_of(subject):
            values = label_values.column(source, label, batch.mask, self.budget)
            # `values` covers the whole batch. Given a single column, `first_of` just picks the selected rows.
            return group_by_dimensions.first_of([values], batch.mask)

        # The few rows that a top-N query leaves lie in few row groups. Decode only those, and not the whole column.
        has_few_rows = 0 < len(self) <= FEW_ROWS
        if has_few_rows and not is_changed and group_by_dimensions.is_stored_name(subject):
            cells = batch.stored.field_where(subject, batch.mask)
            return pa.nulls(len(self), pa.string()) if cells is None else columns.widened(cells)

        # Anything else is computed as a dimension. Patterns come in their internal form, so spell them as users see
        # them.
        cells = group_by_dimensions.column(source, subject, batch.mask)
        if subject == PATTERN:
            patterns = pa.array(map(masking_for_patterns.spelled, cells.dictionary.to_pylist()), pa.string())
            return patterns.take(cells.indices)
        return cells

    def _copy_of(self, subject: Subject) -> WrittenField:
        """Return a column as a field that can be written under another name. It keeps which cells are JSON numbers."""
        name = column_name(subject)
        if written := self.batch.written_field(name):
            return written
        cells = self.read(subject)

        # A stored field holds even its numbers as texts, so the batch must tell which of them were numbers. FROM_FIELDS
        # are names such as `@service`, which look like fields but are derived.
        if isinstance(subject, str) and is_field(subject) and subject not in FROM_FIELDS and self._are_texts(cells):
            return WrittenField(cells, self.batch.mask, self.batch.numbers_in(subject))

        # In any other column, either all cells are numbers or none is.
        is_number = functools.partial(columns.constant, len(self.batch), value=not self._are_texts(cells))
        return WrittenField(cells, self.batch.mask, is_number)

    def _set(self, name: str, field: WrittenField) -> None:
        self.batch.write(name, field)
        self._read.clear()

    def _selected(self, column: pa.Array) -> pa.Array:
        return column.filter(self.batch.mask) if self.batch.mask.false_count else column

    def _mask_of(self, is_wanted: pa.Array) -> pa.Array:
        """Widen a mask over the current rows to the whole batch, with false for the messages already dropped."""
        mask = self.batch.mask
        if not is_wanted.false_count:
            return mask

        # Each true of `mask` is replaced by the next element of `is_wanted`.
        return pc.replace_with_mask(mask, mask, is_wanted) if mask.false_count else is_wanted

    def _keep(self, is_kept: pa.Array) -> None:
        if is_kept.false_count:
            self.batch.mask = self._mask_of(is_kept)
            self._read.clear()
            self._computed.clear()


class TableRows(BatchRows):
    """Consecutive rows of a table, of which the first has the index `start`.

    A table has forgotten which of its texts were JSON numbers, so any of them may pass for one.
    """

    def __init__(
        self, cells: Mapping[str, pa.Array], budget: TimeBudget, start: int = 0, now_ms: int | None = None
    ) -> None:
        length = len(next(iter(cells.values())))
        everything = columns.constant(length, value=True)

        # A table poses as a batch without stored messages, in which stages have written every column.
        super().__init__(_NoMessages(length), everything, budget, now_ms=now_ms)
        self.batch.written = {
            name: WrittenField(column, everything, lambda: everything) for name, column in cells.items()
        }
        self._start = start

    def positions(self, indices: pa.Array) -> pa.Array:
        return pc.ascii_lpad(pc.add(indices, self._start).cast(pa.string()), POSITION_CHARACTERS, "0")

    def to_table(self) -> pa.Table:
        """The rows as the stages have left them."""
        return pa.table({name: columns.plain(self.read(name)) for name in self.batch.written})


class _NoMessages(MessageBatch):
    """Stands in for the stored messages behind the rows of a table. It has no fields."""

    def __init__(self, length: int) -> None:
        super().__init__(())
        self._rows = length

    def __len__(self) -> int:
        return self._rows

    def names(self) -> list[str]:
        return []

    def field(self, _name: str, /) -> None:
        return None


class _StagedEvaluator(Evaluator):
    """Tests the terms on changed fields by what stages have written, and all others by the stored messages."""

    def __init__(self, batch: StagedBatch, budget: TimeBudget) -> None:
        super().__init__(batch.stored, None, budget, FOLDED_SLICES, fields=batch)
        self._staged = batch

    def evaluate(self, condition: Condition, wanted: pa.Array | None = None) -> pa.Array:
        results = self._test_changed_field(condition) if isinstance(condition, condition_tree.Term) else None
        return super().evaluate(condition, wanted) if results is None else results.fill_null(fill_value=False)

    def _derived_column(self, subject: Builtin) -> pa.Array:
        return self._staged.levels() if subject is Builtin.LEVEL else super()._derived_column(subject)

    def _test_changed_field(self, term: condition_tree.Term) -> pa.Array | None:
        """Test a term that needs more than the texts of a field, because an earlier stage of the query changed it.

        Returns a result for each message of the batch, or None if the caller can test the term in the ordinary way.
        """
        batch = self._staged

        # The term tests something built in, such as the text. The rows of a table no longer have their stored messages,
        # so the table may have evaluated the term earlier, and kept the results in a hidden column.
        if not isinstance(term.subject, str):
            earlier_results = batch.written.get(results_column(term))
            return earlier_results.of_all if earlier_results else None

        written_field = batch.written_field(term.subject)
        if isinstance(term, condition_tree.Compare):
            # A stage has computed floats, as in `math x=a/b | where x>2`. Compare those without formatting them first.
            if written_field and written_field.cells.type == pa.float64():
                compare = RELATIONS[term.relation]
                return compare(written_field.of_all, float(term.number))
        elif isinstance(term, condition_tree.IsNumber):
            if written_field:  # The term asks for a JSON number, and the field knows which of its cells are numbers.
                return pc.and_(self._test_column(term, written_field.texts), written_field.is_number())
            if batch.is_changed(term.subject):  # A stage has removed the field, so no message has a number in it.
                return columns.constant(len(batch), value=False)
        return None


def results_column(term: Condition | condition_tree.Term) -> str:
    """The column in which a table of messages keeps the results of a term that needs the stored message."""
    return f"{INTERNAL}{term!r}"


def _as_cells(results: pa.Array) -> pa.Array:
    return columns.finite(results) if results.type == pa.float64() else results
