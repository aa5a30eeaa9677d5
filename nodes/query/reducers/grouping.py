"""Groups rows with Arrow's hash aggregation, for tables and counts.

A batch is reduced to a *partial*: a table of keys and states, in which a key may repeat. Merging states gives states of
the same form, so a merged table is a partial too.
"""

import functools
import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import plain
from common.query.functions.base import Groups, State
from nodes.query.reducers.shards import Shards
from nodes.query.resources import threads
from nodes.query.resources.spill import Workspace, release_spilled_pages
from nodes.query.shortcuts import repeats

GROUPS = 3_000_000  # limit on the groups of one Grouping
STATE_BYTES = 600_000_000  # limit on the merged partials of one query, in memory or on the disk
WAITING_ROWS, WAITING_PARTIALS = 1_000_000, 2_000  # fewer are not merged before the end
SAMPLE_ROWS = 1_024  # tell whether grouping a batch is worth it
PARTITIONS = 16  # of many groups: their hash tables are smaller, and are built in parallel; a power of two
UNIQUE_CHECK_ROWS = 20_000  # a shorter table is merged without looking for its unique keys first
PARTITIONED_ROWS = 100_000  # the size of a slice for one thread; a shorter table is not partitioned


class CustomMerge(NamedTuple):
    """Merges all states whose names have a prefix together, as `StateAggregate.merge` does. It sees no prefix."""

    prefix: str
    merge: Callable[[State, Groups], State]


Merges = Mapping[str, str | CustomMerge]  # for each state, "sum", "min" or "max", or its own way
Order = Sequence[tuple[str, str]]  # sort keys, as Arrow takes them

_ONES = pa.repeat(pa.scalar(1, pa.int64()), 65_536)  # shared by the partials that are not grouped


class Grouping:
    """Collects and merges partials. A partial may lack some states.

    Attributes:
        rows, nbytes: of all partials.
        groups: the number of rows after the last merge.
    """

    def __init__(self, keys: Sequence[str], merges: Merges, workspace: Workspace) -> None:
        self.keys, self.merges = list(keys), merges
        self._workspace = workspace
        self.rows = self.nbytes = self.groups = 0
        self._partials: list[pa.Table] = []
        self._shards: Shards | None = None  # if set, the first partial is a view of them

    def add(self, partial: pa.Table) -> None:
        self._partials.append(self._workspace.keep(partial))
        self.rows += len(partial)
        self.nbytes += partial.nbytes
        may_exceed = self.rows > max(GROUPS, self.groups + WAITING_ROWS)
        if may_exceed or len(self._partials) > WAITING_PARTIALS:
            self.merged()

    def spill(self) -> None:
        """Move the partials to the disk; raises TableLimitError if it is full."""
        for number, partial in enumerate(self._partials):
            if number == 0 and self._shards:
                self._partials[number] = self._shards.spill()
            else:
                self._partials[number] = self._workspace.spilled(partial)

    def exceeds(self, groups: int) -> bool:
        """True if it has more than a small number of groups. The first rows mostly tell."""
        if self.rows <= groups:
            return False
        first = pa.concat_tables(self._partials, promote_options="default")[: 4 * groups]
        return len(grouped(first, self.keys, {})) > groups or len(self.merged()) > groups

    def merged(self) -> pa.Table:
        """One row for each group, in any order. It needs at least one partial."""
        is_large = self.nbytes > self._workspace.memory.merged_bytes or self.rows > GROUPS
        if self.rows > self.groups and (self._shards or is_large):  # slower, but it needs little more memory
            self._merge_in_shards()
        table = self._merge_partials()
        self._partials = [table]
        self.rows = self.groups = len(table)
        self.nbytes = table.nbytes
        return table

    def _merge_partials(self) -> pa.Table:
        """Empty the list of partials into one table. A sample of many rows tells which way is the fastest."""
        table = pa.concat_tables(self._partials, promote_options="default")
        self._partials = []
        if self.rows == self.groups:  # Nothing has been added since the last merge.
            return table
        merge = functools.partial(grouped, keys=self.keys, merges=self.merges)
        texts = [key for key in self.keys if table[key].type == pa.string()]
        if not texts or len(table) < UNIQUE_CHECK_ROWS:
            return merge(table)
        sample = repeats.sample_of(table.select(self.keys))
        if len(merge(sample)) < repeats.DISTINCT_SHARE * len(sample):  # so few groups fit into the processor's cache
            return merge(table)

        # There are many groups. If most keys are provably unique, as ids are, only the other rows are grouped.
        may_repeat = repeats.candidates(table, sample.select(texts))
        if may_repeat is not None:
            groups = merge(table.filter(may_repeat))
            is_unique = len(groups) == may_repeat.true_count
            return table if is_unique else pa.concat_tables([groups, table.filter(pc.invert(may_repeat))])
        if len(table) < PARTITIONED_ROWS:
            return merge(table)

        # Threads divide each slice into partitions by key, and then group each partition, joined from all slices.
        slices = slices_of(table)
        del table  # Each copy of the rows is freed as soon as the next one exists.
        slices = threads.each(functools.partial(_partitions, texts=texts), slices)
        return pa.concat_tables(threads.each(merge, map(pa.Table.from_batches, zip(*slices, strict=True))))

    def _merge_in_shards(self) -> None:
        if self._shards:
            del self._partials[0]
        else:
            merge = functools.partial(grouped, keys=self.keys, merges=self.merges)
            self._shards = Shards(self.keys, merge, self._workspace)
        self._partials = [self._shards.absorb(self._partials)]
        self.rows = self.groups = len(self._partials[0])


def grouped(table: pa.Table, keys: Sequence[str], merges: Merges) -> pa.Table:
    """One row for each key, with those of the states that the table has."""
    states = [name for name in table.column_names if name in merges]
    # Arrow merges the simple states itself. Of a state with a custom merge, it only lists the cells of each group.
    kernels = [(name, "list" if isinstance(merges[name], CustomMerge) else merges[name]) for name in states]
    groups = table.group_by(keys, use_threads=False).aggregate(kernels).rename_columns([*keys, *states])
    custom_merges = [merge for merge in map(merges.get, states) if isinstance(merge, CustomMerge)]
    for custom in dict.fromkeys(custom_merges):  # Several states may share one merge.
        lists = {name: groups[name].combine_chunks() for name in states if merges[name] == custom}
        cells = {name.removeprefix(custom.prefix): column.flatten() for name, column in lists.items()}
        group_of_cell = pc.list_parent_indices(next(iter(lists.values())))  # It is the same for all these states.
        for short_name, merged in custom.merge(cells, Groups(group_of_cell)).items():
            name = custom.prefix + short_name
            groups = groups.set_column(groups.column_names.index(name), name, merged)
    return groups


def partial_of(keys: Mapping[str, pa.Array], states: Mapping[str, pa.Array], merges: Merges) -> pa.Table:
    """The partial of some rows, without dictionaries. A state of booleans counts the true ones; null stands for 0.

    Arrow groups by one integer three times as fast as by two columns, and counts it ten times as fast. So the keys of
    a row become one code. Rows that nearly all differ are left for the merge.
    """
    if any(map(_is_diverse, keys.values())):
        return _ungrouped(keys, states)
    columns = {name: column.dictionary_encode() for name, column in keys.items()}
    if math.prod(len(column.dictionary) + 1 for column in columns.values()) >= 2**63:  # The codes would overflow.
        return grouped(_ungrouped(keys, states), list(keys), merges)
    has_custom_merge = any(isinstance(merges[name], CustomMerge) for name in states)
    if all(map(_is_constant, columns.values())) and not has_custom_merge:  # as for the service of a run
        cells = [plain(column[:1]) for column in columns.values()]
        cells += [_total(state, str(merges[name])) for name, state in states.items()]
        return pa.table(cells, names=[*keys, *states])
    codes = _codes(list(columns.values()))
    if not states:
        distinct, totals = codes.unique(), []
    elif all(state.type == pa.bool_() and merges[name] == "sum" for name, state in states.items()):
        # All states are counts, so the codes need only be counted.
        distinct, sizes = codes.value_counts().flatten()
        totals = [_counts(codes.filter(mask), distinct) if mask.false_count else sizes for mask in states.values()]
    else:
        distinct, *totals = grouped(_ungrouped({"code": codes}, states), ["code"], merges).columns
    return pa.table([*_decoded(distinct, list(columns.values())), *totals], names=[*keys, *states])


def first_rows(table: pa.Table, order: Order, limit: int) -> pa.Table:
    """The first rows in an order, with nulls last. The first rows of a sample rule out most others without a sort."""
    if not limit or not len(table):
        return table[:0]
    if len(table) > 8 * max(limit, SAMPLE_ROWS):
        length = max(limit, SAMPLE_ROWS // 8)
        sample = pa.Table.from_batches([batch[:length] for batch in table.to_batches(256 * length)])
        sample = sample[: max(length, len(table) // 8)].combine_chunks()
        last = pc.sort_indices(sample, order)[limit - 1].as_py()
        up_to_last = functools.partial(_up_to, bounds=sample.slice(last, 1), order=order)
        table = pa.concat_tables(threads.each(up_to_last, slices_of(table)))
    table = table.combine_chunks()
    return table.take(pc.sort_indices(table, order)[:limit])


def slices_of(table: pa.Table) -> list[pa.Table]:
    """A table in slices for threads."""
    return [table.slice(start, PARTITIONED_ROWS) for start in range(0, len(table), PARTITIONED_ROWS)]


def without_nulls(column: pa.Array, rows: pa.Array) -> pa.Array:
    """The valid cells of a column, given their `rows`. Texts that fill their buffer are not copied."""
    if column.type == pa.string() and len(rows):
        _, offsets, data = column.buffers()
        bounds = pa.Array.from_buffers(pa.int32(), len(column) + 1, [None, offsets], offset=column.offset)
        starts, ends = bounds.take(rows), bounds[1:].take(rows)
        if starts[1:] == ends[:-1] and ends[-1].as_py() - starts[0].as_py() == data.size:
            offsets = pa.concat_arrays([starts, ends[-1:]]).buffers()[1]
            return pa.Array.from_buffers(pa.string(), len(rows), [None, offsets, data])
    return column.take(rows)


def _up_to(table: pa.Table, bounds: pa.Table, order: Order) -> pa.Table:
    """The rows that do not follow the one row of `bounds` in an order."""
    # The comparison is built from the last sort key to the first: a later key only breaks a tie of an earlier one.
    is_before = pa.scalar(value=True)
    for name, direction in reversed(order):
        column, bound = table[name], bounds[name][0]
        if bound.is_valid and name == order[-1][0]:
            is_before = (pc.less_equal if direction == "ascending" else pc.greater_equal)(column, bound)
        elif bound.is_valid:
            precedes = (pc.less if direction == "ascending" else pc.greater)(column, bound)
            is_before = pc.or_kleene(precedes, pc.and_kleene(pc.equal(column, bound), is_before))
        else:  # Nulls come last, so every value precedes a null bound.
            is_before = pc.or_kleene(column.is_valid(), is_before)
    rows = table.filter(is_before)
    release_spilled_pages()
    return rows


def _ungrouped(keys: Mapping[str, pa.Array], states: Mapping[str, pa.Array]) -> pa.Table:
    return pa.table([*map(plain, keys.values()), *map(_as_numbers, states.values())], names=[*keys, *states])


def _as_numbers(state: pa.Array) -> pa.Array:
    if state.type != pa.bool_():
        return state
    return _ONES[: len(state)] if state.true_count == len(state) <= len(_ONES) else state.cast(pa.int64())


def _codes(columns: Sequence[pa.Array]) -> pa.Array:
    """For each row of some dictionary arrays, a number whose digits are its indices. The highest digit means null."""
    if len(columns) == 1:
        return columns[0].indices
    # Codes of 32 bits are counted and divided faster.
    kind = pa.int32() if math.prod(len(column.dictionary) + 1 for column in columns) < 2**31 else pa.int64()
    codes = None
    for column in [column for column in columns if len(column.dictionary)] or columns:  # nulls alone add no digit
        size, digits = len(column.dictionary), column.indices.cast(kind, safe=False)
        digits = digits.fill_null(size) if digits.null_count else digits
        codes = digits if codes is None else pc.add(pc.multiply(codes, pa.scalar(size + 1, kind)), digits)
    return codes


def _decoded(codes: pa.Array, columns: Sequence[pa.Array]) -> list[pa.Array]:
    """The values that some of the `_codes` of these columns stand for."""
    if len(columns) == 1:
        return [columns[0].dictionary.take(codes)]
    decoded = []
    for column in reversed(columns):
        values = column.dictionary
        base = pa.scalar(len(values) + 1, codes.type)
        if column.null_count:
            values = pa.concat_arrays([values, pa.nulls(1, values.type)])
        decoded.append(values.take(pc.remainder(codes, base)))
        codes = pc.divide(codes, base)
    return decoded[::-1]


def _counts(codes: pa.Array, distinct: pa.Array) -> pa.Array:
    """How often each of the distinct codes occurs; null for never."""
    present, counts = codes.value_counts().flatten()
    return counts.take(pc.index_in(distinct, present))


def _is_constant(column: pa.Array) -> bool:
    """True if a dictionary array has rows, and plainly the same cell in each."""
    has_one_value = len(column.dictionary) == 1 and not column.null_count
    return bool(len(column) and (has_one_value or column.null_count == len(column)))


def _total(state: pa.Array, kernel: str) -> pa.Array:
    """The state of all rows together, as one cell."""
    if state.type == pa.bool_() and kernel == "sum":
        return pa.array([state.true_count or None], pa.int64())
    return pa.repeat(pc.call_function(kernel, [_as_numbers(state)]), 1)


def _is_diverse(column: pa.Array) -> bool:
    if min(len(column), len(getattr(column, "dictionary", column))) < SAMPLE_ROWS:
        return False
    sample = (column.indices if isinstance(column, pa.DictionaryArray) else column)[:SAMPLE_ROWS]
    return len(sample.unique()) > 0.98 * SAMPLE_ROWS


def _partitions(table: pa.Table, texts: Sequence[str]) -> list[pa.RecordBatch]:
    """Divide rows by the last bytes of some columns. Arrow has no hash function; an uneven division is only slower."""
    (rows,) = table.combine_chunks().to_batches()
    total = functools.reduce(pc.add, (_last_bytes(rows[name]) for name in texts))
    numbers = pc.bit_wise_and(total, pa.scalar(PARTITIONS - 1, pa.uint8()))
    order = pc.sort_indices(numbers)
    starts = pc.search_sorted(numbers.take(order), pa.array(range(PARTITIONS + 1), pa.uint8())).to_pylist()
    rows = rows.take(order)
    return [rows[start:stop] for start, stop in itertools.pairwise(starts)]


def _last_bytes(texts: pa.Array) -> pa.Array:
    """The last byte of each text; 0 for an empty or absent one."""
    validity, offsets, data = texts.buffers()
    ends = pa.Array.from_buffers(pa.int32(), len(texts), [validity, offsets[4:]], offset=texts.offset)
    if not pc.min(lengths := pc.binary_length(texts)).as_py():
        ends = pc.if_else(pc.equal(lengths, 0), pa.scalar(None, pa.int32()), ends)
    content = pa.Array.from_buffers(pa.uint8(), data.size, [None, data])
    return content.take(pc.subtract(ends, pa.scalar(1, pa.int32()))).fill_null(0)
