"""Warns of what keeps a rule quiet without its evaluator knowing, as the hint of a search or a table would."""

from collections.abc import Callable
from contextlib import suppress

from common import ids
from common.errors import CostlyQueryError, ServiceError
from common.protocol.alert_rules import Rule
from common.protocol.messages import Page
from common.protocol.search import upgraded_search
from common.protocol.tables import decoded_plan
from facade.api import query
from facade.api.read import table_hints, unreadable
from facade.api.services import Services
from facade.client.scans import DividedScan

RECENT_MS = 3_600_000  # the messages of this time are checked, or those of a longer window


def recent_warning(services: Services, rule: Rule, must_end: Callable[[], bool]) -> str:
    """The warning for a value that a comparison cannot read, or for a field of a table that no message has; else "".

    A rule with neither comparisons nor `stats` costs no request.
    """
    search = upgraded_search(rule.search)
    plan = decoded_plan(rule.plan) if rule.plan else None
    if plan:
        search = table_hints.with_conditions_of(plan, search)
    from_ms = ids.now_ms() - max(rule.window_ms, RECENT_MS)
    recent = query.Query(after=ids.last_id(from_ms - 1), search=search, given={"from": ids.text_of_ms(from_ms)})
    warning = unreadable.found_in(services.client, recent, must_end)
    if warning or not plan:
        return warning
    if _has_match(services, recent):  # in an empty range, every field is missing
        warning = table_hints.for_missing_field(services, recent, plan, must_end)
    if warning:
        return f"Since {ids.text_of_ms(from_ms)}: {warning}"
    return table_hints.for_stages(plan)


def _has_match(services: Services, recent: query.Query) -> bool:
    """False also if the first reply does not tell."""
    with (
        suppress(ServiceError, CostlyQueryError),
        DividedScan(services.client, recent.request(1), Page, wanted=1) as scan,
    ):
        return bool(next(scan).entries)
    return False
