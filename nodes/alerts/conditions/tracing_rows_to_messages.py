"""Adds hidden columns to an alert rule's table query, so that each row can be traced back to its messages.

A notification says how many messages a row stands for, and links to one. It also keeps the id of each message that a
text in the row quotes, so that erasing that message removes the text. For example, `stats last(error) as e by host`
also gets a count, the id of the last message, and the id of the message from which `e` was taken.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from common import ids
from common.alerts.notifications import EXAMPLE_COLUMN, LINES, TextSources, Values
from common.alerts.rules import Group
from common.errors import TableLimitError
from common.query.conditions.condition_tree import And, Builtin, Contains, Subject
from common.query.grouping import group_by_dimensions
from common.query.pipelines.column_types import COLUMNS, ID, INTERNAL, Cell, Kind, Schema, is_internal
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.protocol.tables import Answer
from common.query.records.service_and_host import DERIVED
from common.query.stages.base import Stage
from common.query.stages.limit import Limit
from common.query.stages.stats import Stats
from nodes.alerts.conditions.time_range_sets import Span

QUOTED_MESSAGES = 100  # limit on the messages that one text may quote
LISTED_VALUES = 100_000  # limit on the values of all groups whose messages are looked up
TOO_MANY_VALUES = "(too many values)"  # stands for a text that an erasure could not find

_IdsByGroup = Mapping[Group, list[str]] | None  # None if there are too many
_ALL_GROUPS: Group = ()
_MESSAGE_COUNT = f"{INTERNAL}messages"
_SUBJECTS: dict[str, Subject] = {
    group_by_dimensions.PATTERN: Builtin.TEXT,
    **DERIVED,
    f"@shape({group_by_dimensions.TEXT})": Builtin.TEXT,
}


class Row(NamedTuple):
    """A group in a table: the number of its matches, the id of the newest one if it has any, and its other columns.

    `span` is set only if the matches lie in another time than the window of the step, as a straddling burst does.
    """

    messages: int
    ids: tuple[str, ...]
    values: Values
    text_sources: TextSources = ()
    span: Span | None = None

    @property
    def last_ms(self) -> int:
        return ids.time_ms(self.ids[-1]) if self.ids else 0

    @property
    def example_ids(self) -> tuple[str, ...]:
        """A notification shows the messages that EXAMPLE_COLUMN quotes, or else `ids`."""
        quoted = {message_id for name, message_id in self.text_sources if name == EXAMPLE_COLUMN}
        return tuple(sorted(quoted)[-LINES:]) or self.ids


class _IdQuery(NamedTuple):
    """A table with the id of one message for each value that an aggregate such as `values` has seen in each group."""

    plan: Plan
    stats: Stats


class TracedPlan:
    """A table plan that returns the first `rows` rows of some stages, with the ids of the messages behind them.

    The constructor raises TableLimitError if the hidden columns do not fit.

    Attributes:
        listing_plans: further queries whose answers `rows` needs, for aggregates such as `values` that quote many
            messages. Most rules have none.
    """

    def __init__(self, stages: Sequence[Stage], rows: int) -> None:
        self._schema = Schema()
        self._stages: list[Stage] = []
        # For each text column, where to find the ids of the messages that it quotes: a str names a hidden column, and a
        # _IdQuery is a further query.
        self._id_sources: dict[str, list[str | _IdQuery]] = {}
        self._last_stats: Stats | None = None
        try:
            for stage in stages:
                self._stages.append(self._trace_stage(stage))
            self.plan = Plan((*self._stages, Limit(rows)))
        except ValueError as error:
            limit = f"the table of a rule has at most {COLUMNS - 2} columns, and first() and last() count twice"
            raise TableLimitError(limit) from error

        # Collect the distinct further tables that any text needs.
        sources = (source for sources in self._id_sources.values() for source in sources)
        self._id_queries = list(dict.fromkeys(source for source in sources if isinstance(source, _IdQuery)))
        self.listing_plans = [listing.plan for listing in self._id_queries]

    def rows(self, answer: Answer, listed: Sequence[Answer]) -> dict[Group, Row]:
        """Convert the answer to `plan` into one Row for each group. `listed` has the answers to `listing_plans`."""
        ids_by_group = {
            listing: self._read_id_query(listing, table)
            for listing, table in zip(self._id_queries, listed, strict=True)
        }
        columns = list(self.plan.schema().shown)
        dimension_names = self._schema.dimension_names()
        rows = {}
        for cells in answer.rows():
            # Split the row into its group and its values, which are all other columns except the hidden ones.
            cells_by_name = dict(zip(columns, map(_shortened, cells), strict=True))
            group = group_of_cells(cells_by_name[name] for name in dimension_names)
            values = {
                name: cells_by_name[name] for name in columns if name not in dimension_names and not is_internal(name)
            }

            # Pair each value with the ids of the messages that it quotes.
            text_sources = []
            for name in values:
                message_ids = self._quoted_ids(name, cells_by_name, group, ids_by_group)
                if message_ids is None:  # it quotes too many messages to track their erasure, so it is not kept
                    values[name] = TOO_MANY_VALUES
                else:
                    text_sources += [(name, message_id) for message_id in message_ids]
            rows[group] = Row(
                messages=int(cells_by_name[_MESSAGE_COUNT] or 0),
                ids=(str(cells_by_name[ID]),) if cells_by_name[ID] else (),
                values=tuple(values.items()),
                text_sources=tuple(text_sources),
            )
        return rows

    def groups(self, answer: Answer) -> list[Group]:
        """Only the groups in the answer to `plan`."""
        columns = list(self.plan.schema().shown)
        places = [columns.index(name) for name in self._schema.dimension_names()]
        return [group_of_cells(_shortened(cells[place]) for place in places) for cells in answer.rows()]

    def _read_id_query(self, id_query: _IdQuery, answer: Answer) -> _IdsByGroup:
        """Return the ids of the messages that an aggregate such as `values(user)` quotes; None if too many.

        `answer` has one row for each group and distinct value: the group's keys, the value, and the id of a message
        with it. The result lists those ids by group. Only the last `stats` stage has the rule's groups, so the ids for
        an earlier one count for all groups.
        """
        has_rule_groups = id_query.stats is self._last_stats
        ids_by_group = defaultdict[Group, list[str]](list)
        for number, row in enumerate(answer.rows()):
            if number == LISTED_VALUES:
                return None
            *group_cells, _value, message_id = row
            if message_id:
                group = group_of_cells(map(_shortened, group_cells)) if has_rule_groups else _ALL_GROUPS
                ids_by_group[group].append(message_id)
        return ids_by_group

    def _quoted_ids(
        self, column: str, row: Mapping[str, Cell], group: Group, id_query_results: Mapping[_IdQuery, _IdsByGroup]
    ) -> list[str] | None:
        """Return the ids of the messages whose text appears in one cell of a row, or None if there are too many."""
        message_ids = []
        for source in self._id_sources.get(column, ()):
            if isinstance(source, str):
                # A text such as `last(error)` quotes one message, whose id is in the hidden column `source`.
                if row[source]:
                    message_ids.append(str(row[source]))
            else:
                # A text such as `values(user)` quotes many, whose ids a separate query has fetched.
                ids_by_group = id_query_results[source]
                if ids_by_group is None:
                    return None
                message_ids += ids_by_group.get(group) or ids_by_group.get(_ALL_GROUPS, [])
        return message_ids if len(message_ids) <= QUOTED_MESSAGES else None

    def _trace_stage(self, stage: Stage) -> Stage:
        """Return a stage as it goes into the plan: a `stats` gets hidden columns, and any other is unchanged.

        Call this for each stage in order. It tracks the table's columns, and where to find the ids of the messages that
        each text column quotes.
        """
        input_schema = self._schema.copy()
        stage.advance(self._schema)
        text_columns = [name for name in stage.writes() if self._schema.columns[name].kind is Kind.TEXT]
        if isinstance(stage, Stats):
            return self._trace_stats(stage, input_schema, text_columns)

        # A text that any other stage computes quotes the same messages as the columns that it is made of.
        inherited = {name: self._id_sources_of(stage.sources_of(name)) for name in text_columns}
        unchanged = {name: sources for name, sources in self._id_sources.items() if not stage.changes(name)}
        self._id_sources = unchanged | inherited
        return stage

    def _trace_stats(self, stats: Stats, input_schema: Schema, text_columns: Sequence[str]) -> Stats:
        """Add hidden columns to a `stats` stage, and record where to find the ids of the messages that it quotes.

        For example, `stats last(error) as e by host` also gets the number of messages, the id of the last one, and the
        id of the last one that has an `error`, which is the message that `e` quotes. `_id_sources["e"]` then names that
        column, so that erasing the message can remove the text.
        """
        if input_schema.is_grouped:  # An earlier `stats` has counted the messages, so add up its counts.
            count = Aggregate(_MESSAGE_COUNT, "sum", Value(_MESSAGE_COUNT))
        else:
            count = Aggregate(_MESSAGE_COUNT, "count")
        hidden_columns = [count, Aggregate(ID, "last", Value(ID))]

        id_sources: dict[str, list[str | _IdQuery]] = {}
        for number, aggregate in enumerate(stats.aggregates):
            if aggregate.name not in text_columns or aggregate.value is None:
                continue
            # The input may be a text that an earlier `stats` computed. Then its further queries still apply, and the id
            # to aggregate is in its hidden column, instead of being the row's own id.
            input_sources = self._id_sources_of([aggregate.value.source])
            id_sources[aggregate.name] = [source for source in input_sources if isinstance(source, _IdQuery)]
            input_id_columns = [source for source in input_sources if isinstance(source, str)]
            id_column = Value(input_id_columns[0] if input_id_columns else ID)

            # Only rows that have a value can be quoted. Every value contains "", so that test selects them.
            subject = _subject_of(aggregate.value, is_column=aggregate.value.source in input_schema.columns)
            has_value = And((aggregate.condition, Contains(subject, "")))
            if aggregate.implementation().picks_row:
                # As for first() and last(), the text is that of one row. The same function picks the id of that row.
                hidden_name = f"{ID}{number}"
                hidden_columns.append(Aggregate(hidden_name, aggregate.function, id_column, has_value))
                id_sources[aggregate.name].append(hidden_name)
            else:
                # The text may quote many rows, as with values(). A further table finds one message for each value.
                by = (*stats.by, Dimension(aggregate.name, aggregate.value))
                last_id_per_value = Stats((Aggregate(ID, "last", id_column, has_value),), by)
                plan = Plan((*self._stages, last_id_per_value, Limit(LISTED_VALUES + 1)))
                id_sources[aggregate.name].append(_IdQuery(plan, stats))
        self._id_sources = id_sources
        self._last_stats = stats
        return Stats((*stats.aggregates, *hidden_columns), stats.by)

    def _id_sources_of(self, subjects: Sequence[Subject]) -> list[str | _IdQuery]:
        """Return where to find the ids of the messages that these columns quote: hidden columns, or further queries."""
        return [source for subject in subjects for source in self._id_sources.get(str(subject), ())]


def _shortened(cell: Cell) -> Cell:
    return cell[: group_by_dimensions.COMPUTED_CHARACTERS] if isinstance(cell, str) else cell


def group_of_cells(cells: Iterable[Cell]) -> Group:
    return tuple(None if cell is None else str(cell) for cell in cells)


def _subject_of(value: Value, *, is_column: bool) -> Subject:
    """What a condition must test to tell whether a row has a value."""
    if is_column or isinstance(value.source, Builtin):
        return value.source
    return _SUBJECTS.get(value.source, group_by_dimensions.shape_field(value.source) or value.source)
