"""Implements GROUP BY for tables and counts with Arrow's hash aggregation.

Each batch is reduced to a *partial*: a table with key columns and *state* columns (running totals such as a count or a
maximum), in which a key may repeat. Merging states gives states of the same form, so a merged table is a partial too.
For example, the partials [(a, 2), (b, 1)] and [(a, 5)] of a count merge into [(a, 7), (b, 1)].
"""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import has_one_value, plain, without_nulls
from common.query.functions.base import Groups, State
from nodes.query.reducers.hash_partitions import Shards, drained
from nodes.query.resources.spill import Workspace, release_spilled_pages
from nodes.query.shortcut_hooks import hook

GROUPS = 3_000_000  # limit on the groups of one Grouping
STATE_BYTES = 600_000_000  # limit on the merged partials of one query, in memory or on the disk
WAITING_ROWS, WAITING_PARTIALS = 300_000, 2_000  # More are merged before the end.
SHARDED_GROUPS = 50_000  # The hash table of more groups would not fit into the processor's cache.
SHARDED_ROWS = 400_000  # Dividing fewer rows into shards takes longer than it saves.
SAMPLE_ROWS = 1_024  # tell whether grouping a batch is worth it
SLICE_ROWS = 100_000  # that one thread takes at once


class CustomMerge(NamedTuple):
    """Merges all states whose names have a prefix together, as `StateAggregate.merge` does. It sees no prefix."""

    prefix: str
    merge: Callable[[State, Groups], State]


Merges = Mapping[str, str | CustomMerge]  # for each state, "sum", "min" or "max", or its own way
Order = Sequence[tuple[str, str]]  # sort keys, as Arrow takes them

_ONES = pa.repeat(pa.scalar(1, pa.int64()), 65_536)  # shared by the partials that are not grouped


class Grouping:
    """Collects and merges partials. A partial may lack some states.

    A merge reads all groups again. So few groups are merged often, which keeps the state small. Many groups are kept in
    shards, and are merged only after GROUPS further rows. Either way, a row costs the same
    however many came before it.

    Attributes:
        rows, nbytes: of all partials.
        groups: the number of rows after the last merge.
    """

    def __init__(self, keys: Sequence[str], merges: Merges, workspace: Workspace) -> None:
        self.keys, self.merges = list(keys), merges
        self.workspace = workspace
        self.rows = self.nbytes = self.groups = 0
        self._partials: list[pa.Table] = []  # those that are not in the shards
        self._shards: Shards | None = None

    def add(self, partial: pa.Table) -> None:
        """Collect a partial (a table of groups with their running totals), and merge if too much is waiting."""
        self._partials.append(self.workspace.keep(partial))
        self.rows += len(partial)
        self.nbytes += partial.nbytes

        # Decide how many unmerged rows may wait. A merge reads all groups again, so with many groups it must be rare.
        if self.groups > SHARDED_GROUPS:
            most_waiting = GROUPS
        # Near `small_bytes`, merge sooner. A query over that size has to wait for other large ones.
        elif 2 * self.nbytes > self.workspace.memory.small_bytes:
            most_waiting = WAITING_ROWS // 3
        else:
            most_waiting = WAITING_ROWS
        if self.rows > self.groups + most_waiting or len(self._partials) > WAITING_PARTIALS:
            self.merged()

    def spill(self) -> None:
        """Move the partials to the disk; raises TableLimitError if it is full."""
        for number, partial in enumerate(self._partials):
            self._partials[number] = self.workspace.spilled(partial)
        if self._shards:
            self._shards.spill()

    def exceeds(self, groups: int) -> bool:
        """True if it has more than so many groups. It merges only in doubt."""
        return self.groups > groups or (self.rows > groups and self.size() > groups)

    def size(self) -> int:
        """What counts towards GROUPS, after a merge."""
        return len(self.merged()) if self.rows else 0

    def merged(self) -> pa.Table:
        """One row for each group, in any order. It needs at least one partial."""
        if self.rows > self.groups:
            self._merge_all()
        return self._shards.table() if self._shards else pa.concat_tables(self._partials, promote_options="default")

    def as_one_partial(self) -> pa.Table:
        """Like `merged`, but a key may repeat."""
        return self.merged() if self._shards else pa.concat_tables(self._partials, promote_options="default")

    @property
    def is_sharded(self) -> bool:
        return self._shards is not None

    @hook
    def merge_partials(self, partials: list[pa.Table]) -> pa.Table:
        """Merge some partials (tables of groups with running totals) and any shards into one row for each key.

        A large state is divided into *shards* by a hash of the keys, and each is merged by itself, which takes less
        memory and time. The list `partials` is emptied, to free their memory.
        """
        has_many_groups = self.groups > SHARDED_GROUPS and self.rows > SHARDED_ROWS
        if not (self._shards or has_many_groups or self.nbytes > self.workspace.memory.merged_bytes):
            return self._merge(drained(partials))
        self._shards = self._shards or Shards(self.keys, self.workspace)
        self._shards.absorb(partials)
        return self._shards.merged(self._merge)

    def _merge_all(self) -> None:
        table = self.merge_partials(self._partials)
        self._partials = [] if self._shards else [table]
        self.rows = self.groups = len(table)
        self.nbytes = table.nbytes

    def _merge(self, partials: pa.Table) -> pa.Table:
        """One row for each key. It may run in any thread."""
        return grouped(partials, self.keys, self.merges)


def grouped(table: pa.Table, keys: Sequence[str], merges: Merges) -> pa.Table:
    """Group a table by `keys`, and merge each of its state columns in the way that `merges` gives for it.

    A state is a running total. With `merges={"n": "sum"}`, the rows (a, 2), (b, 1), (a, 5) give (a, 7), (b, 1). States
    that Arrow cannot merge one by one have a CustomMerge instead, a function that merges several columns together.
    """
    states = [name for name in table.column_names if name in merges]
    if not states and len(table) <= 1:  # A query without matches need not wait for Arrow to set up a grouping.
        return table.select(keys)
    # Arrow merges the simple states itself. Of a state with a custom merge, it only lists the cells of each group.
    kernels = [(name, "list" if isinstance(merges[name], CustomMerge) else merges[name]) for name in states]
    groups = table.group_by(keys, use_threads=False).aggregate(kernels).rename_columns([*keys, *states])
    custom_merges = [merge for merge in map(merges.get, states) if isinstance(merge, CustomMerge)]
    for custom in dict.fromkeys(custom_merges):  # Several states may share one merge.
        groups = _apply_custom_merge(groups, custom, [name for name in states if merges[name] == custom])
    return groups


def _apply_custom_merge(groups: pa.Table, custom: CustomMerge, column_names: Sequence[str]) -> pa.Table:
    """Finish grouping some columns that Arrow cannot merge itself, with the function in `custom`.

    `groups` has a row for each group. In these columns, each row still has the list of all its group's cells. The
    result has one merged cell in place of each list.
    """
    lists = {name: groups[name].combine_chunks() for name in column_names}
    # The custom function takes flat columns under short names, without the prefix of their aggregate.
    cells = {name.removeprefix(custom.prefix): column.flatten() for name, column in lists.items()}
    group_of_cell = pc.list_parent_indices(lists[column_names[0]])  # It is the same for all these columns.
    for short_name, merged in custom.merge(cells, Groups(group_of_cell)).items():
        name = custom.prefix + short_name
        groups = groups.set_column(groups.column_names.index(name), name, merged)
    return groups


def partial_of(keys: Mapping[str, pa.Array], states: Mapping[str, pa.Array], merges: Merges) -> pa.Table:
    """Group the rows of one batch by their keys, and return a *partial*: a table in which a key may still repeat.

    For example, the keys `{"host": ["a", "b", "a"]}` with the states `{"n": [True, True, True]}` and the merges `{"n":
    "sum"}` give (a, 2), (b, 1). Booleans are summed by counting the true ones, with null for 0. The result has no
    dictionary columns.

    Arrow groups by one integer three times as fast as by two columns, and counts it ten times as fast. So the keys of a
    row are encoded as one integer. If nearly all rows differ, they are not grouped here, but left for the merge.
    """
    # Three special cases come first: a nearly unique key, too many combinations, and a single group.
    for name, column in keys.items():
        if _is_diverse(column):
            return _grouped_where_absent(name, keys, states, merges)
    columns = {name: column.dictionary_encode() for name, column in keys.items()}
    if math.prod(len(column.dictionary) + 1 for column in columns.values()) >= 2**63:  # The codes would overflow.
        return grouped(_ungrouped(keys, states), list(keys), merges)
    has_custom_merge = any(isinstance(merges[name], CustomMerge) for name in states)
    # All rows have the same key, as when a file has only one service. Total the states without grouping.
    if all(map(_is_constant, columns.values())) and not has_custom_merge:
        cells = [plain(column[:1]) for column in columns.values()]
        cells += [_total(state, str(merges[name])) for name, state in states.items()]
        return pa.table(cells, names=[*keys, *states])

    # In the usual case, group by one integer for each row, and decode the distinct integers into keys at the end.
    codes = _codes(list(columns.values()))
    distinct, totals = _totals_by_code(codes, states, merges)
    return pa.table([*_decoded(distinct, list(columns.values())), *totals], names=[*keys, *states])


def _totals_by_code(codes: pa.Array, states: Mapping[str, pa.Array], merges: Merges) -> tuple[pa.Array, list[pa.Array]]:
    """Group rows by their `codes`, which are their keys as integers. Return the distinct codes and their totals.

    `states` are the columns to total, and `merges` says how. For example, the codes [4, 7, 4] and one column [1, 2, 5]
    that is summed give the codes [4, 7] and one column of totals, [6, 2].
    """
    if not states:
        return codes.unique(), []

    are_all_counts = all(state.type == pa.bool_() and merges[name] == "sum" for name, state in states.items())
    if are_all_counts:  # Each state is then a mask of the rows to count, and counting is faster than grouping.
        distinct_codes, group_sizes = codes.value_counts().flatten()
        counts = []
        for mask in states.values():
            selects_all_rows = not mask.false_count
            counts.append(group_sizes if selects_all_rows else _count_occurrences(codes.filter(mask), distinct_codes))
        return distinct_codes, counts

    rows = _ungrouped({"code": codes}, states)
    distinct_codes, *totals = grouped(rows, ["code"], merges).columns
    return distinct_codes, totals


def first_rows(table: pa.Table, order: Order, limit: int) -> pa.Table:
    """Return the first `limit` rows of a table in a sort order, with nulls last. Equal rows keep their order.

    It goes through the table in slices, and so never sorts all of it.
    """

    def first_of(rows: pa.Table) -> pa.Table:
        numbered = rows.append_column("row number", pa.arange(0, len(rows)))  # It breaks the ties.
        (batch,) = numbered.combine_chunks().to_batches()
        first = batch.take(pc.select_k_unstable(batch, limit, [*order, ("row number", "ascending")]))
        release_spilled_pages()
        return pa.Table.from_batches([first.drop_columns("row number")])

    if not limit or not len(table):
        return table[:0]
    first = table[:0]
    slice_rows = max(SLICE_ROWS, 4 * limit)
    for start in range(0, len(table), slice_rows):
        rows = table.slice(start, slice_rows)
        # Comparing with the last row so far rules out most rows, and is several times as fast as selecting among them.
        candidates = _preceding(rows, first[-1:], order) if len(first) == limit else rows
        first = first_of(pa.concat_tables([first, candidates]))
    return first


def slices_of(table: pa.Table) -> list[pa.Table]:
    """A table in slices for threads."""
    return [table.slice(start, SLICE_ROWS) for start in range(0, len(table), SLICE_ROWS)]


def _preceding(rows: pa.Table, bounds: pa.Table, order: Order) -> pa.Table:
    """Return the rows that sort before the single row of `bounds`."""
    # The comparison is built from the last sort key to the first: a later key only breaks a tie of an earlier one.
    is_before = None
    for name, direction in reversed(order):
        column, bound = rows[name], bounds[name][0]
        compare = pc.less if direction == "ascending" else pc.greater
        precedes = compare(column, bound) if bound.is_valid else column.is_valid()  # Nulls come last.
        if is_before is not None:
            is_tie = pc.equal(column, bound) if bound.is_valid else column.is_null()
            # A comparison with a null cell gives null. Kleene logic keeps `true OR null` true, and `filter` drops a
            # null.
            precedes = pc.or_kleene(precedes, pc.and_kleene(is_tie, is_before))
        is_before = precedes
    return rows[:0] if is_before is None else rows.filter(is_before)


def _grouped_where_absent(
    key: str, keys: Mapping[str, pa.Array], states: Mapping[str, pa.Array], merges: Merges
) -> pa.Table:
    """Return the partial of rows in which the column `key` is nearly unique, such as the id of a request.

    Grouping the rows that have this key would save nothing, so only the rows that lack it are grouped.
    """
    column = keys[key]
    if not column.null_count:
        return _ungrouped(keys, states)

    # The rows that have the key are passed on as they are.
    rows = pc.indices_nonzero(column.is_valid())
    present = _ungrouped(
        {name: without_nulls(cells, rows) if name == key else cells.take(rows) for name, cells in keys.items()},
        {name: cells.take(rows) for name, cells in states.items()},
    )

    # The others are grouped by the remaining keys, with this key all null.
    is_absent = column.is_null()
    nulls = pa.nulls(column.null_count, pa.dictionary(pa.int32(), present[key].type))
    absent = partial_of(
        {name: nulls if name == key else cells.filter(is_absent) for name, cells in keys.items()},
        {name: cells.filter(is_absent) for name, cells in states.items()},
        merges,
    )
    return pa.concat_tables([present, absent])


def _ungrouped(keys: Mapping[str, pa.Array], states: Mapping[str, pa.Array]) -> pa.Table:
    return pa.table([*map(plain, keys.values()), *map(_as_numbers, states.values())], names=[*keys, *states])


def _as_numbers(state: pa.Array) -> pa.Array:
    if state.type != pa.bool_():
        return state
    return _ONES[: len(state)] if state.true_count == len(state) <= len(_ONES) else state.cast(pa.int64())


def _codes(columns: Sequence[pa.Array]) -> pa.Array:
    """Encode each row of some dictionary arrays as one integer, with one digit for each column.

    A digit is the row's index in that column's dictionary, or the size of the dictionary for null.
    """
    if len(columns) == 1:
        indices = columns[0].indices
        # Arrow counts bytes without hashing them.
        return indices.cast(pa.uint8(), safe=False) if len(columns[0].dictionary) <= 2**8 else indices
    # Codes of 32 bits are counted and divided faster.
    possible_codes = math.prod(len(column.dictionary) + 1 for column in columns)
    code_type = pa.int32() if possible_codes < 2**31 else pa.int64()

    def digits_of(column: pa.Array) -> pa.Array:
        """Return each row's dictionary index. Null gets the next index, so that it forms a group of its own."""
        digits = column.indices.cast(code_type, safe=False)
        return digits.fill_null(len(column.dictionary)) if digits.null_count else digits

    # A column of only nulls has an empty dictionary. Its digit would be in base 1, so it can be skipped.
    columns_with_values = [column for column in columns if len(column.dictionary)]
    first, *others = columns_with_values or columns

    # With dictionaries of 2 and 4 values, the indices (1, 3) become 1 * (4 + 1) + 3 = 8.
    codes = digits_of(first)
    for column in others:
        base = pa.scalar(len(column.dictionary) + 1, code_type)
        codes = pc.add(pc.multiply(codes, base), digits_of(column))
    return codes


def _decoded(codes: pa.Array, columns: Sequence[pa.Array]) -> list[pa.Array]:
    """Reverse `_codes`: return the values that these codes stand for, with one array for each column."""
    if len(columns) == 1:
        return [columns[0].dictionary.take(codes)]

    # Peel off the digits from the last column to the first. With 4 values in the last column, the base is 5, and the
    # code 8 gives the index 3 and leaves 1. The digit after the last index stands for null.
    decoded = []
    for column in reversed(columns):
        values = column.dictionary
        base = pa.scalar(len(values) + 1, codes.type)
        if column.null_count:
            values = pa.concat_arrays([values, pa.nulls(1, values.type)])
        decoded.append(values.take(pc.remainder(codes, base)))
        codes = pc.divide(codes, base)
    return decoded[::-1]


def _count_occurrences(codes: pa.Array, distinct: pa.Array) -> pa.Array:
    """How often each of the distinct codes occurs; null for never."""
    present, counts = codes.value_counts().flatten()
    return counts.take(pc.index_in(distinct, present))


def _is_constant(column: pa.Array) -> bool:
    """True if a dictionary array has rows, and plainly the same cell in each."""
    return bool(len(column) and (has_one_value(column) or column.null_count == len(column)))


def _total(state: pa.Array, kernel: str) -> pa.Array:
    """The state of all rows together, as one cell."""
    if state.type == pa.bool_() and kernel == "sum":
        return pa.array([state.true_count or None], pa.int64())
    return pa.repeat(pc.call_function(kernel, [_as_numbers(state)]), 1)


def _is_diverse(column: pa.Array) -> bool:
    """Check whether a column has many values, and nearly all of them differ in a sample from its start.

    Grouping a batch by such a column, as by a request id, would hardly reduce its rows.
    """
    values = len(column) - column.null_count

    # A dictionary array cannot have more distinct values than its dictionary. `getattr` serves plain arrays too.
    if min(values, len(getattr(column, "dictionary", column))) < SAMPLE_ROWS:
        return False

    # Take enough rows to get about SAMPLE_ROWS values that are not null. A much smaller sample proves nothing.
    sample = getattr(column, "indices", column)[: SAMPLE_ROWS * len(column) // values].drop_null()
    return len(sample.unique()) > 0.98 * max(len(sample), SAMPLE_ROWS / 2)
