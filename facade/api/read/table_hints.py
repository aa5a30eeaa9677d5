"""The hint of a table: about its conditions, a field that no message has, or values that were skipped."""

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import replace

from common.protocol.search import TREE_CHARACTERS, Search, staged_of, stages_of
from common.protocol.tables import Skipped, Tabulated
from common.query import quantities, stages
from common.query.dimensions import TEXT, is_field, shaped_field
from common.query.sources import SUBJECTS
from common.query.table.plan import TIME, Kind, Math, Plan, Schema, Stats, TableStage, Where, conditions_of, sources_of
from common.query.text import folded
from common.query.tree import EVERYTHING, And, Condition, Equals, Not, Or, Unreadable, terms
from facade.api import query
from facade.api.read import hints, unreadable
from facade.api.services import Services


def for_table(
    services: Services, wanted: query.Query, plan: Plan, reply: Tabulated, must_end: Callable[[], bool]
) -> str:
    """The hint for the reply to a plan; "" if nothing looks wrong."""
    # These conditions are checked like those of the search, but select nothing.
    if conditions := tuple(_conditions_on_messages(plan)):
        search = Search.of(stages.combined([staged_of(wanted.search), Or((EVERYTHING, *conditions))]))
        wanted = replace(wanted, search=search) if len(search.tree) <= TREE_CHARACTERS else wanted
    check = hints.for_query if reply.is_readable else hints.for_search
    if hint := check(services, wanted, must_end, has_matches=reply.messages > 0):
        return hint
    if cell := reply.unreadable:
        return unreadable.for_example(Unreadable(cell.column, cell.kind), cell.example)
    fields = list(_stored_fields(plan, wanted.search)) if reply.messages else []
    if hint := hints.for_missing_field(services, wanted, fields, must_end):
        if re.search(r"field [_@]?(time|timestamp|ts)\.$", hint):
            return f"{hint} The time of a message is {TIME}. To group by it, give a step, such as 5m."
        has_operator = re.search(r"\w[-/]\w", hint)
        return f"{hint} To compute a value, use math first: | math a / b as c." if has_operator else hint
    return _for_skipped(reply.skipped[0]) if reply.skipped else _for_compared_columns(plan)


def _stages_on_messages(plan: Plan) -> Iterator[tuple[TableStage, frozenset[str]]]:
    """The stages up to the first Stats, each with the names that are computed before it."""
    computed = frozenset([TIME])
    for stage in plan.stages:
        yield stage, computed
        if isinstance(stage, Stats):
            return
        if isinstance(stage, Math):
            computed |= {stage.name}


def _conditions_on_messages(plan: Plan) -> Iterator[Condition]:
    for stage, computed in _stages_on_messages(plan):
        for condition in conditions_of(stage):
            yield from _terms_on_messages(condition, computed)


def _terms_on_messages(condition: Condition, computed: frozenset[str]) -> Iterator[Condition]:
    match condition:
        case And(operands) | Or(operands):
            for operand in operands:
                yield from _terms_on_messages(operand, computed)
        case Not(operand):
            yield from _terms_on_messages(operand, computed)
        case _ if condition.subject not in computed:
            yield condition


def _stored_fields(plan: Plan, search: Search) -> Iterator[str]:
    others = {"", *SUBJECTS, *(name for stage in stages_of(search) for name in stage.names)}
    for stage, computed in _stages_on_messages(plan):
        names = (name for name in sources_of(stage) if isinstance(name, str) and shaped_field(name) != TEXT)
        fields = (name if is_field(name) else shaped_field(name) for name in names)
        yield from (field for field in fields if field not in others and field not in computed)


def _for_compared_columns(plan: Plan) -> str:
    schema = Schema()
    for stage in plan.stages:
        texts = {folded(name) for name, kind in schema.columns.items() if kind is Kind.TEXT}
        for term, _ in terms(stage.condition if isinstance(stage, Where) else EVERYTHING):
            if isinstance(term, Equals) and term.text in texts:
                return (
                    f'{term.subject} is compared with the text "{term.text}", not with that column. '
                    "To compare two numbers, write | math a - b as d | where d=0."
                )
        schema.apply(stage)
    return ""


def _for_skipped(skipped: Skipped) -> str:
    example = skipped.example
    hint = f"The column {skipped.column} skips values, such as {json.dumps(example, ensure_ascii=False)}."
    if quantities.number(example) is not None:
        return f"{hint} It has no unit, or is out of range."
    if quantities.seconds(example) is not None:
        return f"{hint} To read durations, write seconds(NAME), as in p99(seconds(dur))."
    if quantities.size(example) is not None:
        return f"{hint} To read sizes, write bytes(NAME), as in sum(bytes(size))."
    return hint
