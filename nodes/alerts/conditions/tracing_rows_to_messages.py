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
from common.query import group_by_dimensions
from common.query.column_types import COLUMNS, ID, INTERNAL, Cell, Kind, Schema, is_internal
from common.query.condition_tree import And, Builtin, Contains, Subject
from common.query.expressions import Aggregate, Dimension, Value
from common.query.pipeline_plans import Plan
from common.query.protocol.tables import Answer
from common.query.service_and_host import DERIVED
from common.query.stages.base import Stage
from common.query.stages.limit import Limit
from common.query.stages.stats import Stats

QUOTED_MESSAGES = 100  # limit on the messages that one text may quote
LISTED_VALUES = 100_000  # limit on the values of all groups whose messages are looked up
TOO_MANY_VALUES = "(too many values)"  # stands for a text that an erasure could not find

_IdsByGroup = Mapping[Group, list[str]] | None  # None if there are too many
_MESSAGES = f"{INTERNAL}messages"
_SUBJECTS: dict[str, Subject] = {
    group_by_dimensions.PATTERN: Builtin.TEXT,
    **DERIVED,
    f"@shape({group_by_dimensions.TEXT})": Builtin.TEXT,
}


class Row(NamedTuple):
    """A group in a table: the number of its matches, the id of the newest one if it has any, and its other columns."""

    messages: int
    ids: tuple[str, ...]
    values: Values
    text_sources: TextSources = ()

    @property
    def last_ms(self) -> int:
        return ids.time_ms(self.ids[-1]) if self.ids else 0

    @property
    def example_ids(self) -> tuple[str, ...]:
        """A notification shows the messages that EXAMPLE_COLUMN quotes, or else `ids`."""
        quoted = {message_id for name, message_id in self.text_sources if name == EXAMPLE_COLUMN}
        return tuple(sorted(quoted)[-LINES:]) or self.ids


class _QuotedValues(NamedTuple):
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
        # _QuotedValues is a further query.
        self._quoted: dict[str, list[str | _QuotedValues]] = {}
        self._last_stats: Stats | None = None
        try:
            for stage in stages:
                self._stages.append(self._with_hidden_columns(stage))
            self.plan = Plan((*self._stages, Limit(rows)))
        except ValueError as error:
            limit = f"the table of a rule has at most {COLUMNS - 2} columns, and first() and last() count twice"
            raise TableLimitError(limit) from error

        # Collect the distinct further tables that any text needs.
        sources = (source for sources in self._quoted.values() for source in sources)
        self._listings = list(dict.fromkeys(source for source in sources if isinstance(source, _QuotedValues)))
        self.listing_plans = [listing.plan for listing in self._listings]

    def rows(self, answer: Answer, listed: Sequence[Answer]) -> dict[Group, Row]:
        """Convert the answer to `plan` into one Row for each group. `listed` has the answers to `listing_plans`."""
        ids_by_group = {
            listing: self._listed_ids(listing, table) for listing, table in zip(self._listings, listed, strict=True)
        }
        columns = list(self.plan.schema().shown)
        dimension_names = self._schema.dimension_names()
        rows = {}
        for cells in answer.rows():
            # Split the row into its group and its values, which are all other columns except the hidden ones.
            cells_by_name = dict(zip(columns, map(_shortened, cells), strict=True))
            group = _group_of(cells_by_name[name] for name in dimension_names)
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
                messages=int(cells_by_name[_MESSAGES] or 0),
                ids=(str(cells_by_name[ID]),) if cells_by_name[ID] else (),
                values=tuple(values.items()),
                text_sources=tuple(text_sources),
            )
        return rows

    def groups(self, answer: Answer) -> list[Group]:
        """Only the groups in the answer to `plan`."""
        columns = list(self.plan.schema().shown)
        places = [columns.index(name) for name in self._schema.dimension_names()]
        return [_group_of(_shortened(cells[place]) for place in places) for cells in answer.rows()]

    def _listed_ids(self, listing: _QuotedValues, answer: Answer) -> _IdsByGroup:
        """Return the ids of the messages that an aggregate such as `values(user)` quotes; None if too many.

        `answer` has one row for each group and distinct value: the group's keys, the value, and the id of a message
        with it. The result lists those ids by group. Only the last `stats` stage has the rule's groups, so the ids for
        an earlier one go under (), and count for every group.
        """
        has_rule_groups = listing.stats is self._last_stats
        ids_by_group = defaultdict[Group, list[str]](list)
        for number, row in enumerate(answer.rows()):
            if number == LISTED_VALUES:
                return None
            *group_cells, _value, message_id = row
            if message_id:
                group = _group_of(map(_shortened, group_cells)) if has_rule_groups else ()
                ids_by_group[group].append(message_id)
        return ids_by_group

    def _quoted_ids(
        self, name: str, cells: Mapping[str, Cell], group: Group, ids_by_group: Mapping[_QuotedValues, _IdsByGroup]
    ) -> list[str] | None:
        """Return the ids of the messages that column `name` of a row quotes, or None if there are too many.

        `cells` is the row, with its hidden columns, and `group` is its group. `ids_by_group` has the result of
        `_listed_ids` for each further query.
        """
        message_ids = []
        for source in self._quoted.get(name, ()):
            if isinstance(source, str):
                # A text such as `last(error)` quotes one message, whose id is in the hidden column `source`.
                if cells[source]:
                    message_ids.append(str(cells[source]))
            else:
                # A text such as `values(user)` quotes many. A further query has listed them by group, or under () for
                # all groups.
                listed = ids_by_group[source]
                if listed is None:
                    return None
                message_ids += listed.get(group) or listed.get((), [])
        return message_ids if len(message_ids) <= QUOTED_MESSAGES else None

    def _with_hidden_columns(self, stage: Stage) -> Stage:
        """Return a stage as it goes into the plan: a `stats` gets hidden columns, and any other is unchanged.

        Call this for each stage in order. It keeps `_schema` up to date with the columns, and `_quoted` with where the
        ids of the messages behind each text column can be found.
        """
        input_schema = self._schema.copy()
        stage.advance(self._schema)
        text_columns = [name for name in stage.writes() if self._schema.columns[name].kind is Kind.TEXT]
        if isinstance(stage, Stats):
            return self._traced_stats(stage, input_schema, text_columns)

        # A text that any other stage computes quotes the same messages as the columns that it is made of.
        inherited = {name: self._sources_of(stage.sources_of(name)) for name in text_columns}
        unchanged = {name: sources for name, sources in self._quoted.items() if not stage.changes(name)}
        self._quoted = unchanged | inherited
        return stage

    def _traced_stats(self, stats: Stats, input_schema: Schema, text_columns: Sequence[str]) -> Stats:
        """Add hidden columns to a `stats` stage, and record in `_quoted` which messages its `text_columns` quote.

        For example, `stats last(error) as e by host` also gets the number of messages, the id of the last one, and the
        id of the last one that has an `error`, which is the message that `e` quotes. `_quoted["e"]` then names that
        column, so that erasing the message can remove the text.
        """
        if input_schema.is_grouped:  # An earlier `stats` has counted the messages, so add up its counts.
            count = Aggregate(_MESSAGES, "sum", Value(_MESSAGES))
        else:
            count = Aggregate(_MESSAGES, "count")
        hidden = [count, Aggregate(ID, "last", Value(ID))]

        quoted: dict[str, list[str | _QuotedValues]] = {}
        for number, aggregate in enumerate(stats.aggregates):
            if aggregate.name not in text_columns or aggregate.value is None:
                continue
            # The input may be a text that an earlier `stats` computed. Then its further queries still apply, and the id
            # to aggregate is in its hidden column, instead of being the row's own id.
            input_sources = self._sources_of([aggregate.value.source])
            quoted[aggregate.name] = [source for source in input_sources if isinstance(source, _QuotedValues)]
            input_id_columns = [source for source in input_sources if isinstance(source, str)]
            id_column = Value(input_id_columns[0] if input_id_columns else ID)

            # Only rows that have a value can be quoted. Every value contains "", so that test selects them.
            subject = _subject_of(aggregate.value, is_column=aggregate.value.source in input_schema.columns)
            condition = And((aggregate.condition, Contains(subject, "")))
            if aggregate.implementation().picks_row:
                # As for first() and last(), the text is that of one row. The same function picks the id of that row.
                hidden_name = f"{ID}{number}"
                hidden.append(Aggregate(hidden_name, aggregate.function, id_column, condition))
                quoted[aggregate.name].append(hidden_name)
            else:
                # The text may quote many rows, as with values(). A further table finds one message for each value.
                by = (*stats.by, Dimension(aggregate.name, aggregate.value))
                newest = Stats((Aggregate(ID, "last", id_column, condition),), by)
                plan = Plan((*self._stages, newest, Limit(LISTED_VALUES + 1)))
                quoted[aggregate.name].append(_QuotedValues(plan, stats))
        self._quoted = quoted
        self._last_stats = stats
        return Stats((*stats.aggregates, *hidden), stats.by)

    def _sources_of(self, subjects: Sequence[Subject]) -> list[str | _QuotedValues]:
        return [source for subject in subjects for source in self._quoted.get(str(subject), ())]


def _shortened(cell: Cell) -> Cell:
    return cell[: group_by_dimensions.COMPUTED_CHARACTERS] if isinstance(cell, str) else cell


def _group_of(cells: Iterable[Cell]) -> Group:
    return tuple(None if cell is None else str(cell) for cell in cells)


def _subject_of(value: Value, *, is_column: bool) -> Subject:
    """What a condition must test to tell whether a row has a value."""
    if is_column or isinstance(value.source, Builtin):
        return value.source
    return _SUBJECTS.get(value.source, group_by_dimensions.shape_field(value.source) or value.source)
