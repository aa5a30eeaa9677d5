"""The advisor's entry points: they check a finished search, count or table for likely mistakes in its query.

Each returns a list of *findings*, which become the `hint` and `suggestion` of the response. The checks run in a fixed
order, and stop at the first that finds something:

1. Is the query's text ambiguous?
2. Does it name a topic or field that does not exist?
3. Does it compare values that are *unreadable*, such as "fast" in `took_ms>100`?
4. Does it *omit* messages that its author probably wants?

A corrected query, if there is one, then replaces that finding. Checks that need extra searches run only if the text or
the answer gives a reason, and stop when `must_end()` returns True.

Other warnings are elsewhere: those about rules in `facade.alerts.query_advice`, those of Loki's API in
`facade.loki.logql.query_warnings`, and a stage's warning about its own use in its method `hint`.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple, cast

from common import ids
from common.protocol.search import TREE_CHARACTERS, Search
from common.query.conditions import bare_numbers
from common.query.conditions.condition_tree import EVERYTHING, Condition, Or, terms
from common.query.pipelines.column_types import TIME, Schema
from common.query.pipelines.pipeline_plans import Plan, combined, is_changed, on_messages, stored_subjects
from common.query.protocol.search import encoded_search, staged_of
from common.query.protocol.tables import Answer
from common.query.stages.limit import Limit
from common.query.stages.where import Where
from facade.api import query_string
from facade.query import search_params
from facade.query.advisor import (
    missed_match_warnings,
    pasted_text,
    query_text_checks,
    suggestions,
    unknown_fields_and_topics,
    unparsable_value_warnings,
)
from facade.query.advisor.field_and_value_lookups import range_of
from facade.query.advisor.findings import (
    Ambiguity,
    Correction,
    FieldUse,
    Findings,
    IfEmpty,
    NoNumbers,
    OnlyWholeNumber,
    Pitfall,
    SkippedValues,
    StageWarning,
    UnreadableExample,
)
from facade.query.counts import Question
from facade.query.handler_dependencies import QueryServices
from facade.query.schema import Counts


class SearchOutcome(NamedTuple):
    """What a response has shown.

    Attributes:
        end: the cursor of the next response; None in the last one.
        is_readable, omits_nothing: the nodes have ruled out unreadable values or omissions, which saves a search.
    """

    has_matches: bool
    end: str | None = None
    is_readable: bool = False
    omits_nothing: bool = False


def for_search(
    services: QueryServices, query: search_params.Query, outcome: SearchOutcome, must_end: Callable[[], bool]
) -> Findings:
    """Return the findings about a search for messages, given what its response has shown."""
    findings = _find_mistakes(services, query, outcome, must_end) or _find_omissions(services, query, outcome, must_end)
    parameters = query.sent or query.given
    findings = _with_suggestion(services, parameters, outcome, findings, must_end)
    return _with_wildcard_hint(findings, query.search, parameters, outcome)


def for_poll(services: QueryServices, query: search_params.Query) -> Findings:
    """Only the findings that cost no request, for a reader that may ask often."""
    return suggestions.for_spelling(services, query_string.as_list(query.given.get("q", []))) or for_text(query)


def for_count(
    services: QueryServices,
    parameters: query_string.Parameters,
    question: Question,
    answer: Counts,
    outcome: SearchOutcome,
    *,
    must_end: Callable[[], bool],
) -> Findings:
    """Return the findings about a request to `/v1/counts`: `question` is the parsed request, `answer` its result.

    Besides the checks for any search, this warns if the field for statistics has unreadable values or no numbers.
    """
    query = question.messages
    findings = _find_mistakes(services, query, outcome, must_end)
    field = question.request.of  # the numeric field of the statistics
    if field and outcome.has_matches:
        if not findings and not outcome.is_readable:
            findings = unparsable_value_warnings.for_statistics(services.client, query, field, must_end, outcome.end)

        # Only a complete answer, which has no cursor, shows that no step has any numbers.
        if not findings and not outcome.end and not any(step.stats for step in answer.counts):
            findings = [NoNumbers(field)]

    findings = findings or _find_omissions(services, query, outcome, must_end)
    lacks_values = _lacks_values(question, answer)
    findings = _with_suggestion(services, parameters, outcome, findings, must_end, lacks_values=lacks_values)
    return _with_wildcard_hint(findings, query.search, parameters, outcome)


def for_table(
    services: QueryServices,
    parameters: query_string.Parameters,
    query: search_params.Query,
    plan: Plan,
    answer: Answer,
    *,
    must_end: Callable[[], bool],
) -> Findings:
    """Return the findings about a request to `/v1/table`, including a corrected query if there is one.

    `plan` holds the query's stages, and `answer` their result.
    """
    findings = for_plan(services, query, plan, answer, must_end)

    # Warn of a `step` parameter that the query's plan does not use.
    step = str(parameters.get("step") or "all")
    if not findings and step != "all" and search_params.step(step) != plan.step_ms:
        findings = [Ambiguity(Pitfall.IGNORED_STEP, step)]
    # Might some messages lack the field `service` or `host` that the query reads? They appear as null in the rows,
    # unless a `limit` or `where` stage hides them.
    lacks_values = not {"service", "host"}.isdisjoint(stored_subjects(plan.stages)) and (
        any(isinstance(stage, Limit | Where) for stage in plan.stages) or b"null" in answer.pages[-1].json_rows()
    )
    has_matches = answer.messages > 0
    findings = suggestions.for_answer(
        services, parameters, findings, must_end, has_matches=has_matches, reads_stages=True, lacks_values=lacks_values
    )
    return _with_wildcard_hint(findings, query.search, parameters, SearchOutcome(has_matches))


def for_plan(
    services: QueryServices, query: search_params.Query, plan: Plan, answer: Answer, must_end: Callable[[], bool]
) -> Findings:
    """Return the first finding about a table query and its result, without looking for a corrected query."""
    # The conditions of `where` stages are checked like those of the search.
    query = replace(query, search=with_conditions_of(plan, query.search))
    outcome = SearchOutcome(answer.messages > 0, None, bool(answer.is_readable), bool(answer.omits_nothing))

    # The caveats are what the nodes noticed while they computed the table, such as values that they had to skip.
    caveats = answer.caveats

    # Return the first of these findings, which are ordered by importance.
    if findings := _find_mistakes(services, query, outcome, must_end):
        return findings
    if caveats.unreadable:
        return [UnreadableExample(*caveats.unreadable)]
    if outcome.has_matches and (findings := unknown_fields_and_topics.field_of_plan(services, query, plan, must_end)):
        return findings
    if caveats.skipped:
        return [SkippedValues(next(iter(caveats.skipped)), caveats)]
    if caveats.hint:
        return [StageWarning(caveats.hint)]
    return for_stages(plan) or _find_omissions(services, query, outcome, must_end)


def for_text(query: search_params.Query) -> Findings:
    """Report a mistake that shows without any search: a reversed time range, or ambiguous syntax."""
    if "to" in query.given:
        time_range = range_of(query.given)
        if ids.time_ms(time_range.before) <= ids.time_ms(time_range.after or ids.first_id(0)):
            return [Ambiguity(Pitfall.REVERSED_RANGE)]
    ambiguity = query_text_checks.screen(query.search, *query_string.as_list(query.given.get("q", []))).ambiguity
    return [ambiguity] if ambiguity else []


def for_names(
    services: QueryServices, query: search_params.Query, must_end: Callable[[], bool], *, has_matches: bool
) -> Findings:
    """Report a topic in the query that does not exist, or else a field that no message has.

    If the query has matches, the fields that every match must have obviously exist, and are not looked up.
    """
    suspicions = query_text_checks.screen(query.search, *query_string.as_list(query.given.get("q", [])))
    if suspicions.topics and (findings := unknown_fields_and_topics.topic(services, suspicions.topics)):
        return findings
    names = suspicions.optional_fields if has_matches else suspicions.fields
    return unknown_fields_and_topics.field(services, query, names, FieldUse.CONDITION, must_end) if names else []


def for_stages(plan: Plan) -> Findings:
    """Ask each stage of a plan for a warning about how it is used, and report the first one."""
    # The schema lists the columns that exist before a stage. `advance` applies the stage's changes to it.
    schema = Schema()
    for index, stage in enumerate(plan.stages):
        if sentence := stage.hint(schema, plan.stages[:index]):
            return [StageWarning(sentence)]
        stage.advance(schema)
    return []


def with_conditions_of(plan: Plan, search: Search) -> Search:
    """Embed a plan's conditions in a search without changing its matches, so that the advisor checks them too."""
    conditions = tuple(_terms_on_stored_messages(plan))
    if not conditions:
        return search
    # "Everything or these conditions" is always true, so it mentions the conditions without changing the matches.
    extended = encoded_search(combined([staged_of(search), Or((EVERYTHING, *conditions))]))
    return extended if len(extended.tree) <= TREE_CHARACTERS else search


def _terms_on_stored_messages(plan: Plan) -> Iterator[Condition]:
    """Yield the terms in the plan's conditions that test stored values, rather than ones computed by a stage."""
    stages = list(on_messages(plan.stages))
    for index, stage in enumerate(stages):
        for condition in stage.conditions():
            for term, _ in terms(condition):
                if term.subject != TIME and not is_changed(term.subject, stages[:index]):
                    yield cast("Condition", term)


def _find_mistakes(
    services: QueryServices, query: search_params.Query, outcome: SearchOutcome, must_end: Callable[[], bool]
) -> Findings:
    """Look for likely mistakes in a query, and return the findings of the first check that has any.

    The checks are: ambiguous text, unknown topics or fields, and values that a comparison cannot parse. Names are
    checked only on the first and the last page of a result, because that check covers the whole time range. Values are
    not checked if the nodes have already found them all readable (`outcome.is_readable`).
    """
    findings = for_text(query)
    if not findings and not _is_middle_page(query.given, outcome):
        findings = for_names(services, query, must_end, has_matches=outcome.has_matches)
    if not findings and not outcome.is_readable:
        findings = unparsable_value_warnings.for_comparisons(services.client, query, must_end, outcome.end)
    return findings


def _find_omissions(
    services: QueryServices, query: search_params.Query, outcome: SearchOutcome, must_end: Callable[[], bool]
) -> Findings:
    """Warn if the query misses messages that its author probably wants, as `level>=error` misses a status of 500.

    This takes an extra search. It is skipped if the nodes have ruled such messages out, on the pages between the first
    and the last, and if the request has no `q`.
    """
    # With the cursor `after`, the nodes have seen only a part of the time range, so they cannot rule anything out.
    is_ruled_out = outcome.omits_nothing and "after" not in query.given
    if is_ruled_out or _is_middle_page(query.given, outcome):
        return []
    has_query_text = any(query_string.as_list(query.given.get("q", [])))
    if not has_query_text:
        return []
    return missed_match_warnings.for_search(
        services.client, query, must_end, has_matches=outcome.has_matches, end=outcome.end
    )


def _with_suggestion(
    services: QueryServices,
    parameters: query_string.Parameters,
    outcome: SearchOutcome,
    findings: Findings,
    must_end: Callable[[], bool],
    *,
    lacks_values: bool = False,
) -> Findings:
    """Return a suggestion for a corrected query if there is one, and otherwise the given findings.

    The costly search for a correction is skipped unless something looks suspicious. `lacks_values` says that matches
    lack a field by which they are grouped.
    """
    texts = query_string.as_list(parameters.get("q", []))
    is_suspicious = (
        findings or lacks_values or services.formats.configured or query_text_checks.may_need_suggestion(*texts)
    )
    if texts and not is_suspicious:
        is_suspicious = pasted_text.may_apply(texts[-1], has_matches=outcome.has_matches)
    if not is_suspicious or _is_middle_page(parameters, outcome):
        return findings

    # An empty page of a longer search does not show that the query finds nothing, so None stands for "unknown".
    covers_part_of_range = outcome.end or not _is_first_page(parameters)
    has_matches = None if covers_part_of_range and not outcome.has_matches else outcome.has_matches
    return suggestions.for_answer(
        services, parameters, findings, must_end, has_matches=has_matches, lacks_values=lacks_values
    )


def _with_wildcard_hint(
    findings: Findings, search: Search, parameters: query_string.Parameters, outcome: SearchOutcome
) -> Findings:
    """Name the wildcard for the first bare number of a search that has found nothing, unless it has a correction.

    This is not a correction, because lines about another order would pass for the answer. And it takes no search,
    because looking inside longer numbers is much slower than the search that was asked for.
    """
    has_correction = any(isinstance(finding, Correction) for finding in findings)
    if outcome.has_matches or has_correction or not _is_first_page(parameters):
        return findings
    for term, is_positive in terms(staged_of(search).conditions):
        if is_positive and (digits := bare_numbers.digits_of(term)):
            hint = OnlyWholeNumber(digits)
            return [*findings, IfEmpty(hint) if outcome.end else hint]
    return findings


def _is_first_page(parameters: query_string.Parameters) -> bool:
    """True for a request that begins at an end of its time range, and not at a cursor or a position."""
    return {"after", "position"}.isdisjoint(parameters)


def _is_middle_page(parameters: query_string.Parameters, outcome: SearchOutcome) -> bool:
    """True for a response between the first and the last. Only those two get the checks of the whole range."""
    return bool(outcome.end) and "after" in parameters


def _lacks_values(question: Question, answer: Counts) -> bool:
    """Check whether a count is grouped by a field that its matches lack, which suggests a wrong field name.

    An ordinary field counts as lacking only if no match has it. For `service`, `host` and `level`, one match without it
    is enough, because the user probably wants `@service`, `@host` or `@level`, which find more.
    """
    messages = sum(step.messages for step in answer.counts)
    for index, name in enumerate(question.request.by[:1] or question.request.group):
        # Count the matches that have a value. An answer has either `groups`, or the counts of one field in `by`.
        groups = (group for step in answer.counts for group in step.groups or ())
        with_value = sum(group.messages for group in groups if group.values[index] is not None)
        with_value += sum(sum(step.by.values()) for step in answer.counts if step.by)
        if with_value < messages and (not with_value or name in ("service", "host", "level")):
            return True
    return False
