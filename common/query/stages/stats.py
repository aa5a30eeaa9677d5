"""The stage `stats`, which groups rows and computes aggregates, as in `| stats count() as n by host`.

This module parses the stage and derives its columns. The aggregates are in `common.query.functions`. A *dimension* is a
value to group by, and a *step* is a time bucket.
"""

import itertools
from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta

from common.query import functions
from common.query.conditions.condition_tree import EVERYTHING, Condition, Subject
from common.query.functions.base import AggregateFunction
from common.query.grouping.time_buckets import EXAMPLES, parse_step
from common.query.pipelines import expressions
from common.query.pipelines.column_types import COLUMNS, TIME, Precision, Schema, SortKey
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.stage_row_interfaces import WholeTable
from common.query.stages.base import Stage, TableStage
from common.query.syntax.stage_arguments import StageParser

DIMENSIONS = 16  # limit on the dimensions that a user may write, besides TIME
_BIN_EXAMPLE = "| stats count() by bin(1m), host"


class Stats(TableStage, frozen=True):
    """Makes a row of each group: its dimensions, then its aggregates. Rows ascend by the dimensions, from the left.

    The rows that lack a dimension are a group too. Without dimensions there is exactly one row, also for no input.
    With them, a group or step without input has no row.
    """

    keyword = "stats"
    usage = "stats FUNCTION, … by NAME, …"
    summary = "makes a row of each group, in ascending order"
    example = "| stats count() as n, count() if (level>=error) as errors, p99(took) by host, path"
    continuations = "if, as, a comma, by"

    aggregates: Annotated[tuple[Aggregate, ...], Meta(min_length=1)]
    by: Annotated[tuple[Dimension, ...], Meta(max_length=COLUMNS)] = ()

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse `AGGREGATES by DIMENSIONS`. If the question has a step of time, it may add a dimension for that."""
        aggregates = parser.listed(lambda: _parse_aggregate(parser))
        by = parse_dimensions(parser, needs_by=True)
        parser.add(cls(aggregates, by))

    def reads(self) -> Sequence[Subject]:
        sources = [dimension.value.source for dimension in self.by]
        return sources + [subject for aggregate in self.aggregates for subject in aggregate.reads()]

    def writes(self) -> Sequence[str]:
        return [*(dimension.name for dimension in self.by), *(aggregate.name for aggregate in self.aggregates)]

    def changes(self, _name: str) -> bool:
        return True

    def sources_of(self, name: str) -> Sequence[Subject]:
        sources = [dimension.value.source for dimension in self.by if dimension.name == name]
        return sources + [subject for column in self.aggregates if column.name == name for subject in column.reads()]

    def conditions(self) -> Sequence[Condition]:
        return [aggregate.condition for aggregate in self.aggregates]

    def uses_range(self) -> bool:
        return any(aggregate.implementation().needs_range for aggregate in self.aggregates)

    def hint(self, schema: Schema, earlier: Sequence[Stage]) -> str:
        """A warning if this stage combines the steps of an earlier `stats`, which lacks those without messages; or "".

        For example, the mean of the counts for each minute is too high if the minutes with a count of 0 are missing.
        """
        if not schema.step_column:
            return ""
        groups_by_step = any(dimension.value.source == schema.step_column for dimension in self.by)
        if groups_by_step:
            return ""
        # A stage that writes no column, such as `fill` or `where`, means that the user has chosen the steps.
        since_stats = itertools.takewhile(lambda stage: not isinstance(stage, Stats), reversed(earlier))
        if any(not stage.writes() for stage in since_stats):
            return ""
        for aggregate in self.aggregates:
            function = aggregate.implementation()

            # `when_quiet` is what a column would have for a step without messages, such as 0 for a count.
            would_be_zero = aggregate.value and schema.type_of(aggregate.value.source).when_quiet == 0
            if would_be_zero and function.reads_numbers and not function.ignores_zeros:
                return (
                    f"{aggregate.name} leaves out the steps without messages. To count them as 0, add | fill before it."
                )
        return ""

    def update(self, schema: Schema) -> None:
        """Replace the schema's columns by the dimensions, followed by the aggregates. Their names must be distinct."""
        columns = {}
        for place, dimension in enumerate(self.by):
            column = expressions.type_of(dimension.value, schema)
            is_step = column.is_step or makes_steps(dimension, schema)
            precision = min(column.precision, Precision.FLOAT)  # Rounding would make different groups look alike.
            columns[dimension.name] = column._replace(
                dimension=place, is_step=is_step, when_quiet=None, is_shown=True, precision=precision
            )
        for aggregate in self.aggregates:
            columns[aggregate.name] = aggregate.result_type(schema)
        if len(columns) < len(self.by) + len(self.aggregates):
            raise ValueError("two columns have the same name")
        schema.close(columns)
        schema.is_grouped = True
        schema.dimensions = len(self.by)

    def apply(self, table: WholeTable) -> None:
        table.replace(table.grouped(self.aggregates, self.by, consumes=True))
        table.order_by(self.order)

    @property
    def order(self) -> list[SortKey]:
        return [SortKey(dimension.name) for dimension in self.by]


def makes_steps(dimension: Dimension, schema: Schema) -> bool:
    """True if grouping by a dimension turns the times of messages into the starts of their steps."""
    return dimension.value == Value(TIME) and not schema.is_grouped


def parse_dimensions(parser: StageParser, *, needs_by: bool) -> tuple[Dimension, ...]:
    """Parse the dimensions to group by. With `needs_by`, there are none unless the keyword `by` comes first.

    If the request has a time step and the query does not group by time itself, a dimension for the step is put first.
    """
    start = parser.position
    is_listed = parser.keyword("by") or not needs_by
    by = parser.bracketed(lambda: _parse_dimension(parser)) if is_listed else ()
    others = [dimension for dimension in by if dimension.value.source != TIME]
    if len(others) > DIMENSIONS or len(by) > DIMENSIONS + 1:
        parser.fail(f"stats groups by at most {DIMENSIONS} dimensions", Stats.example, start)
    names_time = len(others) < len(by)
    if names_time:
        parser.need_step(f"grouping by {TIME}", start)
        # The query groups by time itself, so later `stats` stages are not split by step automatically, and can combine
        # the steps.
        if not parser.schema.is_grouped:
            parser.repeats_for_steps = False
    elif parser.repeats_for_steps:  # The stage is computed for each step, so it must also group by the steps.
        name = parser.schema.step_column or TIME
        if name not in parser.schema.columns:
            parser.fail(
                f"with a step, the earlier stages must keep {TIME}", "| fields @time, took | stats max(took)", start
            )
        by = (Dimension(name, Value(name)), *by)
    return by


def _parse_dimension(parser: StageParser) -> Dimension:
    """Parse one dimension: a value with an optional alias, or `bin(1m)`, which groups by time with that step."""
    start = parser.position
    step = parser.take(r"(?i:bin)\(\s*([^()]*)\)") if parser.schema.is_open else None
    if not step:
        return parser.named_value()
    if parser.own_step:
        parser.fail("a query has only one bin", _BIN_EXAMPLE, start)
    try:
        parser.own_step = parse_step(step[1].strip())
    except ValueError:
        parser.fail(f"bin takes a time step, such as {EXAMPLES}", _BIN_EXAMPLE, start)
    return Dimension(parser.alias(start, TIME), Value(TIME))


def _parse_aggregate(parser: StageParser) -> Aggregate:
    """Parse one aggregate, `FUNCTION(VALUE) if (CONDITION) as NAME`, in which `if` and `as` are optional.

    It also accepts SQL's `count(*)`, `count(1)` and `count(distinct x)`.
    """
    start = parser.position
    function, parameter = _parse_function(parser)
    typed = parser.typed_since(start)

    value: Value | None
    if function.name == "count" and _take_distinct_keyword(parser):
        function = functions.aggregates()["distinct"]
        value, *others = parser.bracketed(parser.value)
        if others:
            parser.fail("distinct takes one name", function.example, start)
        parser.close_parenthesis()
    else:
        value = _parse_argument(parser, function)
        if value is None and function.needs_value:
            parser.fail(f"{typed} needs a name in parentheses", function.example, start)

    condition = _parse_if(parser)
    name = parser.alias(start)
    if parser.take(r"\s+(?=if\b)"):
        parser.fail("a function has one if, before as", Stats.example)
    return Aggregate(name, function.name, value, condition, parameter)


def _take_distinct_keyword(parser: StageParser) -> bool:
    """Consume the `(distinct` of SQL's `count(distinct x)`, and return whether it was there."""
    # `distinct` must be followed by a space and a name, or on raw messages (an open schema) also by a parenthesis.
    # After `stats`, `count(distinct(user))` may count a column that is named `distinct(user)` instead.
    following = r"\s+(?=[^\s)])"
    if parser.schema.is_open:
        following += r"|(?=\()"
    return bool(parser.take(rf"\s*\(\s*(?i:distinct)(?:{following})"))


def _parse_argument(parser: StageParser, function: type[AggregateFunction]) -> Value | None:
    """Parse the name in parentheses after an aggregate. Return None for `()`, `(*)`, `(1)` or no parentheses."""
    if parser.take(r"\s*\(\s*(?:[*1]\s*)?\)"):  # `()`, `(*)` or `(1)`
        return None
    has_parenthesis = parser.take(r"\s*\(\s*")
    if not has_parenthesis:
        return None

    # In `sum(took_ms/1000)`, the user means a division, and not a field with a slash in its name. That matters only on
    # raw messages (an open schema), where any name would be accepted as a field.
    is_division = function.reads_numbers and parser.schema.is_open and parser.take(r"(?=[\w.-]+/)")
    if is_division:
        reason = "a function takes one name; divide with math, or quote a name that has a /"
        parser.fail(reason, "| math took_ms / 1000 as took | stats sum(took)")
    value = parser.value()
    if not parser.take(r"\s*\)"):
        example = "| math price * items as cost | stats sum(cost) if (status=200), distinct(user)"
        parser.fail("a function takes one name; compute with math, and filter with if", example)
    return value


def _parse_if(parser: StageParser) -> Condition:
    """Parse the optional `if (CONDITION)` of an aggregate. Without one, return EVERYTHING."""
    if not parser.keyword("if"):
        return EVERYTHING
    if not parser.take(r"\("):
        parser.fail("expected a condition in parentheses after if", Stats.example)
    condition = parser.condition()
    parser.close_parenthesis()
    return condition


def _parse_function(parser: StageParser) -> tuple[type[AggregateFunction], str]:
    """Consume the name of an aggregate. Returns its class, and the parameter in the name."""
    start = parser.position
    word = parser.aggregate_name()
    known = [function for function in functions.aggregates().values() if function.usage]
    for function in known:
        if (parameter := function.parameter_in(word)) is not None:
            return function, parameter
    example = next((function.example for function in known if word in function.foreign_names), Stats.example)
    names = ", ".join(name for function in known for name in function.spellings())
    return parser.fail(f"expected a function: {names}", example, start)
