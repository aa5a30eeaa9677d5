"""The format in which a part's index stores its counts by kind, with the functions that write and read it.

There are sections for the *groups* (rows that agree in kind, service, level and a few fields), for each row's *code*
(its group), for the *cells* (the count and times of one group in one interval of time), and for the cells' sums and
maximums of each duration. A change here needs a new `nodes.storage.value_types.KIND_RULES`.
"""

from collections.abc import Mapping
from typing import NamedTuple, cast

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
from msgspec import Struct

from common.analysis.changes.duration_field_names import TEXT_DURATIONS, TextDuration
from common.query.functions.base import State
from common.query.functions.max import Maximum
from common.query.functions.sum import Sum
from common.query.grouping.group_by_dimensions import RECORD_KEY
from common.query.protocol.search import encoded_search, stages_of
from common.query.stages.extract import Extract
from common.query.syntax import parser
from nodes.query.shortcuts.error_tracking import number_column_encoding
from nodes.storage.search_index_exports import PartIndex

GROUPS, CODES, CELLS = "groups", "codes", "cells"
DURATIONS = "durations "  # The name of a field follows.
MOST_GROUPS = 4_096
GROWTH = 8  # A decoded section is larger than its stored form by about this factor.

EXTRACTIONS = {
    cast("Extract", stages_of(encoded_search(parser.parse(place.stage)))[0]): place for place in TEXT_DURATIONS
}

GroupValue = str | bool | None  # True stands for values that are present, but not kept.


class CellInterval(NamedTuple):
    """The times of an interval's first and last row, and the rows and cells of the part before its end."""

    first_ms: int
    last_ms: int
    row_stop: int
    cell_stop: int


class KindGroups(Struct, frozen=True):
    """The groups of a part.

    Attributes:
        values: by the name of a dimension, the value of each group. A duration is True, unless it is unreadable.
        last_ids: of the newest message of each group; none if the groups are small.
        durations: by field, the function that has read it: "seconds", or "" for plain numbers.
    """

    values: dict[str, list[GroupValue]]
    last_ids: list[str]
    durations: dict[str, str]
    intervals: list[CellInterval]

    @property
    def size(self) -> int:
        return len(self.values[RECORD_KEY])


_GROUPS = msgspec.msgpack.Decoder(KindGroups).decode


def place_of(stage: object) -> TextDuration | None:
    """The stored duration that a stage extracts, if any."""
    return EXTRACTIONS.get(stage) if isinstance(stage, Extract) else None


def cells_of(codes: pa.Array, times: pa.Array, starts: pa.Array) -> tuple[pa.RecordBatch, pa.Array]:
    """Sum up some rows in *cells*: the count and the first and last time of each group in each interval.

    `codes` has each row's group, and `times` must ascend. `starts` identifies each row's interval, as by its start.

    Returns: the cells in the order of their first rows, and the number of each row's cell.
    """
    # Pack the interval and the group into one integer, and number the distinct ones in the order of their first rows.
    cell_of_row = pc.add(pc.multiply(starts, MOST_GROUPS), codes).dictionary_encode().indices
    lines = cell_of_row.value_counts().field("counts")

    # With that numbering, cell N first occurs where the running maximum reaches N. The inverse permutation gives its
    # last row. The cells [0, 1, 0, 2] have the first rows [0, 1, 3] and the last rows [2, 1, 3].
    first_rows = pc.search_sorted(pc.cumulative_max(cell_of_row), pa.arange(0, len(lines)).cast(pa.int32()))
    last_rows = pc.inverse_permutation(cell_of_row, max_index=len(lines) - 1)
    columns = {
        "group": codes.take(first_rows),
        "lines": lines,
        "first_ms": times.take(first_rows),
        "last_ms": times.take(last_rows),
    }
    return pa.record_batch(columns), cell_of_row


def cell_for_each(codes: pa.Array, times: pa.Array) -> pa.RecordBatch:
    """Make a cell of each row."""
    lines = pa.repeat(pa.scalar(1, pa.int64()), len(times))
    return pa.record_batch({"group": codes.cast(pa.int64()), "lines": lines, "first_ms": times, "last_ms": times})


def states_of(durations: pa.Array) -> State:
    """The states of `sum` and `max` for single durations."""
    return Sum().add(durations) | Maximum().add(durations)


def sections_of(
    groups: KindGroups, codes: pa.Array, cells: pa.RecordBatch, durations: Mapping[str, State]
) -> dict[str, bytes]:
    """Encode a part's counts by kind as sections of its index, by name.

    `codes` has the group of each row. `cells` has the count and times of each group in each interval, and `durations`
    their sums and maximums by field. Times are stored as differences, which are small and compress well: the first
    times [1000, 1200] become the gaps [1000, 200].
    """
    first_ms = cells["first_ms"]
    short_cells = {
        "group": cells["group"],
        "lines": cells["lines"],
        "gap_ms": pc.coalesce(pc.pairwise_diff(first_ms), first_ms),
        "span_ms": pc.subtract(cells["last_ms"], first_ms),
    }
    code_type = _code_type(groups)
    return {
        GROUPS: msgspec.msgpack.encode(groups),
        CODES: codes.cast(code_type).buffers()[1].to_pybytes()[: len(codes) * code_type.byte_width],
        CELLS: number_column_encoding.encoded(short_cells),
        **{DURATIONS + field: number_column_encoding.encoded(state) for field, state in durations.items()},
    }


def read_groups(part: PartIndex) -> KindGroups | None:
    """None if the part has no stored kinds that this release can use. The other readers require them."""
    return part.kind_section(GROUPS, _GROUPS, GROWTH) if part.has_kind_section(GROUPS) else None


def read_codes(part: PartIndex, groups: KindGroups, rows: range) -> pa.Array:
    """The group of each of some rows of the file."""
    buffers = [None, part.kind_section(CODES, pa.py_buffer, 1)]
    codes = pa.Array.from_buffers(_code_type(groups), len(part.rows), buffers)
    return codes.slice(rows.start - part.rows.start, len(rows))


def read_cells(part: PartIndex) -> pa.RecordBatch:
    """Read a part's stored cells, with the columns `group`, `lines`, `first_ms` and `last_ms`."""

    def decode(data: bytes) -> pa.RecordBatch:
        columns = number_column_encoding.decoded(data)
        first_ms = pc.cumulative_sum(columns.pop("gap_ms"))
        last_ms = pc.add(first_ms, columns.pop("span_ms"))
        return pa.record_batch(columns | {"first_ms": first_ms, "last_ms": last_ms})

    return part.kind_section(CELLS, decode, GROWTH)


def read_durations(part: PartIndex, field: str) -> State:
    """Read the sum and the maximum of a duration for each cell. They are 0 where a cell has no readable duration."""

    def decode(data: bytes) -> State:
        # An exact sum keeps the digits after the point apart, as the large integer `fraction`. All else is floats.
        return {
            name: column.cast(pa.decimal128(38, 0) if name == "fraction" else pa.float64())
            for name, column in number_column_encoding.decoded(data).items()
        }

    return part.kind_section(DURATIONS + field, decode, GROWTH)


def _code_type(groups: KindGroups) -> pa.DataType:
    return pa.uint8() if groups.size <= 2**8 else pa.uint16()
