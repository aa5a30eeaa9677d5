"""The hint of a table: about its conditions, a field that no message has, or values that were skipped."""

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import cast

from common.protocol.search import TREE_CHARACTERS, Search, staged_of, stages_of
from common.protocol.tables import Answer
from common.query import readability
from common.query.plan import Plan, combined, is_changed, on_messages, stored_subjects
from common.query.schema import TIME, Schema
from common.query.tree import EVERYTHING, Condition, Or, terms
from facade.api import query
from facade.api.read import hints, unreadable
from facade.api.services import Services


def for_table(services: Services, wanted: query.Query, plan: Plan, answer: Answer, must_end: Callable[[], bool]) -> str:
    """The hint for the answer to a plan; "" if nothing looks wrong. The first check that has a hint wins."""
    wanted = replace(wanted, search=with_conditions_of(plan, wanted.search))
    has_matches = answer.messages > 0
    caveats = answer.caveats

    hint = hints.for_query(services, wanted, must_end, has_matches=has_matches)
    if not hint and not answer.is_readable:
        hint = unreadable.for_comparisons(services.client, wanted, must_end)
    if hint:
        return hint
    if caveats.unreadable:
        return readability.explained(*caveats.unreadable)
    if has_matches:
        hint = for_missing_field(services, wanted, plan, must_end)
        if hint:
            return hint
    if caveats.skipped:
        first_column = next(iter(caveats.skipped))
        return caveats.about_skipped(first_column)
    hint = caveats.hint or for_stages(plan)
    if hint:
        return hint
    omits_nothing = bool(answer.omits_nothing)
    return hints.for_omissions(services, wanted, must_end, has_matches=has_matches, omits_nothing=omits_nothing)


def with_conditions_of(plan: Plan, search: Search) -> Search:
    """A search that finds the same, but also has a plan's conditions on messages, so that they are checked too."""
    conditions = tuple(_terms_on_stored_messages(plan))
    if not conditions:
        return search
    # "Everything or these conditions" is always true, so it mentions the conditions without changing the matches.
    extended = Search.of(combined([staged_of(search), Or((EVERYTHING, *conditions))]))
    return extended if len(extended.tree) <= TREE_CHARACTERS else search


def _terms_on_stored_messages(plan: Plan) -> Iterator[Condition]:
    """The terms in the plan's conditions that test a message as it is stored, not a value that a stage computed."""
    stages = list(on_messages(plan.stages))
    for index, stage in enumerate(stages):
        for condition in stage.conditions():
            for term, _ in terms(condition):
                if term.subject != TIME and not is_changed(term.subject, stages[:index]):
                    yield cast("Condition", term)


def for_missing_field(services: Services, wanted: query.Query, plan: Plan, must_end: Callable[[], bool]) -> str:
    """The hint for a field that a plan reads, and that no message in the range has; else ""."""
    searched = stages_of(wanted.search)
    read = hints.fields_behind(stored_subjects(list(on_messages(plan.stages))))
    hint = hints.for_missing_field(
        services, wanted, (name for name in read if not is_changed(name, searched)), must_end
    )
    # Two common mistakes look like a missing field: a guessed name for the time, and arithmetic such as a/b.
    if re.search(r"field [_@]?(time|timestamp|ts)\.$", hint):
        return f"{hint} The time of a message is {TIME}. To group by it, give a step, such as 5m."
    if re.search(r"\w[-/]\w", hint):
        return f"{hint} To compute a value, use math first: | math a / b as c."
    return hint


def for_stages(plan: Plan) -> str:
    """The first hint that a stage has about its own use."""
    schema = Schema()
    for index, stage in enumerate(plan.stages):
        if hint := stage.hint(schema, plan.stages[:index]):
            return hint
        stage.advance(schema)
    return ""
