"""Warns of a likely mistake in the query of a rule, until the rule shows by a match that it works.

The check searches the log, so a facade remembers its result for the list of all rules. Nothing is stored with a rule,
because the result changes with the log: a rule may be made before its first sender.
"""

import math
import time
from collections.abc import Callable, Sequence

from msgspec import UNSET

from common.protocol.alert_rules import MOST_RULES, Rule
from common.protocol.search import upgraded_search
from common.protocol.tables import decoded_plan
from common.query.guesses import quotes
from facade.api import query
from facade.api.alerts.schema import Alert
from facade.api.read import hints, suggestions, table_hints
from facade.api.read.lookups import StoredLog
from facade.api.schema import Advised
from facade.api.services import Services

REMEMBERED_S = 60.0
LIST_S = 1.0  # After this time, a list begins no further check. The next list goes on with the other rules.

_UNCHECKED = (-math.inf, Advised())


def is_unproven(alert: Alert) -> bool:
    """True until a rule has matched. A table must have had a row, because the mistake may be in its stages."""
    return not alert.last_matched or (alert.computed and not alert.last_fired)


def check(services: Services, rule: Rule, must_end: Callable[[], bool]) -> Advised:
    """The suggestion for a rule, or else the hint about a field that no message has."""
    advice = _advice(services.within(rule.topics), rule, must_end)
    if len(services.rule_advice) >= 2 * MOST_RULES:  # previews and edits leave outdated entries
        services.rule_advice.clear()
    services.rule_advice[rule] = time.monotonic(), advice
    return advice


def check_all(services: Services, rules: Sequence[Rule], must_end: Callable[[], bool]) -> dict[str, Advised]:
    """The advice for some rules by name. Those that were checked longest ago are checked again."""
    known = services.rule_advice
    began_s = time.monotonic()
    checked_s = {rule: known.get(rule, _UNCHECKED)[0] for rule in rules}
    for rule in services.client.scheduler.paced(sorted(rules, key=checked_s.__getitem__)):
        if began_s - checked_s[rule] < REMEMBERED_S or time.monotonic() - began_s > LIST_S or must_end():
            break
        check(services, rule, must_end)
    return {rule.name: known.get(rule, _UNCHECKED)[1] for rule in rules}


def _advice(services: Services, rule: Rule, must_end: Callable[[], bool]) -> Advised:
    log = StoredLog(services, query.Query(), must_end)
    is_empty = log.finds("*") is False  # every field is missing then
    by = () if is_empty else rule.by
    suggestion = suggestions.for_rule(services, rule.query, must_end, by=by, is_table=bool(rule.plan))
    if suggestion and not suggestion.only_narrows:
        if not suggestion.parameters and log.finds(quotes.phrase(rule.query)) and log.finds(rule.query):
            return Advised()  # it is a piece of a real line, such as `user:ann`
        return Advised(hint=suggestion.hint, suggestion=suggestion.query)
    if is_empty:
        return Advised()
    search = upgraded_search(rule.search)
    if rule.plan:
        hint = table_hints.for_missing_field(services, query.Query(search=search), decoded_plan(rule.plan), must_end)
    else:
        wanted = query.Query(search=search, given={"q": rule.query})
        hint = hints.for_query(services, wanted, must_end, has_matches=False)
    return Advised(hint=hint or UNSET)
