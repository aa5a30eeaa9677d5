"""Converts the states of rules' conditions that earlier releases have stored."""

from common.alerts.rules import Rule, RuleEntry, RuleKind
from nodes.alerts.conditions.state import ConditionState, GroupState, StoredRegressions, condition_id
from nodes.alerts.migrations import sliding_windows


def upgrade_groups(state: ConditionState) -> None:
    """Convert the groups of a state that was just decoded, in place."""
    # Release 0.3.0 had no `has_unreported`: any `count` meant unreported matches. For an absence, that release counted
    # the matches which ended it, and those now belong in `ending`.
    for group in state.groups:
        if group.count and state.kind is RuleKind.ABSENT:
            group.ending = group.unreported
            group.is_firing = False
            group.count = 0
            group.ids = ()
        if group.count:
            group.has_unreported = True


def upgrade_progress(state: ConditionState, entry: RuleEntry, rule: Rule) -> None:
    """Convert a state from which a rule continues, in place. It must be one that was stored without `sliding`."""
    if state.condition != condition_id(entry, rule):  # The rule was edited since, so the log will be queried anyway.
        return

    # Release 0.3.0 stored groups, but no `checked_ms`.
    if state.groups and not (state.checked_ms or state.is_edited):
        if rule.kind is RuleKind.ABSENT:
            _convert_absence(state, rule)
        elif rule.window_ms:
            _convert_windows(state, rule)

    if rule.slides_by_default:
        sliding_windows.begin_to_slide(state, rule)

    # Up to release 0.10.0, regressions were optional. Those among the lines that the rule has judged are no news.
    if rule.kind is RuleKind.NEW and state.checked_ms and not state.regressions:
        state.regressions = StoredRegressions(since_ms=state.checked_ms)


def _convert_absence(state: ConditionState, rule: Rule) -> None:
    """Let the latest time among the groups stand in for the time up to which the rule was evaluated."""
    state.checked_ms = max(group.since_ms for group in state.groups)
    if rule.by and not state.is_waiting:  # 0.3.0 stored the groups beyond its limit as ()
        state.groups = [group for group in state.groups if group.group]

    # Without any group, () stands for the whole rule.
    if not state.groups:
        state.groups = [GroupState((), since_ms=state.checked_ms)]
    state.is_waiting = [group.group for group in state.groups] == [()]


def _convert_windows(state: ConditionState, rule: Rule) -> None:
    """Turn each group's last firing window into a burst of one step, which is announced and has not ended."""
    for group in state.groups:
        if group.since_ms:
            group.bursts = group.unfinished = [(group.since_ms - (rule.every_ms or rule.window_ms), group.since_ms)]
