"""Builds cubes: the counts of a part by time, level, and the values of fields that have few.

There is one cube without a field, one for each field, and one for as many fields together as stays small.
"""

import bisect
import itertools
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index.layout import Cube

MINUTE_MS = 60_000
GRAINS_MS = (MINUTE_MS, 300_000, 900_000, 3_600_000, 86_400_000, 2**62)  # usual steps are multiples of these
MOST_CELLS = 64
MOST_VALUES, MOST_VALUE_BYTES = 255, 16_000  # of a field; one more code stands for an absent value
MOST_FIELDS, JOINT_FIELDS = 24, 10  # limits on the fields with a cube, and on those of the joint one
# A cube may have so many combinations, or one for so many rows. A larger one would be no faster than a scan.
FEW_COMBINATIONS, ROWS_PER_COMBINATION = 64, 16
MOST_KEYS = 2**31  # limit on the combinations that a 32-bit key can tell apart


class _Combinations(NamedTuple):
    """The number of each row's combination, in the order of their first rows, and how many there are."""

    numbers: pa.Array
    size: int

    def divided(self, *columns: pa.Array) -> "_Combinations":
        """The combinations of these with the values of some dictionary arrays."""
        keys, key_count = self.numbers, self.size
        for column in columns:
            radix = len(column.dictionary)
            if column.null_count:
                radix += 1  # see `_codes`
            if key_count * radix > MOST_KEYS:
                keys, key_count = _numbered(keys)
            if radix > 1:
                keys = pc.add(pc.multiply(keys, pa.scalar(radix, pa.int32())), _codes(column))
                key_count *= radix
        return self if keys is self.numbers else _numbered(keys)

    def rows(self) -> pa.Array:
        """One row of each combination."""
        return pc.inverse_permutation(self.numbers, max_index=self.size - 1, output_type=pa.int32())

    def totals(self, weights: pa.Array) -> pa.Array:
        """The sum of the weights of each combination's rows."""
        order = pc.array_sort_indices(self.numbers)
        last_rows = _Combinations(self.numbers.take(order), self.size).rows()
        sums = pc.cumulative_sum(weights.take(order)).take(last_rows)
        return pa.concat_arrays([sums[:1], pc.subtract(sums[1:], sums[:-1])])


def build(
    ids: pa.ChunkedArray, times: pa.Array, levels: pa.Array, fields: Mapping[str, pa.Array], rest: Callable[[], None]
) -> list[tuple[list[str], Cube]]:
    """(field names, cube) pairs, the smallest first. `ids` and `times` ascend; other columns are dictionaries."""
    few_valued = [
        name
        for name, column in fields.items()
        if len(column.dictionary) <= MOST_VALUES and column.dictionary.nbytes <= MOST_VALUE_BYTES
    ]
    names = sorted(few_valued, key=lambda name: len(fields[name].dictionary))[:MOST_FIELDS]
    limit = max(FEW_COMBINATIONS, len(times) // ROWS_PER_COMBINATION)
    cells = _cells(times)
    ends = pa.array([cell.stop for cell in cells], pa.int32())
    cell_numbers = pc.run_end_decode(pa.RunEndEncodedArray.from_arrays(ends, pa.arange(0, len(cells)).cast(pa.int32())))

    # Rows that agree in everything are counted once. All cubes are then sums of those counts, which are mostly few.
    finest = _Combinations(cell_numbers, len(cells)).divided(levels, *(fields[name] for name in names))
    weights = finest.numbers.value_counts().field("counts")  # in the order of first occurrence
    on_minute = finest.numbers.take(_rows_on_minute(ids, times, cells))
    examples = finest.rows()
    cell_numbers, levels = cell_numbers.take(examples), levels.take(examples)
    fields = {name: fields[name].take(examples) for name in names}
    bounds = [(times[cell[0]].as_py(), times[cell[-1]].as_py()) for cell in cells]
    next_cells = pa.arange(1, len(cells) + 1).cast(pa.int32())
    rest()

    def cube(combinations: _Combinations, columns: Sequence[pa.Array]) -> Cube:
        rows = combinations.rows()
        stops = pc.search_sorted(cell_numbers.take(rows), next_cells).to_pylist()
        return Cube(
            cells=[(first_ms, last_ms, stop) for (first_ms, last_ms), stop in zip(bounds, stops, strict=True)],
            values=[column.dictionary.to_pylist() for column in columns],
            codes=[bytes(_codes(column).take(rows).to_pylist()) for column in columns],
            counts=combinations.totals(weights).to_pylist(),
            on_minute=dict(Counter(combinations.numbers.take(on_minute).to_pylist())),
        )

    joint = plain = _Combinations(cell_numbers, len(cells)).divided(levels)
    built, joint_names = [(list[str](), cube(plain, [levels]))], list[str]()
    for name, column in fields.items():
        if (single := plain.divided(column)).size <= limit:
            built.append(([name], cube(single, [levels, column])))
            if len(joint_names) < JOINT_FIELDS and (wider := joint.divided(column)).size <= limit:
                joint, joint_names = wider, [*joint_names, name]
        rest()
    if len(joint_names) > 1:
        built.append((joint_names, cube(joint, [levels, *map(fields.__getitem__, joint_names)])))
    return built


def lack_fraction(ids: pa.Array) -> pa.Array:
    """Whether the time of each id is a whole millisecond; see `common.ids.time_ns`."""
    return pc.less_equal(pc.binary_slice(ids.cast(pa.binary()), 14, 18), b"7000")


def _cells(times: pa.Array) -> list[range]:
    """The rows of each interval that has some, for the shortest grain at which there are at most MOST_CELLS."""
    times_ms = memoryview(times.buffers()[1]).cast("q")[times.offset : times.offset + len(times)]
    for grain_ms in GRAINS_MS:
        starts = [0]
        while starts[-1] < len(times) and len(starts) <= MOST_CELLS:
            end_ms = (times_ms[starts[-1]] // grain_ms + 1) * grain_ms
            starts.append(bisect.bisect_left(times_ms, end_ms, starts[-1] + 1))
        if starts[-1] == len(times):
            break
    return list(itertools.starmap(range, itertools.pairwise(starts)))


def _rows_on_minute(ids: pa.ChunkedArray, times: pa.Array, cells: Sequence[range]) -> pa.Array:
    """The rows that lie precisely on the first time of their interval, if that is a whole minute."""
    found = [pa.array([], pa.int64())]
    for cell in cells:
        if (first := times[cell.start]).as_py() % MINUTE_MS == 0:
            stop = pc.search_sorted(times, first, side="right").as_py()
            found.append(pa.arange(cell.start, stop).filter(lack_fraction(ids[cell.start : stop].combine_chunks())))
    return pa.concat_arrays(found)


def _numbered(keys: pa.Array) -> _Combinations:
    encoded = keys.dictionary_encode()
    return _Combinations(encoded.indices, len(encoded.dictionary))


def _codes(column: pa.Array) -> pa.Array:
    """The indices of a dictionary array, with one beyond its values for null."""
    if not column.null_count:
        return column.indices
    return column.indices.fill_null(pa.scalar(len(column.dictionary), column.indices.type))
