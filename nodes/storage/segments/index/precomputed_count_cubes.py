"""Builds cubes: precomputed message counts from which a chart or a count by field is answered without reading rows.

A cube counts the messages of one part of a file by time, level, and the values of fields that have few distinct ones.
For example, it may say that the minute 12:03 has 41 messages with the level `error` and `service=api`. There is one
cube without a field, one for each field, and a *joint* one for as many fields together as stays small.

A cube divides the time of its part into *cells*, which are intervals of equal length, the *grain*. A *combination* is a
cell, a level and a value of each of the cube's fields. A cube lists only the combinations that have messages.
"""

import bisect
import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index.stored_format import Cube

MINUTE_MS = 60_000
GRAINS_MS = (MINUTE_MS, 300_000, 900_000, 3_600_000, 86_400_000, 2**62)  # usual steps are multiples of these
MOST_CELLS = 64
MOST_VALUES = 255  # The code of a field's value is one byte, and one code stands for an absent value.
MOST_VALUE_BYTES = 16_000  # A field whose distinct values are larger together gets no cube.
MOST_FIELDS = 24  # At most this many fields get a cube.
JOINT_FIELDS = 10  # The joint cube has at most this many fields.
# A cube may have so many combinations, or one for so many rows. A larger one would be no faster than a scan.
FEW_COMBINATIONS, ROWS_PER_COMBINATION = 64, 16
MOST_KEYS = 2**31  # limit on the combinations that a 32-bit key can tell apart


class _Combinations(NamedTuple):
    """A division of some rows into combinations.

    Attributes:
        numbers: for each row, the number of its combination. They are numbered in the order of their first rows.
        size: how many combinations there are.
    """

    numbers: pa.Array
    size: int

    def divided(self, *columns: pa.Array) -> "_Combinations":
        """Split these combinations further, so that the rows of each also agree in all of `columns`.

        The columns are dictionary arrays. The combination numbers [0, 0, 0, 1] and the values [a, b, a, a], for
        example, give [0, 1, 0, 2].
        """
        # Give each row a key in which each column is one more digit, with the number of its values as the base.
        keys = self.numbers
        key_count = self.size
        for column in columns:
            radix = len(column.dictionary)
            if column.null_count:
                radix += 1  # Null has a code of its own.
            if key_count * radix > MOST_KEYS:  # The keys would overflow. Renumber them, which skips the unused ones.
                keys, key_count = _numbered(keys)
            if radix > 1:
                keys = pc.add(pc.multiply(keys, pa.scalar(radix, pa.int32())), _codes(column))
                key_count *= radix
        return self if keys is self.numbers else _numbered(keys)

    def rows(self) -> pa.Array:
        """Return one row of each combination."""
        return pc.inverse_permutation(self.numbers, max_index=self.size - 1, output_type=pa.int32())

    def totals(self, weights: pa.Array) -> pa.Array:
        """Return the sum of the weights of each combination's rows."""
        # With the rows sorted by combination, a total is the difference between two running sums.
        order = pc.array_sort_indices(self.numbers)
        last_rows = _Combinations(self.numbers.take(order), self.size).rows()
        sums = pc.cumulative_sum(weights.take(order)).take(last_rows)
        return pa.concat_arrays([sums[:1], pc.subtract(sums[1:], sums[:-1])])


def build(
    ids: pa.ChunkedArray, times: pa.Array, levels: pa.Array, fields: Mapping[str, pa.Array], rest: Callable[[], None]
) -> list[tuple[list[str], Cube]]:
    """Count the messages of one part of a file in advance, so that charts and counts by field need not read its rows.

    Each *cube* has a count for each *combination* of a time interval (a *cell*), a level, and the values of some
    fields, such as "12:03, error, service=api: 41". Returns (field names, cube) pairs, the smallest first: one cube
    without a field, one for each field with few values, and a *joint* one for several fields.

    Args:
        ids: of the messages, ascending.
        times: of the messages, in milliseconds.
        levels: a dictionary array.
        fields: a dictionary array for each field.
        rest: is called between steps, so that the caller can pause this background work.
    """
    # Choose the fields with the fewest values.
    few_valued = [
        name
        for name, column in fields.items()
        if len(column.dictionary) <= MOST_VALUES and column.dictionary.nbytes <= MOST_VALUE_BYTES
    ]
    names = sorted(few_valued, key=lambda name: len(fields[name].dictionary))[:MOST_FIELDS]
    most_combinations = max(FEW_COMBINATIONS, len(times) // ROWS_PER_COMBINATION)

    # Divide the rows into cells, and expand those ranges into the cell number of each row: ends [2, 3] give [0, 0, 1].
    cells = _cells(times)
    cell_bounds_ms = [(times[cell.start].as_py(), times[cell.stop - 1].as_py()) for cell in cells]
    cell_ends = pa.array([cell.stop for cell in cells], pa.int32())
    cell_numbers = pa.arange(0, len(cells)).cast(pa.int32())
    cell_of_row = pc.run_end_decode(pa.RunEndEncodedArray.from_arrays(cell_ends, cell_numbers))

    # Rows that agree in everything are replaced by one example, whose weight is their number. All cubes are then
    # computed from the examples, which are usually far fewer than the rows.
    finest = _Combinations(cell_of_row, len(cells)).divided(levels, *(fields[name] for name in names))
    weights = finest.numbers.value_counts().field("counts")  # in the order of the combinations' numbers
    # Messages exactly on a whole minute are also counted separately, because a query may put them in either interval.
    examples_on_minute = finest.numbers.take(_rows_on_minute(ids, times, cells))
    example_rows = finest.rows()
    example_cells = cell_of_row.take(example_rows)
    example_levels = levels.take(example_rows)
    example_fields = {name: fields[name].take(example_rows) for name in names}
    next_cell_numbers = pa.arange(1, len(cells) + 1).cast(pa.int32())
    rest()

    def cube_of(combinations: _Combinations, field_names: Sequence[str]) -> Cube:
        """Make the cube for these fields, given the combinations into which they divide the example rows."""
        columns = [example_levels, *(example_fields[name] for name in field_names)]
        examples = combinations.rows()
        # Combinations are in the order of their cells, so those of a cell stop where those of the next one start.
        stops = pc.search_sorted(example_cells.take(examples), next_cell_numbers).to_pylist()
        return Cube(
            cells=[(first_ms, last_ms, stop) for (first_ms, last_ms), stop in zip(cell_bounds_ms, stops, strict=True)],
            values=[column.dictionary.to_pylist() for column in columns],
            codes=[bytes(_codes(column).take(examples).to_pylist()) for column in columns],
            counts=combinations.totals(weights).to_pylist(),
            on_minute=dict(Counter(combinations.numbers.take(examples_on_minute).to_pylist())),
        )

    # Make the cube without a field, and then one for each field that stays small. The joint cube takes each such field
    # too, as long as it stays small itself.
    by_level = _Combinations(example_cells, len(cells)).divided(example_levels)
    cubes: list[tuple[list[str], Cube]] = [([], cube_of(by_level, []))]
    joint = by_level
    joint_names: list[str] = []
    for name, column in example_fields.items():  # The field with the fewest values comes first.
        by_field = by_level.divided(column)
        if by_field.size <= most_combinations:
            cubes.append(([name], cube_of(by_field, [name])))
            if len(joint_names) < JOINT_FIELDS:
                wider = joint.divided(column)
                if wider.size <= most_combinations:
                    joint = wider
                    joint_names.append(name)
        rest()
    if len(joint_names) > 1:  # With one field, it would repeat that field's cube.
        cubes.append((joint_names, cube_of(joint, joint_names)))
    return cubes


def lack_fraction(ids: pa.Array) -> pa.Array:
    """Return whether the time of each id is a whole millisecond; see `common.ids.time_ns`."""
    return pc.less_equal(pc.binary_slice(ids.cast(pa.binary()), 14, 18), b"7000")


def _cells(times: pa.Array) -> list[range]:
    """Divide ascending times into at most MOST_CELLS intervals, and return the range of rows in each non-empty one.

    It tries the interval lengths in GRAINS_MS, shortest first, until the intervals are few enough.
    """
    # View Arrow's buffer as 64-bit integers, so that `bisect` can search it without a copy.
    times_ms = memoryview(times.buffers()[1]).cast("q")[times.offset : times.offset + len(times)]
    for grain_ms in GRAINS_MS:
        starts = [0]
        while starts[-1] < len(times) and len(starts) <= MOST_CELLS:
            # The next cell begins at the first row at or after the next multiple of the grain.
            end_ms = (times_ms[starts[-1]] // grain_ms + 1) * grain_ms
            starts.append(bisect.bisect_left(times_ms, end_ms, starts[-1] + 1))
        if starts[-1] == len(times):
            break
    return list(itertools.starmap(range, itertools.pairwise(starts)))


def _rows_on_minute(ids: pa.ChunkedArray, times: pa.Array, cells: Sequence[range]) -> pa.Array:
    """Return the rows whose time is exactly the whole minute at which their cell (an interval of time) starts.

    A query may count such a message, as one at 12:03:00.000000, in the interval that begins there or in the one that
    ends there. So a cube counts them separately.
    """
    rows_by_cell = [pa.array([], pa.int64())]
    for cell in cells:
        if (first := times[cell.start]).as_py() % MINUTE_MS == 0:
            # Take the rows of that first millisecond, but not those whose ids have a fraction of a millisecond.
            stop = pc.search_sorted(times, first, side="right").as_py()
            rows_by_cell.append(
                pa.arange(cell.start, stop).filter(lack_fraction(ids[cell.start : stop].combine_chunks()))
            )
    return pa.concat_arrays(rows_by_cell)


def _numbered(keys: pa.Array) -> _Combinations:
    encoded = keys.dictionary_encode()
    return _Combinations(encoded.indices, len(encoded.dictionary))


def _codes(column: pa.Array) -> pa.Array:
    """Return the indices of a dictionary array, with one beyond its values for null."""
    if not column.null_count:
        return column.indices
    return column.indices.fill_null(pa.scalar(len(column.dictionary), column.indices.type))
