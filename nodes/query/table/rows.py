"""The input of a stage: messages, or rows of a table. Texts are strings, maybe in a dictionary; all else is float64."""

import functools
from collections import Counter
from collections.abc import Callable, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from common.protocol.tables import EXAMPLE_CHARACTERS
from common.query import masking, tree
from common.query.cost import TimeBudget
from common.query.dimensions import PATTERN
from common.query.table.plan import COARSE_BITS, ID, TIME, Constant, Formula, Math, Value, Where
from nodes.query import dimensions, filters, quantities
from nodes.query.extraction import ExtractedBatch
from nodes.query.grouping import plain
from nodes.query.parsing_terms import RELATIONS
from nodes.storage.batch import Batch, MessageBatch

POSITION_CHARACTERS = 36  # those of an id
FINE_BITS = 53 - COARSE_BITS  # the last bits of a float, which an approximate percentile ignores

_READERS = {
    "": quantities.numbers,
    "seconds": quantities.seconds,
    "bytes": quantities.sizes,
    "length": quantities.lengths,
}
_OPERATORS: dict[str, Callable[..., pa.Array]] = {
    "+": pc.add,
    "-": pc.subtract,
    "*": pc.multiply,
    "/": pc.divide,
    "%": pc.remainder,
    "abs": pc.abs,
    "floor": pc.floor,
    "ceil": pc.ceil,
    "round": functools.partial(pc.round, round_mode="half_towards_infinity"),
    "coarse": lambda numbers: pc.bit_wise_and(numbers.view(pa.int64()), -1 << FINE_BITS).view(pa.float64()),
}
_ZERO = pa.scalar(0.0, pa.float64())


class Remarks:
    """What an answer says about its columns.

    Attributes:
        skipped, examples: the number of values that could not be read for each column, and the first of them.
        rounded: the columns that have read a number from 2**53 on, where floats cannot tell integers apart.
    """

    def __init__(self) -> None:
        self.skipped, self.examples, self.rounded = Counter[str](), dict[str, str](), set[str]()

    def add(self, later: "Remarks") -> None:
        self.skipped += later.skipped
        self.examples = later.examples | self.examples
        self.rounded |= later.rounded


class Rows:
    """Consecutive rows of a table, of which the first has the index `start`."""

    def __init__(self, columns: Mapping[str, pa.Array], budget: TimeBudget, start: int = 0) -> None:
        self.columns, self.remarks = dict(columns), Remarks()
        self._budget, self._start = budget, start
        self._numbers: dict[Value, pa.Array] = {}

    def __len__(self) -> int:
        return len(next(iter(self.columns.values())))

    def apply(self, stage: Math | Where) -> None:
        if isinstance(stage, Where):
            self._keep(self.meeting(stage.condition))
        else:
            unreadable = list[pa.Array]()
            self.columns[stage.name] = self._computed(stage.formula, stage.name, unreadable)
            if has_huge(self.columns[stage.name]):
                self.remarks.rounded.add(stage.name)
            if unreadable:
                self.remarks.skipped[stage.name] += functools.reduce(pc.or_, unreadable).true_count
        self._numbers.clear()

    def read(self, value: Value, column: str, wanted: pa.Array | None = None, *, as_numbers: bool = False) -> pa.Array:
        """The cells from which a column is made; null in the rows that are not `wanted`."""
        if not (as_numbers or value.unit):
            return only(self._cells(value.source), wanted)
        unreadable = list[pa.Array]()
        numbers = self._read_numbers(value, column, wanted, unreadable)
        self.remarks.skipped[column] += sum(mask.true_count for mask in unreadable)
        return numbers

    def meeting(self, condition: tree.Condition) -> pa.Array:
        """Whether each row meets a condition, without nulls."""
        match condition:
            case tree.Not(operand):
                return pc.invert(self.meeting(operand))
            case tree.And(operands):
                return functools.reduce(pc.and_, map(self.meeting, operands), filters.constant(len(self), value=True))
            case tree.Or(operands):
                return functools.reduce(pc.or_, map(self.meeting, operands), filters.constant(len(self), value=False))
        cells = self._cells(condition.subject)
        if isinstance(condition, tree.Compare) and cells.type == pa.float64():
            return RELATIONS[condition.relation](cells, float(condition.number)).fill_null(fill_value=False)
        if isinstance(condition, tree.IsNumber):
            return pc.is_in(texts_of(cells), pa.array(condition.spellings, pa.string()))
        column = _Column(str(condition.subject), texts_of(cells))
        return filters.Evaluator(column, None, self._budget, 0).evaluate(condition)

    def positions(self, indices: pa.Array) -> pa.Array:
        """For some rows, texts of POSITION_CHARACTERS that ascend with the rows of the whole input."""
        return pc.ascii_lpad(pc.add(indices, self._start).cast(pa.string()), POSITION_CHARACTERS, "0")

    def _cells(self, source: tree.Subject) -> pa.Array:
        return self.columns[str(source)]

    def _keep(self, mask: pa.Array) -> None:
        self.columns = {name: cells.filter(mask) for name, cells in self.columns.items()}

    def _computed(self, formula: Formula, column: str, unreadable: list[pa.Array]) -> pa.Array:
        if isinstance(formula, Value):
            return self._read_numbers(formula, column, None, unreadable)
        if isinstance(formula, Constant):
            return finite(pa.repeat(float(formula.number), len(self)))
        operands = [self._computed(operand, column, unreadable) for operand in formula.operands]
        if any(map(has_huge, operands)):
            self.remarks.rounded.add(column)
        if formula.operator in "/%":
            operands[1] = only(operands[1], pc.not_equal(operands[1], _ZERO))
        return finite(_OPERATORS[formula.operator](*operands))

    def _read_numbers(self, value: Value, column: str, wanted: pa.Array | None, unreadable: list[pa.Array]) -> pa.Array:
        """Appends to `unreadable` the mask of the wanted rows whose cell is skipped, if there are any."""
        cells = self._cells(value.source)
        if value not in self._numbers:
            self._numbers[value] = cells if cells.type == pa.float64() else finite(_READERS[value.unit](cells))
        numbers = only(self._numbers[value], wanted)
        if self._numbers[value].null_count > cells.null_count:
            is_skipped = pc.and_(only(cells, wanted).is_valid(), numbers.is_null())
            if is_skipped.true_count:
                unreadable.append(is_skipped)
                example = cells[is_skipped.index(value=True).as_py()].as_py()
                self.remarks.examples.setdefault(column, example[:EXAMPLE_CHARACTERS])
        if has_huge(numbers):
            self.remarks.rounded.add(column)
        return numbers


class MessageRows(Rows):
    """The messages of a batch for which a mask is true. `columns` has only the fields that Math has made."""

    def __init__(self, batch: Batch, mask: pa.Array, budget: TimeBudget) -> None:
        super().__init__({}, budget)
        self._batch, self._mask = batch, mask
        self._stored: dict[tree.Subject, pa.Array] = {}
        stored = batch.stored if isinstance(batch, ExtractedBatch) else batch
        self._evaluator = filters.Evaluator(stored, batch.index, budget, 0, fields=batch)  # keeps forms and levels

    def __len__(self) -> int:
        return int(self._mask.true_count)

    def meeting(self, condition: tree.Condition) -> pa.Array:
        if any(term.subject == TIME or term.subject in self.columns for term, _ in tree.terms(condition)):
            return super().meeting(condition)
        return self._selected(self._evaluator.evaluate(condition))

    def positions(self, indices: pa.Array) -> pa.Array:
        return self._batch.ids().take(pc.indices_nonzero(self._mask).take(indices))

    def _cells(self, source: tree.Subject) -> pa.Array:
        if source in self.columns:
            return super()._cells(source)
        if source not in self._stored:
            self._stored[source] = self._read_stored(source)
        return self._stored[source]

    def _read_stored(self, source: tree.Subject) -> pa.Array:
        if source == TIME:
            return self._selected(self._batch.times()).cast(pa.float64())
        if source == ID:
            return self._selected(self._batch.ids())
        if not isinstance(source, str):
            return self._batch.texts_where(self._mask)
        cells = dimensions.column(self._batch, source, self._mask)
        if source == PATTERN:
            return pa.array(map(masking.spelled, cells.dictionary.to_pylist()), pa.string()).take(cells.indices)
        return cells

    def _selected(self, column: pa.Array) -> pa.Array:
        return column.filter(self._mask) if self._mask.false_count else column

    def _keep(self, mask: pa.Array) -> None:
        super()._keep(mask)
        self._mask = pc.replace_with_mask(self._mask, self._mask, mask)
        self._stored.clear()


class _Column(MessageBatch):
    """One column as a batch, so that terms mean for cells what they mean for fields."""

    def __init__(self, name: str, cells: pa.Array) -> None:
        super().__init__(())
        self.columns, self._cells = [name], cells

    def __len__(self) -> int:
        return len(self._cells)

    def names(self) -> list[str]:
        return list(self.columns)

    def field(self, _name: str, /) -> pa.Array:
        return self._cells


def only(cells: pa.Array, wanted: pa.Array | None) -> pa.Array:
    """The cells, with null where a mask is false."""
    if wanted is None or not wanted.false_count:
        return cells
    if isinstance(cells, pa.DictionaryArray):
        return pa.DictionaryArray.from_arrays(only(cells.indices, wanted), cells.dictionary, safe=False)
    return pc.if_else(wanted, cells, pa.scalar(None, cells.type))


def finite(numbers: pa.Array) -> pa.Array:
    """The numbers as cells: null unless finite, and 0 for -0, which would be a group of its own."""
    return pc.add(only(numbers, pc.is_finite(numbers)), _ZERO)


def has_huge(numbers: pa.Array) -> bool:
    return bool((pc.max(pc.abs(numbers)).as_py() or 0) >= tree.EXACT_FLOATS)


def python_numbers(numbers: pa.Array) -> list[float | None]:
    """The numbers as an answer has them: whole ones are integers."""
    is_whole = pc.and_(pc.equal(pc.floor(numbers), numbers), pc.less(pc.abs(numbers), float(tree.EXACT_FLOATS)))
    integers: list[float | None] = only(numbers, is_whole).cast(pa.int64()).to_pylist()
    if not is_whole.false_count:
        return integers
    return [number if whole is None else whole for whole, number in zip(integers, numbers.to_pylist(), strict=True)]


def texts_of(cells: pa.Array) -> pa.Array:
    """The cells as plain strings."""
    if cells.type != pa.float64():
        return plain(cells)
    distinct = cells.dictionary_encode()
    return pa.array(list(map(repr, python_numbers(distinct.dictionary))), pa.string()).take(distinct.indices)
