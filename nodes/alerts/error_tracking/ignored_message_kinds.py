"""Finds the new kinds that users have ignored, so that a rule does not report them.

A mark applies to one topic and service, and perhaps to one environment, but a rule's groups need not tell these. So a
table query decides where the messages of a kind came from. It is skipped if nothing is ignored anywhere.
"""

from collections.abc import Mapping

from common.alerts.rules import Rule
from common.error_tracking.known_kinds import GroupForm
from common.error_tracking.marks.error_states import MarkVerdicts
from common.errors import CostlyQueryError, TableLimitError
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import MatchRange
from nodes.alerts.error_tracking.lines_and_events import lines_for_marks


async def ignored_forms(
    tables: Tables, rule: Rule, matches: Mapping[GroupForm, MatchRange], now_ms: int
) -> dict[GroupForm, bool]:
    """Return those keys of `matches` that need no notification, because users have chosen to ignore that error.

    The value is True if a mark is limited to one caller, route or host, so that the next match may not be ignored.

    Each key is a *form*: a kind of message within one of the rule's groups. A user ignores a kind by a *mark*, which
    applies to one topic and service, and perhaps one environment. A form is returned only if marks cover all its
    messages, so one that is ignored for the service `cart`, but has also come from `billing`, is not.

    Finding out where the messages came from takes a query. If that is too large or too costly, nothing counts as
    ignored, because a lost error is worse than a needless notification. Raises UnavailableError if the log cannot be
    read.
    """
    ignoring_marks = [mark for mark in await tables.marks(rule.topics, now_ms) if mark.is_ignoring]
    if not ignoring_marks or not matches:
        return {}
    marks = MarkVerdicts(ignoring_marks)

    # Query the time range of these matches again, grouped also by the topic, service and environment.
    from_ms = min(match_range.from_ms for match_range in matches.values())
    to_ms = max(match_range.to_ms for match_range in matches.values())
    try:
        rows = await lines_for_marks(tables, rule, (from_ms, to_ms), ignoring_marks)
    except (CostlyQueryError, TableLimitError):
        return {}

    # A form may have several rows. It counts as ignored only if a mark covers each of them.
    is_limited: dict[GroupForm, bool] = {}
    visible_somewhere = set()
    for form, _, lines in rows:
        if form not in matches:
            continue
        if mark := marks.mark_of(lines):
            is_limited[form] = is_limited.get(form, False) or bool(mark.only)
        else:
            visible_somewhere.add(form)
    return {form: limited for form, limited in is_limited.items() if form not in visible_somewhere}
