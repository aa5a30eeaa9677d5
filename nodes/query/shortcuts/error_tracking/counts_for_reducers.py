"""Converts the stored counts by kind into the intermediate results that the table and pattern reducers merge.

A *group* has the rows of a part that agree in kind, service, level and a few fields. A *cell* has the count, times and
durations of one group in one interval of time. The cells of many parts are joined first, because each call to Arrow has
a fixed cost.
"""

import itertools
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple, cast

import pyarrow as pa
import pyarrow.compute as pc

from common.flow_control.batches import batched
from common.query.arrow import columns
from common.query.error_tracking.classify_record import listed
from common.query.functions.base import State
from common.query.grouping.group_by_dimensions import LEVEL, RECORD_KEY
from common.query.hints.result_warnings import Caveats
from common.query.levels.log_levels import LEVELS
from common.query.stages.stats import Stats
from nodes.query.reducers.grouping import grouped
from nodes.query.reducers.message_patterns import BatchForms, PatternReducer
from nodes.query.reducers.table.aggregation import Aggregation
from nodes.query.reducers.table.reducer import ReducedBatch, TableReducer
from nodes.query.shortcuts.error_tracking.stored_format import GroupValue, KindGroups

FEW_CELLS = 1_000  # Grouping cells must save more rows than this to pay for its fixed cost.
JOINED_BYTES = 2_000_000  # limit on the cells that are joined
TIME_STATES = {"min": ("lowest", "first_ms"), "max": ("highest", "last_ms")}  # each with its column of the cells

_RANKS: dict[object, int] = {level: rank for rank, level in enumerate(LEVELS)}
_STATES = "states of "  # The name of a field follows.


class AggregateInput(NamedTuple):
    """What the groups give one aggregate.

    Attributes:
        counted: whether each group has values for it.
        skipped: the value of each group that it cannot read; None if there is no such group.
        duration: the field whose stored states it needs, or "".
    """

    counted: list[bool]
    skipped: list[GroupValue] | None = None
    duration: str = ""


class GroupAnswer(NamedTuple):
    """A question, evaluated on the groups of a part. Each list has an element for each group.

    Attributes:
        selected: whether the search finds the group's rows.
        unmatched: whether they reach a stage of the search whose pattern they do not fit.
        limits: by field, a duration that the rows of each selected group must also exceed, or null.
        cell_keys: with `limits`, the cells that have such rows; see `read_durations_from_rows.matching_cells`.
        read_rows: the durations of at most so many rows must be read.
        keys: for each dimension of a table; None for the time.
        inputs: for each aggregate of a table.
    """

    groups: KindGroups
    selected: list[bool]
    unmatched: list[bool]
    limits: Mapping[str, pa.Array]
    cell_keys: pa.Array | None = None
    read_rows: int = 0
    keys: Sequence[list[GroupValue] | None] = ()
    inputs: Sequence[AggregateInput] = ()

    @property
    def is_empty(self) -> bool:
        """True if the part has no match, and no row that must be reported for not fitting a stage."""
        return not (any(self.selected) or any(self.unmatched))

    @property
    def durations(self) -> list[str]:
        """The fields whose stored states the aggregates need."""
        return sorted({given.duration for given in self.inputs if given.duration})


class PartCells(NamedTuple):
    """At least one selected cell of a part.

    In a table by time, the cells have the column `step_ms`, with the start of their step. They have a struct column
    with the states of each of `answer.durations`, which `with_durations` adds.
    """

    answer: GroupAnswer
    cells: pa.RecordBatch


def with_durations(cells: pa.RecordBatch, field: str, state: State) -> pa.RecordBatch:
    return cells.append_column(_STATES + field, pa.StructArray.from_arrays(list(state.values()), list(state)))


def of_each(flags: list[bool], codes: pa.Array) -> pa.Array:
    """The flag of the group of each row or cell."""
    return pa.array(flags, pa.bool_()).take(codes)


def lines_in(cells: pa.RecordBatch) -> int:
    return int(pc.sum(cells["lines"]).as_py() or 0)


def reduced(reducer: TableReducer | PatternReducer, parts: Sequence[PartCells]) -> Iterator[ReducedBatch | BatchForms]:
    """Yield what `reducer.prepare` would return for the rows behind these cells, without caveats."""
    by_schema = defaultdict(list)  # Parts differ in their durations, and in the states that their sums need.
    for part in parts:
        by_schema[part.cells.schema].append(part)
    for same_schema in by_schema.values():
        for joined in batched(same_schema, _size_of, max_bytes=JOINED_BYTES, max_items=len(same_schema)):
            yield _forms_of(reducer, joined) if isinstance(reducer, PatternReducer) else _partials_of(reducer, joined)


def _size_of(part: PartCells) -> int:
    return int(part.cells.get_total_buffer_size())


def _joined(parts: Sequence[PartCells]) -> tuple[pa.RecordBatch, pa.Array]:
    """Concatenate the cells of several parts, and return them with each cell's group.

    The groups are numbered consecutively through all parts, so they index the parts' lists when those are concatenated.
    """
    offsets = list(itertools.accumulate((part.answer.groups.size for part in parts[:-1]), initial=0))
    stops = list(itertools.accumulate(len(part.cells) for part in parts))
    cells = pa.concat_batches([part.cells for part in parts])

    # Repeat each part's offset for all its cells, and add it. If the first part has 5 groups, group 2 of the second
    # becomes 7.
    return cells, pc.add(cells["group"], pc.run_end_decode(pa.RunEndEncodedArray.from_arrays(stops, offsets)))


def _forms_of(reducer: PatternReducer, parts: Sequence[PartCells]) -> BatchForms:
    """Convert the cells of several parts into the totals by kind that the pattern reducer merges.

    A *group* has the rows of a part that agree in kind, level and more, and a *cell* has the count and times of one
    group in one interval. Each cell becomes one row of (form, messages, level, first time). The reducer's word for what
    it counts is *form*, which here is the key of a kind.
    """
    stored = [part.answer.groups for part in parts]
    cells, groups = _joined(parts)

    # `used_groups` lists the groups that have a cell, and `used.indices` points each cell to one of those.
    used = groups.dictionary_encode()
    used_groups = used.dictionary.to_pylist()

    def used_values(values_by_part: Iterable[Sequence[GroupValue]]) -> list[GroupValue]:
        """Concatenate the parts' lists, which have a value for each group, and pick those of `used_groups`."""
        value_by_group = list(itertools.chain.from_iterable(values_by_part))
        return [value_by_group[group] for group in used_groups]

    # Find the form and the level of each used group, and then of each cell.
    keys = pa.array(
        used_values(part_groups.values[RECORD_KEY] for part_groups in stored), pa.string()
    ).dictionary_encode()
    forms = pa.array(map(listed, keys.dictionary.to_pylist()), pa.string()).dictionary_encode().take(keys.indices)
    ranks = pa.array(map(_RANKS.get, used_values(part_groups.values[LEVEL] for part_groups in stored)), pa.int32())
    totals = {
        "form": forms.indices.take(used.indices),
        "messages": cells["lines"],
        "level": ranks.take(used.indices),
        "first_ms": cells["first_ms"],
    }
    if not reducer.request.dated:
        return BatchForms(forms.dictionary, pa.table(totals), {}, 0, 0)

    # A dated request also needs the newest id of each form, and the range of time.
    ids = pa.table(
        {
            "form": forms.indices,
            "id": pa.array(used_values(part_groups.last_ids for part_groups in stored), pa.string()),
        }
    )
    newest = grouped(ids, ["form"], {"id": "max"})
    last_ids = dict(zip(forms.dictionary.take(newest["form"]).to_pylist(), newest["id"].to_pylist(), strict=True))
    first_ms = pc.min(cells["first_ms"]).as_py()
    return BatchForms(forms.dictionary, pa.table(totals), last_ids, first_ms, pc.max(cells["last_ms"]).as_py())


def _partials_of(reducer: TableReducer, parts: Sequence[PartCells]) -> ReducedBatch:
    """Convert the cells of several parts into a partial of a table's `stats`: group keys with running totals.

    A *cell* has the count, times and durations of one stored group in one interval, and becomes one row of input. Each
    part's `answer` has lists with an element for each of its groups: its value of each dimension (`keys`), and whether
    each aggregate counts it (`inputs`). `groups` points each cell into those lists, once they are chained.
    """
    answers = [part.answer for part in parts]
    cells, groups = _joined(parts)

    # Build each aggregate's state from the cells, with null in the groups that it does not count.
    states = []
    for number, aggregate in enumerate(cast("Stats", reducer.stats).aggregates):
        inputs = [answer.inputs[number] for answer in answers]
        duration = next((given.duration for given in inputs if given.duration), "")
        has_values = any(any(given.counted) for given in inputs)
        state = _state_of(aggregate.function, duration, cells) if has_values else {}
        if state and any(answer.inputs[number].counted != answer.selected for answer in answers):
            is_counted = _chained((given.counted for given in inputs), pa.bool_()).take(groups)
            state = {name: columns.only(column, is_counted) for name, column in state.items()}
        states.append(state)

    # Build a key column for each dimension. None stands for the dimension of time.
    keys = []
    step_count = 1
    # This is the most values of any dimension. It estimates the groups of a step, because the other dimensions mostly
    # follow from that one, as the service does from the kind.
    value_count = 1
    for key_by_part in zip(*(answer.keys for answer in answers), strict=True):
        if key_by_part[0] is None:
            key = cells["step_ms"].cast(pa.float64()).dictionary_encode()
            step_count = len(key.dictionary)
        else:
            key = _chained(key_by_part, pa.string()).dictionary_encode().take(groups)
            value_count = max(value_count, len(key.dictionary))
        keys.append(key)

    # If there are hardly more cells than expected groups, grouping them here would save little.
    no_key = pa.nulls(len(cells), pa.dictionary(pa.int8(), pa.int8()))
    partials = cast("Aggregation", reducer.collected).partials_of_states(
        keys or [no_key], states, is_grouped=len(cells) <= step_count * value_count + FEW_CELLS
    )
    return ReducedBatch(lines_in(cells), Caveats(), partials)


def _chained(lists: Iterable[Sequence[GroupValue]], value_type: pa.DataType) -> pa.Array:
    return pa.array(list(itertools.chain.from_iterable(lists)), value_type)


def _state_of(function: str, duration: str, cells: pa.RecordBatch) -> State:
    """Return an aggregate's state for each cell: its count, its first or last time, or its stored durations."""
    if function == "count":
        return {"count": cells["lines"]}

    # Without a duration, the aggregate is the minimum or maximum of the time.
    if not duration:
        name, column = TIME_STATES[function]
        return {name: cells[column].cast(pa.float64())}
    stored = cells[_STATES + duration]
    state = dict(zip(stored.type.names, stored.flatten(), strict=True))

    # The stored state has the maximum and the parts of the sum. A mean needs the sum and the count.
    highest = state.pop("highest")
    return {"highest": highest} if function == "max" else state | {"count": cells["lines"]}
