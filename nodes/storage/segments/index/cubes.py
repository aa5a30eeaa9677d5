"""Builds cubes: the counts of a part by time, level, and the values of fields that have few.

There is one cube without a field, one for each field, and one for as many fields together as stays small.
"""

import itertools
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


class _Combinations(NamedTuple):
    """The number of each row's combination, in the order of their first rows, and how many there are."""

    numbers: pa.Array
    size: int

    def divided(self, codes: pa.Array) -> "_Combinations":
        encoded = pc.add(pc.multiply(self.numbers, pa.scalar(256, pa.int32())), codes).dictionary_encode()
        return _Combinations(encoded.indices, len(encoded.dictionary))


def build(
    ids: pa.ChunkedArray, times: pa.Array, levels: pa.Array, fields: Mapping[str, pa.Array], rest: Callable[[], None]
) -> list[tuple[list[str], Cube]]:
    """(field names, cube) pairs, the smallest first. `ids` and `times` ascend; other columns are dictionaries."""
    cells = next(filter(lambda cells: len(cells.dictionary) <= MOST_CELLS, map(_cells(times), GRAINS_MS)))
    starts = pc.search_sorted(cells.indices, pa.arange(0, len(cells.dictionary) + 1).cast(pa.int32())).to_pylist()
    bounds = [(times[start].as_py(), times[stop - 1].as_py(), stop) for start, stop in itertools.pairwise(starts)]
    firsts = times.take(starts[:-1]).take(cells.indices)
    is_minute = pc.equal(times, pc.multiply(pc.divide(times, MINUTE_MS), MINUTE_MS))
    candidates = pc.indices_nonzero(pc.and_(pc.equal(times, firsts), is_minute))
    rows_on_minute = candidates.filter(lack_fraction(ids.take(candidates).combine_chunks()))

    def cube(combinations: _Combinations, columns: Sequence[pa.Array]) -> Cube:
        counts = combinations.numbers.value_counts().field("counts")  # in the order of first occurrence
        rows = pc.inverse_permutation(combinations.numbers, max_index=combinations.size - 1, output_type=pa.int32())
        stops = pc.search_sorted(cells.indices.take(rows), pa.arange(1, len(bounds) + 1).cast(pa.int32())).to_pylist()
        on_minute = combinations.numbers.take(rows_on_minute).value_counts()
        return Cube(
            cells=[(first_ms, last_ms, stop) for (first_ms, last_ms, _), stop in zip(bounds, stops, strict=True)],
            values=[column.dictionary.to_pylist() for column in columns],
            codes=[_codes(column.take(rows)).cast(pa.uint8()).buffers()[1].to_pybytes() for column in columns],
            counts=counts.to_pylist(),
            on_minute=dict(zip(*(column.to_pylist() for column in on_minute.flatten()), strict=True)),
        )

    limit = max(FEW_COMBINATIONS, len(times) // ROWS_PER_COMBINATION)
    joint = plain = _Combinations(cells.indices, len(bounds)).divided(_codes(levels))
    built, joint_names = [(list[str](), cube(plain, [levels]))], list[str]()
    few_valued = [
        name
        for name, column in fields.items()
        if len(column.dictionary) <= MOST_VALUES and column.dictionary.nbytes <= MOST_VALUE_BYTES
    ]
    for name in sorted(few_valued, key=lambda name: len(fields[name].dictionary))[:MOST_FIELDS]:
        codes = _codes(fields[name])
        if (single := plain.divided(codes)).size <= limit:
            built.append(([name], cube(single, [levels, fields[name]])))
            if len(joint_names) < JOINT_FIELDS and (wider := joint.divided(codes)).size <= limit:
                joint, joint_names = wider, [*joint_names, name]
        rest()
    if len(joint_names) > 1:
        built.append((joint_names, cube(joint, [levels, *map(fields.__getitem__, joint_names)])))
    return built


def lack_fraction(ids: pa.Array) -> pa.Array:
    """Whether the time of each id is a whole millisecond; see `common.ids.time_ns`."""
    return pc.less_equal(pc.binary_slice(ids.cast(pa.binary()), 14, 18), b"7000")


def _cells(times: pa.Array) -> Callable[[int], pa.Array]:
    return lambda grain_ms: pc.divide(times, grain_ms).dictionary_encode()


def _codes(column: pa.Array) -> pa.Array:
    return column.indices.fill_null(len(column.dictionary))
