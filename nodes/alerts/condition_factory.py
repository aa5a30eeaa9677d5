"""Creates the condition for a rule, and decides how much of its stored state survives an edit."""

from msgspec.structs import replace

from common import ids
from common.alerts.rules import Rule, RuleEntry, RuleKind
from nodes.alerts.conditions import time_range_sets as spans
from nodes.alerts.conditions.absence import Absence
from nodes.alerts.conditions.any_match import AnyMatch
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.cluster_status_problems import LastingProblems
from nodes.alerts.conditions.daily_digest import DailyDigest
from nodes.alerts.conditions.notification_builder import closing_notifications
from nodes.alerts.conditions.state import ConditionState, GroupState, condition_id
from nodes.alerts.conditions.table_query_condition import Windows
from nodes.alerts.conditions.threshold import Threshold
from nodes.alerts.error_tracking.new_message_kinds import NewKinds

_CLASSES: dict[RuleKind, type[Condition]] = {
    RuleKind.ANY: AnyMatch,
    RuleKind.NEW: NewKinds,
    RuleKind.ABOVE: Threshold,
    RuleKind.ABSENT: Absence,
    RuleKind.COMPUTED: Windows,
    RuleKind.CHANGES: DailyDigest,
}


def condition_of(entry: RuleEntry, rule: Rule, state: ConditionState, start_ms: int) -> Condition:
    """Create the condition for a rule's type, and let it continue from `state`.

    If `state` is empty or dates from before an edit of the rule, the condition starts at `start_ms` with a new state,
    which keeps only what is still valid.
    """
    current_id = condition_id(entry, rule)

    # `state.condition` is a hash of the settings for which the state was made, and "" in an empty state.
    if state.condition != current_id:
        # If the rule's type and its `by` are the same, a group that fires before and after the edit is not announced
        # again, so its state is kept. Otherwise drop the groups, and all that is known about pending windows.
        if state.kind == rule.kind and state.by == rule.by:
            kept = state.groups
            windows = state.windows
        else:
            kept = []
            windows = replace(state.windows, stale=[], front=None, filling=[])

        # Windows before `checked_ms` that have got late matches still need their query, so they stay stale. The new
        # condition evaluates the later ones anyway.
        had_earlier_rule = bool(state.condition)
        unfilled = spans.without(windows.stale, (state.checked_ms, ids.HIGHEST_MS))
        is_digest = rule.kind is RuleKind.CHANGES
        state = ConditionState(
            kind=rule.kind,
            by=rule.by,
            topics=rule.topics,
            condition=current_id,
            groups=[_carried_over(group, same_topics=state.topics == rule.topics) for group in kept],
            windows=replace(windows, stale=unfilled, read_ms=0),
            # What the old rule had found, but not reported yet, is still sent.
            closing=closing_notifications(state, rule, start_ms),
            # The log must tell which groups the edited rule covers, and receivers must hear of the dropped ones.
            is_edited=had_earlier_rule,
            has_dropped=had_earlier_rule,
            retirements=state.retirements,
            regressions=state.regressions if rule.kind is RuleKind.NEW else None,
            release=state.release,
            # A daily digest keeps its times, so that an edit neither skips nor repeats a day.
            checked_ms=state.checked_ms if is_digest else 0,
            digested_ms=state.digested_ms if is_digest else 0,
        )
    condition_class = LastingProblems if rule.watches_status else _CLASSES[rule.kind]
    return condition_class(entry, rule, state, start_ms)


def _carried_over(group: GroupState, *, same_topics: bool) -> GroupState:
    """Return the part of a group's state that survives an edit of the rule: whether it fires, and its timing.

    Its unreported matches are left out, because the caller turns those into a last notification of the old rule.
    Message ids (`sources`) and the ranges of time in which it fired (`bursts`, `unfinished`) describe the records of
    the old topics, so they are kept only if the topics are the same.
    """
    return GroupState(
        group.group,
        is_firing=group.is_firing,
        since_ms=group.since_ms,
        sources=group.sources if same_topics else (),
        dated_ms=group.dated_ms,
        lag_ms=group.lag_ms,
        told_as=group.told_as,
        period_ms=group.period_ms,
        bursts=group.bursts if same_topics else [],
        unfinished=group.unfinished if same_topics else [],
    )
