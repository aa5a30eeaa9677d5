"""The stage `fill`, which adds the missing rows for time steps without messages after `stats ... by @time`."""

from common.errors import TableLimitError
from common.query.arrow.lazy_imports import ArrowTable, Column, pa, pc
from common.query.pipelines.column_types import Schema, SortKey, Timeframe
from common.query.pipelines.stage_row_interfaces import WholeTable
from common.query.stages.base import TableStage
from common.query.stages.stats import Stats
from common.query.syntax.stage_arguments import StageParser

MOST_ROWS = 3_000_000
MOST_STEPS = 1_000_000


class Fill(TableStage, frozen=True):
    """Gives each group a row for each step of time.

    The steps cover the range of the question. Without `from`, they begin with the first row. Without `to`, they end
    now, or with the last row if neither is given.
    """

    keyword = "fill"
    foreign_names = ("fillnull", "makecontinuous")
    usage = "fill"
    summary = "after `stats` with a time step, adds the empty steps: counts, sums and rates are 0, and others null"
    example = "level>=error | stats count() as n by @time | fill | stats mean(n)"

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        parser.need_step("fill", parser.position)
        if not isinstance(parser.last_stage, Stats):  # a row that `where` has dropped would come back as a zero
            parser.fail("fill must directly follow stats", cls.example)
        parser.add(cls())

    def uses_range(self) -> bool:
        return True

    def update(self, schema: Schema) -> None:
        if not schema.step_column:
            raise ValueError("fill needs a stats that groups by @time")

    def apply(self, table: WholeTable) -> None:
        """Add a row for each pair of a group and a time step that the table lacks, and sort by the dimensions."""
        rows = table.in_any_order()
        step = table.schema.step_column or ""
        others = [name for name in table.schema.dimension_names() if name != step]
        starts = _step_starts(rows[step], table.timeframe)
        groups, group_of_row = _groups(rows, others)
        group_count = len(groups) if others else 1
        if len(starts) * group_count > MOST_ROWS:
            raise TableLimitError(f"fill would make over {MOST_ROWS:,} rows; choose a longer step, or fewer groups")
        if not len(starts):
            return

        group_of_missing, start_of_missing = _missing_pairs(group_of_row, rows[step], group_count, starts)
        added = {name: groups[name].take(group_of_missing) for name in others}
        added[step] = start_of_missing
        for field in rows.schema:  # Each aggregate gets the value that it has for a step without messages.
            if field.name not in added:
                cell = table.schema.columns[field.name].when_quiet
                added[field.name] = pa.repeat(pa.scalar(cell, field.type), len(start_of_missing))
        table.replace(pa.concat_tables([rows, pa.table(added).select(rows.column_names)]))
        table.order_by([SortKey(name) for name in table.schema.dimension_names()])


def _missing_pairs(
    group_of_row: Column, start_of_row: Column, group_count: int, step_starts: Column
) -> tuple[Column, Column]:
    """Find the combinations of a group and a time step for which a table has no row.

    `group_of_row` has the number of each row's group, and `start_of_row` the start of its time step. Return two
    columns, with the group number and the start of each missing combination.
    """
    # Give each combination one number: with 10 steps, step 3 of group 2 is 23. Division and remainder reverse that.
    step_count = len(step_starts)
    step_of_row = pc.index_in(start_of_row.combine_chunks(), step_starts)
    present_pairs = pc.add(pc.multiply(group_of_row, step_count), step_of_row)
    all_pairs = pa.arange(0, step_count * group_count)
    missing_pairs = all_pairs.filter(pc.invert(pc.is_in(all_pairs, present_pairs)))
    groups = pc.divide(missing_pairs, step_count)
    steps = pc.subtract(missing_pairs, pc.multiply(groups, step_count))
    return groups, step_starts.take(steps)


def _step_starts(present: Column, timeframe: Timeframe) -> Column:
    """Return the start of every time step that the filled table should have, in milliseconds.

    The steps cover the query's range and all `present` starts. Raises TableLimitError if they are too many.
    """
    times_ms = _times_to_cover(present, timeframe)
    first_ms = min(times_ms, default=0)
    last_ms = max(times_ms, default=-1)  # Without any time, the range is empty.

    # Steps may differ in length, as months do. The last one serves to estimate their number before they are listed.
    start_ms, end_ms = timeframe.step_at(max(last_ms, 0))
    if last_ms - first_ms > MOST_STEPS * (end_ms - start_ms):
        raise TableLimitError(f"fill would make over {MOST_STEPS:,} steps; choose a longer step, such as 1h")
    starts: list[int] = []
    next_ms = first_ms
    while next_ms <= last_ms:
        start_ms, next_ms = timeframe.step_at(next_ms)
        starts.append(start_ms)
    return pa.array(starts, pa.float64())


def _times_to_cover(row_times: Column, timeframe: Timeframe) -> list[int]:
    """Return the times in milliseconds that the filled table must span: those of its rows, and the query's range."""
    extremes = pc.min_max(row_times).as_py()
    times_ms = [int(time_ms) for time_ms in extremes.values() if time_ms is not None]
    # A range with a start lasts until its end, which is exclusive, or else until now. Without a start, the end counts
    # only if there are rows, because nothing else says where to begin.
    if timeframe.from_ms is not None:
        until_ms = timeframe.now_ms if timeframe.to_ms is None else timeframe.to_ms - 1
        if timeframe.from_ms <= until_ms:
            times_ms += [timeframe.from_ms, until_ms]
    elif times_ms and timeframe.to_ms is not None:
        times_ms.append(timeframe.to_ms - 1)
    return times_ms


def _groups(rows: ArrowTable, dimensions: list[str]) -> tuple[ArrowTable, Column]:
    """Group rows by some columns. Return a table with one row for each group, and each row's index into that table.

    Without `dimensions`, the table is None, and all rows are in group 0.
    """
    if not dimensions:
        return None, pa.repeat(pa.scalar(0, pa.int64()), len(rows))

    # Rename the columns to "0", "1" and so on, so that none can collide with "row".
    keys = [str(number) for number in range(len(dimensions))]
    numbered = rows.select(dimensions).rename_columns(keys).append_column("row", pa.arange(0, len(rows)))
    groups = numbered.group_by(keys, use_threads=False).aggregate([("row", "list")])

    # `members` lists the row numbers of each group, as in [[0, 2], [1]]. Sorting the groups' indexes (0, 0, 1) by those
    # row numbers gives the group of each row: 0, 1, 0.
    members = groups["row_list"].combine_chunks()
    group_of_row = pc.list_parent_indices(members).take(pc.sort_indices(members.flatten()))
    return groups.select(keys).rename_columns(dimensions), group_of_row
