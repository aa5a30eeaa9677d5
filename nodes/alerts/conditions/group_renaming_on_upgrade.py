"""Renames the stored groups of a rule after an upgrade, if the new release derives other values from their messages.

A pattern, a level or a computed column may be written differently after an upgrade. New matches would then go to a new
group, and the stored one would fire forever, or end although its incident goes on. So each release asks the log, once,
to which group the last match of each stored group now belongs.
"""

import contextlib

from common.alerts.rules import Group, Rule, RuleKind
from common.errors import CostlyQueryError, TableLimitError
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.conditions.state import GroupState

CONFIRM_MS = 300_000  # a group with a match within this time needs no query of its own


def has_derived_groups(rule: Rule) -> bool:
    """True if the values of a rule's groups are more than stored fields, and are kept between matches."""
    if rule.kind is RuleKind.COMPUTED:
        return bool(rule.by) and not rule.watches_status
    return rule.kind in (RuleKind.ABOVE, RuleKind.ABSENT) and any(name.startswith("@") for name in rule.by)


async def respell(groups: dict[Group, GroupState], rule: Rule, tables: Tables, checked_ms: int) -> None:
    """After an upgrade, rename each watched group in `groups` to the values that this release gives its last match.

    For example, a group by `@pattern` gets another value if the new release masks more of its text. `checked_ms` is the
    time up to which the rule was evaluated. After an UnavailableError, this can be called again.
    """
    # A group that a query of the minutes around that time finds under its stored values needs no renaming.
    confirmed: set[Group] = set()
    with contextlib.suppress(CostlyQueryError, TableLimitError):
        confirmed = {*await tables.sizes(rule, (checked_ms - CONFIRM_MS, checked_ms + CONFIRM_MS))}

    # Each other group costs one query for its last match, whose id is the last of its `sources`.
    for group in [*groups.values()]:
        is_watched = group.is_firing or rule.kind is RuleKind.ABSENT
        if is_watched and group.sources and group.group not in confirmed:
            with contextlib.suppress(CostlyQueryError, TableLimitError):
                _rename(groups, group, await tables.group_of(rule, group.sources[-1]))


def _rename(groups: dict[Group, GroupState], group: GroupState, values: Group | None) -> None:
    """Move a group to the key `values`; None means that its last match is gone, so it stays where it is.

    A firing group keeps its old values in `told_as`, because receivers know its alert by those.
    """
    # The last test also removes the old key. It finds none if the group was dropped while the query ran.
    if values is None or values == group.group or groups.pop(group.group, None) is None:
        return
    if values in groups:  # two groups have become one; this one stays removed, so its alert gets ended
        return
    if group.is_firing:
        group.told_as = group.told_as or group.group
    group.group = values
    groups[values] = group
