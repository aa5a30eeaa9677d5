"""Warns about a likely mistake in the query of an alert rule, such as a misspelled field, until the rule has matched.

The check searches the log, so the facade caches its results for the list of all rules. Nothing is stored with a rule,
because the result changes with the log: a rule may be created before its first sender starts. The `must_end` callbacks
tell when the request must stop searching.
"""

import math
import time
from collections.abc import Callable, Sequence
from contextlib import suppress

from common import ids
from common.alerts.rules import MOST_RULES, Rule
from common.errors import CostlyQueryError, ServiceError
from common.protocol.requests_and_replies import Page
from common.query.protocol.tables import Answer, Tabulated, decoded_plan
from facade.alerts.handler_dependencies import AlertServices
from facade.alerts.schema import Alert
from facade.query import search_params, table_handler
from facade.query.advisor import (
    missed_match_warnings,
    query_checks,
    suggestions,
    unknown_fields_and_topics,
    unparsable_value_warnings,
)
from facade.query.advisor.field_and_value_lookups import StoredLog
from facade.query.advisor.findings import Correction, Findings, RecentFinding, UnreadableExample
from facade.query.advisor.rewriting import quote_masking
from facade.query.client.parallel_scans import DividedScan

REMEMBERED_S = 60.0
LIST_S = 1.0  # After this time, a list begins no further check. The next list goes on with the other rules.
RECENT_MS = 3_600_000  # `recent` looks back this far, or over the rule's window if that is longer.

_UNCHECKED = (-math.inf, ())


def is_unproven(alert: Alert) -> bool:
    """True until a rule has matched. A table must have had a row, because the mistake may be in its stages."""
    if alert.status:  # It has no query.
        return False
    return not alert.last_matched or (alert.computed and not alert.last_fired)


def check(services: AlertServices, rule: Rule, must_end: Callable[[], bool]) -> Findings:
    """Search for a likely mistake in a rule's query, such as a field that no message has, and cache the findings."""
    findings = _mistakes(services.within(rule.topics), rule, must_end)
    if len(services.rule_advice) >= 2 * MOST_RULES:  # previews and edits leave outdated entries
        services.rule_advice.clear()
    services.rule_advice[rule] = time.monotonic(), findings
    return findings


def check_all(services: AlertServices, rules: Sequence[Rule], must_end: Callable[[], bool]) -> dict[str, Findings]:
    """Return the cached findings of each rule, by its name.

    Before that, stale findings are refreshed for up to about LIST_S, the oldest first.
    """
    cache = services.rule_advice
    began_s = time.monotonic()

    # The cache maps a rule to (when it was checked, its findings).
    checked_s = {rule: cache.get(rule, _UNCHECKED)[0] for rule in rules}
    for rule in services.client.scheduler.paced(sorted(rules, key=checked_s.__getitem__)):
        # The rules are sorted by that time, so once one is fresh, all the remaining ones are fresh too.
        if began_s - checked_s[rule] < REMEMBERED_S or time.monotonic() - began_s > LIST_S or must_end():
            break
        check(services, rule, must_end)
    return {rule.name: cache.get(rule, _UNCHECKED)[1] for rule in rules}


def for_preview(services: AlertServices, rule: Rule, matches: int, must_end: Callable[[], bool]) -> Findings:
    """Return the hints and warnings that a rule's query would get if it were run as a table or a search."""
    scoped_services = services.within(rule.topics)
    if rule.plan:
        question = table_handler.parse({"q": rule.query}, has_topics=services.has_topics, formats=services.formats)

        # The checks expect the answer to a table query, so make one that has only the number of matches.
        counted = Answer([Tabulated(rows=b"[]", messages=matches)])
        findings = query_checks.for_plan(scoped_services, question.messages, question.table.plan, counted, must_end)
    else:
        query = search_params.Query(search=rule.search, given={"q": rule.query})
        findings = query_checks.for_search(scoped_services, query, query_checks.SearchOutcome(matches > 0), must_end)
        findings = findings or unknown_fields_and_topics.field_of_groups(
            scoped_services, rule.search, rule.by, must_end
        )

    # If nothing else is wrong, warn about messages that a term such as `service=cart` misses.
    return findings or omitted(services, rule, must_end)


def omitted(services: AlertServices, rule: Rule, must_end: Callable[[], bool]) -> Findings:
    """The findings about messages that the rule's terms on `service` or `host` miss."""
    return missed_match_warnings.for_rule(services.within(rule.topics).client, rule.search, must_end)


def recent(services: AlertServices, rule: Rule, must_end: Callable[[], bool]) -> Findings:
    """Check recent messages for silent reasons not to fire: values that cannot be compared, or a missing field.

    A rule with neither comparisons nor `stats` costs no request.
    """
    search = rule.search
    plan = decoded_plan(rule.plan) if rule.plan else None
    if plan:
        # The checks look only at a search. So add the table's conditions to it, in a way that does not change its
        # matches.
        search = query_checks.with_conditions_of(plan, search)
    from_ms = ids.now_ms() - max(rule.window_ms, RECENT_MS)
    query = search_params.Query(after=ids.last_id(from_ms - 1), search=search, given={"from": ids.text_of_ms(from_ms)})

    # First look for values that the rule's comparisons cannot read.
    findings = unparsable_value_warnings.for_comparisons(services.client, query, must_end)
    findings = [finding for finding in findings if isinstance(finding, UnreadableExample)]
    if findings or not plan:
        return findings

    # Then, for a table rule, look for a field that the messages lack, or else for a mistake in the stages.
    if _has_match(services, query):  # in an empty range, every field is missing
        findings = unknown_fields_and_topics.field_of_plan(services, query, plan, must_end)
    return [RecentFinding(from_ms, finding) for finding in findings] or query_checks.for_stages(plan)


def _mistakes(services: AlertServices, rule: Rule, must_end: Callable[[], bool]) -> Findings:
    """Look for a mistake in a rule's query, and return the findings.

    That is a corrected query if one can be suggested, or else findings about an ambiguous text or an unknown name.
    """
    log = StoredLog(services, search_params.Query(), must_end)

    # In an empty log every field would seem misspelled, so names are not checked. `finds` gives None if it cannot tell.
    # Asking costs a read of the log, so it is done only where the answer matters.
    def is_empty() -> bool:
        return log.finds("*") is False

    by = () if rule.by and is_empty() else rule.by

    # Prefer a corrected query, unless the correction would only narrow the search. A query that looks like another
    # tool's syntax is not a mistake if it matches, and also occurs literally in the log.
    suggestion = suggestions.for_rule(services, rule.query, must_end, by=by, is_table=bool(rule.plan))
    if suggestion and not suggestion.only_narrows:
        if not suggestion.parameters and log.finds(quote_masking.phrase(rule.query)) and log.finds(rule.query):
            return []  # it is a piece of a real line, such as `user:ann`
        return [Correction(suggestion)]

    # There is no correction, so check the text and the names that the query uses.
    if rule.plan:
        query = search_params.Query(search=rule.search)
        findings = unknown_fields_and_topics.field_of_plan(services, query, decoded_plan(rule.plan), must_end)
    else:
        query = search_params.Query(search=rule.search, given={"q": rule.query})
        findings = query_checks.for_text(query) or query_checks.for_names(services, query, must_end, has_matches=False)
    return [] if findings and is_empty() else findings


def _has_match(services: AlertServices, query: search_params.Query) -> bool:
    """True if the first reply to a search has a match. The rest of the range is not searched."""
    with (
        suppress(ServiceError, CostlyQueryError),
        DividedScan(services.client, query.request(1), Page, wanted=1) as scan,
    ):
        return bool(next(scan).entries)
    return False
