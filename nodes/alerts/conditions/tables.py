"""Asks the log for the groups of a rule in a range of time, with table queries."""

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

import msgspec

from common import ids
from common.client.log import LogClient, loop_time
from common.client.table_pages import TablePages
from common.errors import TableLimitError
from common.protocol.alert_rules import Group, Rule
from common.protocol.messages import Page, Read
from common.protocol.notifications import LINES, TextSources, Values
from common.protocol.search import Search, upgraded_search
from common.protocol.tables import Tabulate, Tabulated, decoded_plan, encoded_plan
from common.query import dimensions, masking
from common.query.parser import parse
from common.query.sources import SUBJECTS
from common.query.table.parser import parse_table
from common.query.table.plan import (
    COLUMNS,
    ID,
    Aggregate,
    Cell,
    Dimension,
    Kind,
    Limit,
    Plan,
    Schema,
    Stats,
    TableStage,
    Value,
)
from common.query.tree import And, Builtin, Contains, Subject
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import GROUPS
from nodes.alerts.destinations.links import group_query

CONCURRENT_TABLES = 2  # so that one slow table does not hold up all rules
_MESSAGES = "\0messages"  # like ID, a column that users' queries do not have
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


class Tables:
    """The queries of all rules. They raise UnavailableError, CostlyQueryError and TableLimitError.

    Args:
        rest_s: gives the pause after a table from the seconds that it took.
    """

    def __init__(self, client: LogClient, rest_s: Callable[[float], float]) -> None:
        self._client = client
        self._rest_s = rest_s
        self._running = asyncio.Semaphore(CONCURRENT_TABLES)
        self._resting = asyncio.Lock()
        self._worked_s = 0.0  # since the last rest
        self._had_rows: set[str] = set()  # the rules whose last table had rows

    async def counts(self, rule: Rule, span: Span, above: int = 0) -> dict[Group, Row]:
        """The GROUPS largest groups that have more than `above` matches."""
        by = tuple(Dimension(str(index), Value(name)) for index, name in enumerate(rule.by))
        _, *selection = parse_table(f"| stats count() as n | where n>{above} | sort n desc").plan.stages
        rows = await self._rows(rule, span, [Stats((Aggregate("n", "count"),), by), *selection])
        return {normalised(rule, group): row._replace(values=()) for group, row in reversed(rows.items())}

    async def computed(self, rule: Rule, span: Span) -> dict[Group, Row]:
        """The first GROUPS rows of a rule's own table."""
        return await self._rows(rule, span, _plan(rule).stages)

    async def sizes(self, rule: Rule, span: Span) -> dict[Group, Row]:
        """The groups of a rule's own table, before the stages that select those that fire."""
        stages = _plan(rule).stages
        last = max(index for index, stage in enumerate(stages) if isinstance(stage, Stats))
        return await self._rows(rule, span, stages[: last + 1])

    async def lines(self, rule: Rule, group: Group, span: Span) -> tuple[str, ...]:
        """The ids of the first matches of a group; none if no search selects exactly that group."""
        query = group_query(rule.query, dict(zip(rule.by, group, strict=True)))
        if rule.by and (dimensions.PATTERN in rule.by or query == rule.query.strip()):
            return ()
        search = Search.of(parse(query, has_topics=True)) if rule.by else upgraded_search(rule.search)
        after, before = ids.previous(ids.first_id(span[0])), ids.first_id(span[1])
        request = Read(after=after, before=before, limit=LINES, search=search, topics=rule.topics)
        return tuple(message.id for message in (await self._client.ask(request, Page)).entries)

    async def has_message(self, rule: Rule, message_id: str) -> bool:
        return bool(await self._client.messages([message_id], rule.topics))

    async def _rows(self, rule: Rule, span: Span, stages: Sequence[TableStage]) -> dict[Group, Row]:
        plan, source_columns = _with_sources(stages)
        # Reading ids doubles the cost of a table, and most tables of alert rules have no rows.
        if rule.name not in self._had_rows and not await self._table(rule, span, Plan((*stages, Limit(1)))):
            return {}
        rows, width, columns = dict[Group, Row](), len(rule.by), [*plan.schema().columns]
        for row in await self._table(rule, span, plan):
            cells = [cell[: dimensions.COMPUTED_CHARACTERS] if isinstance(cell, str) else cell for cell in row]
            values = dict(zip(columns[width:], cells[width:], strict=True))
            messages, newest = values.pop(_MESSAGES), values.pop(ID)
            group = tuple(None if cell is None else str(cell) for cell in cells[:width])
            quoted = tuple((name, str(source)) for name, key in source_columns.items() if (source := values.pop(key)))
            rows[group] = Row(int(messages or 0), (str(newest),) if newest else (), tuple(values.items()), quoted)
        if rows:
            self._had_rows.add(rule.name)
        else:
            self._had_rows.discard(rule.name)
        return rows

    async def _table(self, rule: Rule, span: Span, plan: Plan) -> list[list[Cell]]:
        request = Tabulate(
            after=ids.previous(ids.first_id(max(span[0], 0))),
            before=ids.first_id(span[1]),
            search=upgraded_search(rule.search),
            topics=rule.topics,
            plan=encoded_plan(plan),
        )
        async with self._running:
            await self._rest()
            began_s = loop_time()
            try:
                pages = await self._pages(request)
            finally:
                self._worked_s += loop_time() - began_s
        return [row for page in pages for row in msgspec.json.decode(page.json_rows(), type=list[list[Cell]])]

    async def _rest(self) -> None:
        """Pause for the earlier tables. The pause is computed anew each second, as the writers may have slowed down."""
        async with self._resting:
            began_s = loop_time()
            while (remaining_s := began_s + self._rest_s(self._worked_s) - loop_time()) > 1:
                await asyncio.sleep(1)
            self._worked_s = 0.0
            await asyncio.sleep(max(remaining_s, 0))

    async def _pages(self, request: Tabulate) -> list[Tabulated]:
        table = TablePages(request)
        while not table.is_complete:
            table.add(await self._client.ask(table.request, Tabulated))
        return table.pages


def normalised(rule: Rule, group: Group) -> Group:
    """The form in which groups of tables and of Match compare equal: readable patterns, and truncated values."""
    return tuple(
        value and (masking.spelled(value) if name == dimensions.PATTERN else value)[: dimensions.characters_of(name)]
        for name, value in zip(rule.by, group, strict=False)
    )


def _plan(rule: Rule) -> Plan:
    """The table of a computed rule. A rule that release 0.3.0 has copied lacks its stored plan."""
    return decoded_plan(rule.plan) if rule.plan else parse_table(rule.query, has_topics=True).plan


def _with_sources(stages: Sequence[TableStage]) -> tuple[Plan, dict[str, str]]:
    """A plan whose rows also have the number of their messages, and the id of one.

    Each computed text gets a column with the id of the message that it quotes. Their names are returned, by the text's.
    """
    count, extended = Aggregate(_MESSAGES, "count"), list(stages)
    schema, source_columns = Schema(), dict[str, str]()
    for index, stage in enumerate(stages):
        is_grouped = schema.is_grouped
        schema.apply(stage)
        if isinstance(stage, Stats):
            sources = {
                text.name: Aggregate(
                    f"{ID}{number}",
                    text.function,
                    Value(source_columns.get(str(text.value.source), ID)),
                    And((text.condition, Contains(_subject_of(text.value, is_column=is_grouped), ""))),
                )
                for number, text in enumerate(stage.aggregates)
                if text.value and schema.columns[text.name] is Kind.TEXT
            }
            added = count, Aggregate(ID, "last", Value(ID)), *sources.values()
            extended[index] = Stats((*stage.aggregates, *added), stage.by)
            count = Aggregate(_MESSAGES, "sum", Value(_MESSAGES))
            source_columns = {name: source.name for name, source in sources.items()}
    try:
        return Plan((*extended, Limit(GROUPS))), source_columns
    except ValueError as error:
        limit = f"the table of a rule has at most {COLUMNS - 2} columns, and first() and last() count twice"
        raise TableLimitError(limit) from error


def _subject_of(value: Value, *, is_column: bool) -> Subject:
    """What a condition must test to tell whether a row has a value."""
    if is_column or isinstance(value.source, Builtin):
        return value.source
    return _SUBJECTS.get(value.source, dimensions.shaped_field(value.source) or value.source)
