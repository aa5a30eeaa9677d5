"""General helpers for the Arrow columns that queries compute on, many of them faster forms of Arrow's own functions.

A text column holds strings, which may be dictionary-encoded. Numbers and times are finite 64-bit floats. A *cell* is
one value of a column, and null means that it is absent. A *mask* is a boolean column that selects rows.
"""

import functools
from collections.abc import Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import number_and_unit_parsing, strings
from common.query.conditions.condition_tree import EXACT_FLOATS
from common.query.pipelines.column_types import Kind, SortKey
from common.query.values.number_and_unit_parsing import BLANKS

FEW_NUMBERS = 500  # Python converts so many in less time than several calls of Arrow take.
# A stage takes at most this much at once, because parsing numbers holds the interpreter lock.
SLICE_ROWS, SLICE_BYTES = 32_768, 4_000_000

_ZERO = pa.scalar(0.0, pa.float64())
_ROWS = pa.arange(0, 65_536).view(pa.uint64())  # A part has at most so many by default.


def type_of(kind: Kind) -> pa.DataType:
    return pa.string() if kind is Kind.TEXT else pa.float64()


@functools.lru_cache(maxsize=32)
def constant(length: int, *, value: bool) -> pa.Array:
    """A mask that has one value in all rows."""
    bits = (b"\xff" if value else b"\0") * (length // 8 + 1)
    return pa.Array.from_buffers(pa.bool_(), length, [None, pa.py_buffer(bits)])


def true_or_null(length: int, mask: pa.Array | None) -> pa.Array:
    """Return a boolean column that is true where `mask` is true, and null elsewhere. Without a mask, all are true.

    Nothing is copied: the mask's bits serve both as the values and as the validity bitmap.
    """
    everywhere = constant(length, value=True)
    if mask is None:
        return everywhere
    bits = mask.buffers()[1]
    return pa.Array.from_buffers(pa.bool_(), length, [bits, bits], offset=mask.offset)


def has_one_value(column: pa.Array) -> bool:
    """True if a dictionary shows that all rows have the same value, as for the service of a run."""
    if not isinstance(column, pa.DictionaryArray) or column.null_count:
        return False
    return len(column.dictionary) == 1 and not column.dictionary.null_count


def plain(column: pa.Array) -> pa.Array:
    """A column without dictionary encoding."""
    return column.cast(column.type.value_type) if pa.types.is_dictionary(column.type) else column


def widened(array: pa.Array) -> pa.Array:
    """An array whose dictionary indices, if it has any, are int32, so that callers can compute with them."""
    if not isinstance(array, pa.DictionaryArray) or array.type.index_type == pa.int32():
        return array
    return pa.DictionaryArray.from_arrays(array.indices.cast(pa.int32(), safe=False), array.dictionary, safe=False)


def looked_up(values: pa.Array, indices: pa.Array) -> pa.Array:
    """Return `values.take(indices)` for booleans or numbers, but about four times as fast if some indices are null.

    It takes the values as if no index were null, and then copies the nulls of `indices` to the result.
    """
    if not indices.null_count or values.null_count:
        return values.take(indices)

    # An Arrow array has two buffers: a bitmap of its valid cells, and the data. Dropping the bitmap copies nothing.
    unmasked = pa.Array.from_buffers(indices.type, len(indices), [None, indices.buffers()[1]], offset=indices.offset)
    try:
        taken = values.take(unmasked)
    except pa.ArrowIndexError:  # A null usually hides the index 0, but Arrow does not promise that.
        return values.take(indices)
    validity = pa.concat_arrays([indices.is_valid()]).buffers()[1]  # The copy has no offset.
    return pa.Array.from_buffers(values.type, len(indices), [validity, taken.buffers()[1]])


def true_rows(mask: pa.Array) -> pa.Array:
    """`pc.indices_nonzero`, which takes up to five times as long as a filter."""
    return _ROWS[: len(mask)].filter(mask) if len(mask) <= len(_ROWS) else pc.indices_nonzero(mask)


def only(cells: pa.Array, wanted: pa.Array | None) -> pa.Array:
    """Return `cells` with null in each row where the mask `wanted` is false. Without a mask, nothing changes."""
    if wanted is None or not wanted.false_count:
        return cells
    if isinstance(cells, pa.DictionaryArray):
        return pa.DictionaryArray.from_arrays(only(cells.indices, wanted), cells.dictionary, safe=False)
    return pc.if_else(wanted, cells, pa.scalar(None, cells.type))


def finite(numbers: pa.Array) -> pa.Array:
    """The numbers as cells: null unless finite, and 0 for -0, which would be a group of its own."""
    return pc.add(only(numbers, pc.is_finite(numbers)), _ZERO)


def reaches(numbers: pa.Array, bound: float) -> bool:
    """True if any number is at least so far from zero. Comparing is several times as fast as Arrow's `max`."""
    return bool(pc.any(pc.greater_equal(pc.abs(numbers), pa.scalar(float(bound), pa.float64()))).as_py())


def has_huge(cells: pa.Array) -> bool:
    """True if a column has a number at which floats cannot tell integers apart."""
    return bool(cells.type == pa.float64()) and reaches(cells, EXACT_FLOATS)


def python_numbers(numbers: pa.Array) -> list[float | None]:
    """Convert a column of floats to a list for a response, in which whole numbers are ints and nulls are None."""
    if len(numbers) <= FEW_NUMBERS:
        return [
            int(number) if number is not None and number % 1 == 0 and abs(number) < EXACT_FLOATS else number
            for number in numbers.to_pylist()
        ]

    # For a long column, Arrow converts the whole numbers. The others are null there, and are taken from the floats.
    is_whole = pc.and_(pc.equal(pc.floor(numbers), numbers), pc.less(pc.abs(numbers), float(EXACT_FLOATS)))
    integers: list[float | None] = only(numbers, is_whole).cast(pa.int64()).to_pylist()
    if not is_whole.false_count:
        return integers
    return [number if whole is None else whole for whole, number in zip(integers, numbers.to_pylist(), strict=True)]


def as_texts(cells: pa.Array) -> pa.Array:
    """Convert a column of numbers to texts, spelled as in a response. Any other column is returned unchanged."""
    if cells.type != pa.float64():
        return cells
    distinct = cells.dictionary_encode()
    spellings = pa.array(list(map(repr, python_numbers(distinct.dictionary))), pa.string())
    return pa.DictionaryArray.from_arrays(distinct.indices, spellings, safe=False)


def slices(table: pa.Table) -> Iterator[pa.RecordBatch]:
    """The rows of a table, in batches that one step of work can take."""
    rows = 1 + SLICE_BYTES * len(table) // (1 + table.nbytes)
    return filter(len, table.to_batches(min(rows, SLICE_ROWS)))


def sortable(table: pa.Table, keys: Sequence[SortKey]) -> tuple[pa.Table, list[tuple[str, str]]]:
    """Prepare a table for Arrow's sort, so that texts which spell numbers are ordered numerically, before other texts.

    For each such key it appends a helper column with the parsed numbers, and sorts by that first.

    Returns: the table, whose columns are renamed to "0", "1" and so on, and Arrow's (column, direction) sort keys.
    """
    all_columns = table.columns
    order = []
    for key in keys:
        direction = "descending" if key.descending else "ascending"
        numbers = _numeric_sort_column(table, key.column)
        if numbers is not None:
            order.append((str(len(all_columns)), direction))
            all_columns.append(numbers)
        order.append((str(table.column_names.index(key.column)), direction))
    names = [str(index) for index in range(len(all_columns))]
    return pa.table(all_columns, names=names), order


def _numeric_sort_column(table: pa.Table, name: str) -> pa.ChunkedArray | None:
    """Return a text column as numbers, so that "9" can be sorted before "10".

    The result is None if the column is not text, or if none of its texts is a number.
    """
    cells = table[name]
    if cells.type != pa.string() or cells.null_count == len(cells):
        return None
    numbers = pa.chunked_array([spelled_numbers(batch[0]) for batch in slices(table.select([name]))])
    if numbers.null_count == len(numbers):
        return None
    # Texts that are not numbers get infinity, so they rank above all numbers. Absent cells stay null.
    return pc.if_else(cells.is_valid(), numbers.fill_null(float("inf")), numbers)


def spelled_numbers(texts: pa.Array) -> pa.Array:
    """Parse each text as a number. The result is null for a text that is not a finite number."""
    if isinstance(texts, pa.DictionaryArray):
        return finite(number_and_unit_parsing.numbers(texts))
    # Rule out most texts cheaply. Trimming the characters of a number leaves "", or a colour code that starts with ESC.
    # Both sort before a space, and ordinary text does not.
    may_be_number = pc.less(pc.ascii_ltrim(texts, BLANKS + "+-.0123456789eE"), " ").fill_null(fill_value=False)
    if not may_be_number.true_count:
        return pa.nulls(len(texts), pa.float64())
    return finite(number_and_unit_parsing.numbers(only(texts, may_be_number)))


def compact(column: pa.Array) -> pa.Array:
    """A dictionary array whose dictionary is no longer than itself, so that a short slice is cheap to work on."""
    return column.dictionary_decode().dictionary_encode() if len(column.dictionary) > len(column) else column


def without_nulls(column: pa.Array, rows: pa.Array) -> pa.Array:
    """Return the non-null cells of a column, given their indexes in `rows`.

    If these strings are adjacent and fill the data buffer, the result shares that buffer instead of copying it.
    """
    if column.type != pa.string() or not len(rows):
        return column.take(rows)

    _validity, _offsets, data = column.buffers()
    bounds = strings.bounds(column)
    starts = bounds.take(rows)
    ends = bounds[1:].take(rows)
    are_adjacent = starts[1:] == ends[:-1]
    fill_buffer = are_adjacent and ends[-1].as_py() - starts[0].as_py() == data.size
    if not fill_buffer:
        return column.take(rows)

    _validity, offsets = pa.concat_arrays([starts, ends[-1:]]).buffers()
    return pa.Array.from_buffers(pa.string(), len(rows), [None, offsets, data])


def without_unused(column: pa.Array) -> pa.Array:
    """A column as a dictionary array without unused values."""
    column = column.dictionary_encode()
    used = column.indices.dictionary_encode()
    return pa.DictionaryArray.from_arrays(used.indices, column.dictionary.take(used.dictionary), safe=False)
