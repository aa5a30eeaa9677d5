"""Finds the new kinds that users have ignored, for rules with the option `skip_ignored`.

A mark applies to one topic and service, and perhaps to one environment, but a rule's groups need not tell these. So a
table query decides where the messages of a kind came from. It is skipped if none of the kinds is ignored anywhere.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from common.alerts.rules import Rule
from common.analysis.error_marks.mark_storage import MarkIndex, MarkScope
from common.errors import CostlyQueryError, TableLimitError
from common.query import group_by_dimensions
from common.query.message_kinds import classify_record
from common.query.reducers.seen_message_kinds import GroupForm
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import MatchRange


async def ignored_forms(
    tables: Tables, rule: Rule, matches: Mapping[GroupForm, MatchRange], now_ms: int
) -> set[GroupForm]:
    """Return those keys of `matches` that need no notification, because users have chosen to ignore that error.

    Each key is a *form*: a kind of message within one of the rule's groups. A user ignores a kind by a *mark*, which
    applies to one topic and service, and perhaps one environment. A form is returned only if marks cover all its
    messages, so one that is ignored for the service `cart`, but has also come from `billing`, is not.

    Finding out where the messages came from takes a query. If that is too large or too costly, nothing counts as
    ignored, because a lost error is worse than a needless notification. Raises UnavailableError if the log cannot be
    read.
    """
    marks = MarkIndex(mark for mark in await tables.marks(rule.topics, now_ms) if mark.state == "ignored")
    marked = {form: match_range for form, match_range in matches.items() if marks.has_kind(_record_kind_of(form))}
    if not marked:
        return set()

    # Query the time range of these matches again, grouped also by the topic, service and environment.
    from_ms = min(match_range.from_ms for match_range in marked.values())
    to_ms = max(match_range.to_ms for match_range in marked.values())
    by = (
        group_by_dimensions.TOPIC,
        "@service",
        group_by_dimensions.ENVIRONMENT,
        *rule.by,
        group_by_dimensions.RECORD_KEY,
    )
    try:
        rows = await tables.counts(replace(rule, by=by), (from_ms, to_ms))
    except (CostlyQueryError, TableLimitError):
        return set()

    # A form may have several rows. It counts as ignored only if a mark covers each of them.
    ignored_somewhere = set()
    visible_somewhere = set()
    for topic, service, environment, *group_and_kind in rows:
        form = GroupForm.of(tuple(group_and_kind))
        if form not in marked:
            continue
        if marks.is_ignored(MarkScope.of(topic, service), _record_kind_of(form), environment):
            ignored_somewhere.add(form)
        else:
            visible_somewhere.add(form)
    return ignored_somewhere - visible_somewhere


def _record_kind_of(form: GroupForm) -> str:
    """Return the value of `@record(kind)` by which users ignore these messages, such as `GET /cart 500`.

    `form.values` has the values of the rule's `by` fields, followed by the internal key of the kind. `spelled` converts
    that key to the text that queries use.
    """
    *_group, kind_id = form.values
    return classify_record.spelled(kind_id or "")
