"""Extends the table of a rule so that each row can be traced to its messages.

A notification tells how many messages a row stands for, and links to one. It also keeps the id of each message that a
text in the row quotes, so that an erasure of that message removes the text.
"""

from collections.abc import Sequence
from typing import NamedTuple

from common import ids
from common.errors import TableLimitError
from common.protocol.alert_rules import Group
from common.protocol.notifications import TextSources, Values
from common.query import dimensions
from common.query.expressions import Aggregate, Value
from common.query.plan import Plan
from common.query.schema import COLUMNS, ID, INTERNAL, Cell, Kind, Schema, is_internal
from common.query.sources import SUBJECTS
from common.query.stages.base import Stage
from common.query.stages.limit import Limit
from common.query.stages.stats import Stats
from common.query.tree import And, Builtin, Contains, Subject

_MESSAGES = f"{INTERNAL}messages"
_SUBJECTS: dict[str, Subject] = {
    dimensions.LEVEL: Builtin.LEVEL,
    dimensions.PATTERN: Builtin.TEXT,
    dimensions.TOPIC: Builtin.TOPIC,
    **SUBJECTS,
    f"@shape({dimensions.TEXT})": Builtin.TEXT,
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


class TracedPlan:
    """The plan for the first rows of some stages. The constructor raises TableLimitError for too many columns."""

    def __init__(self, stages: Sequence[Stage], rows: int) -> None:
        self._schema = Schema()
        self._quoted: dict[str, list[str]] = {}  # for each computed text, the columns with the ids of its messages
        extended = [self._extended(stage) for stage in stages]
        try:
            self.plan = Plan((*extended, Limit(rows)))
        except ValueError as error:
            limit = f"the table of a rule has at most {COLUMNS - 2} columns, and first() and last() count twice"
            raise TableLimitError(limit) from error
        self._columns = list(self.plan.schema().shown)
        self._dimensions = self._schema.dimension_names()

    def row(self, cells: Sequence[Cell]) -> tuple[Group, Row]:
        """The group and the other contents of a row of the answer."""
        shortened = (cell[: dimensions.COMPUTED_CHARACTERS] if isinstance(cell, str) else cell for cell in cells)
        named = dict(zip(self._columns, shortened, strict=True))
        group = tuple(None if named[name] is None else str(named[name]) for name in self._dimensions)
        values = {name: cell for name, cell in named.items() if name not in self._dimensions and not is_internal(name)}
        quoted = [(name, str(named[key])) for name in values for key in self._quoted.get(name, ()) if named[key]]
        newest = (str(named[ID]),) if named[ID] else ()
        return group, Row(int(named[_MESSAGES] or 0), newest, tuple(values.items()), tuple(quoted))

    def _extended(self, stage: Stage) -> Stage:
        before = self._schema.copy()
        stage.advance(self._schema)
        texts = [name for name in stage.writes() if self._schema.columns[name].kind is Kind.TEXT]
        if not isinstance(stage, Stats):
            inherited = {name: self._sources_of(stage.sources_of(name)) for name in texts}
            self._quoted = {name: keys for name, keys in self._quoted.items() if not stage.changes(name)} | inherited
            return stage
        sources = {
            aggregate.name: self._source_of(aggregate, f"{ID}{number}", before)
            for number, aggregate in enumerate(stage.aggregates)
            if aggregate.name in texts
        }
        self._quoted = {name: [source.name] for name, source in sources.items()}
        count = Aggregate(_MESSAGES, "sum", Value(_MESSAGES)) if before.is_grouped else Aggregate(_MESSAGES, "count")
        newest = Aggregate(ID, "last", Value(ID))
        return Stats((*stage.aggregates, count, newest, *sources.values()), stage.by)

    def _sources_of(self, subjects: Sequence[Subject]) -> list[str]:
        return [key for subject in subjects for key in self._quoted.get(str(subject), ())]

    def _source_of(self, text: Aggregate, name: str, before: Schema) -> Aggregate:
        """The aggregate that gives the id of the message which another one quotes."""
        value = text.value or Value(ID)
        has_value = Contains(_subject_of(value, is_column=value.source in before.columns), "")
        function = text.function if text.implementation().picks_row else "last"
        id_column = next(iter(self._sources_of([value.source])), ID)
        return Aggregate(name, function, Value(id_column), And((text.condition, has_value)))


def _subject_of(value: Value, *, is_column: bool) -> Subject:
    """What a condition must test to tell whether a row has a value."""
    if is_column or isinstance(value.source, Builtin):
        return value.source
    return _SUBJECTS.get(value.source, dimensions.shaped_field(value.source) or value.source)
