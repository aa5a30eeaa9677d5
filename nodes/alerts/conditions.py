"""The conditions of alert rules: a state machine for one rule, without I/O and without a clock.

The evaluator keeps a `ConditionState` for each rule, which these functions change in place:

    adopt(state, entry, now_ms)                       first, and whenever the entry may have changed
    observe(state, rule, tallies, now_ms)             with the result of `watch_of(rule, position)`
    recounted(state, rule, span, counts, now_ms)      for each span of `recounts(state)`
    due(state, entry, now_ms, read_ms)                after those, and at `next_due_ms(state, entry)`

It stores the state together with the position and the notifications. Only matches, notifications and changes of the
rule alter a state, so an idle rule needs no writes.

Any match: the matches of a group are gathered until neither a cooldown nor a mute holds them back.

Above: each window of a group fires once, as soon as its count exceeds the threshold. A cooldown or a mute gathers such
windows. The group resolves when the window after its last such window has ended. `windows.py` does the counting.

Absent: a match counts at the time when it is read, whatever its own time, so a sender's wrong clock raises no alarm.
A group is watched from its first match on; until any has one, the group () stands for the whole rule. A silence that
ends during a cooldown or a mute is not reported.

A state has at most about 25 kB as JSON. Groups that do not fit share the group ().
"""

from collections.abc import Container, Iterable

import msgspec
from msgspec import Struct

from common.protocol.alert_rules import Rule, RuleEntry, RuleKind
from common.protocol.alerts import MatchTally, Watch
from common.protocol.notifications import LINES, Group, Notification, Occasion
from common.topics import Topics
from nodes.alerts.windows import RECOUNTED_GROUPS, Burst, Span, WindowCount, Windows, digest

__all__ = [
    "RECOUNTED_GROUPS",
    "ConditionState",
    "WindowCount",
    "adopt",
    "corrections",
    "due",
    "firing",
    "forget",
    "has_reported_all",
    "has_unwatched_groups",
    "next_due_ms",
    "observe",
    "recounted",
    "recounts",
    "sources",
    "watch_of",
]

GROUPS_BYTES = 24_000  # limit on the groups of a state; a threshold has half of it, and the rest for its windows
GROUP_BYTES = 380  # the most that a group needs beside its values
ID_CHARACTERS = 32
SOURCES = 2  # ids that are kept for each group, so that one erasure does not drop its values


class GroupState(Struct, array_like=True):
    """A group that has something to report, is in a cooldown, or is watched.

    Attributes:
        count, ids, from_ms, to_ms: what is gathered for its next notification.
        event: a digest of what identifies its latest matches, windows or silence.
        fired_ms: when it last fired; 0 for never.
        is_firing: it has fired, and its end is still to be reported.
        since_ms: for a threshold, the end of its last window above it; for an absence, when its last match was read.
        sources: the ids of its latest known matches, which tell whether its values were erased.
    """

    group: Group
    count: int = 0
    ids: tuple[str, ...] = ()
    from_ms: int = 0
    to_ms: int = 0
    event: str = ""
    fired_ms: int = 0
    is_firing: bool = False
    since_ms: int = 0
    sources: tuple[str, ...] = ()


class ConditionState(Struct, omit_defaults=True):
    """What the evaluator remembers of a rule.

    Attributes:
        kind, by, topics, condition: of the rule to which the rest belongs; `condition` is a digest.
        is_waiting: the first group is the () with which an absence began, and no match has been counted as its own.
        closing: the last notifications of an earlier condition, until no mute holds them back.
    """

    kind: RuleKind = RuleKind.ANY
    by: tuple[str, ...] = ()
    topics: Topics = None
    condition: str = ""
    groups: list[GroupState] = []
    windows: Windows = msgspec.field(default_factory=Windows)
    is_waiting: bool = False
    closing: list[Notification] = []


def watch_of(rule: Rule, position: str) -> Watch:
    """The search whose tallies `observe` expects."""
    step_ms = rule.window_ms if rule.kind is RuleKind.ABOVE else 0
    return Watch(position=position, search=rule.search, topics=rule.topics, by=rule.by, step_ms=step_ms)


def adopt(state: ConditionState, entry: RuleEntry, now_ms: int) -> None:
    """Prepares a new state for a rule, or follows a change of the rule.

    A change of the destinations, the cooldown or the length of an absence keeps everything, as does a new query for
    any match. After other changes the rule reports what it has gathered, resolves, and starts anew.
    """
    rule = _rule_of(entry)
    # The revision gives new ids to a rule that is changed back. Otherwise its notifications count as repeats.
    searched = None if rule.kind is RuleKind.ANY else (rule.search, rule.above, rule.window_ms, entry.revision)
    condition = digest(entry.origin, rule.kind, rule.by, rule.topics, searched)
    if condition == state.condition:
        return
    start_ms = now_ms if state.condition else entry.made_ms
    if state.by != rule.by:
        state.closing = [msgspec.structs.replace(closing, group=()) for closing in state.closing]
    for group in state.groups if state.by == rule.by else _merged(state.groups):
        if group.count and state.kind is not RuleKind.ABSENT:
            state.closing.append(_fire(state, entry, group, now_ms))
        if group.is_firing:
            state.closing.append(_resolve(state, entry, group, now_ms))
    state.kind, state.by, state.topics, state.condition = rule.kind, rule.by, rule.topics, condition
    state.windows = Windows(known_from_ms=start_ms)
    state.groups, state.is_waiting = [], rule.kind is RuleKind.ABSENT
    if state.is_waiting:
        state.groups.append(GroupState((), event=digest(entry.version), since_ms=start_ms))


def observe(state: ConditionState, rule: Rule, tallies: Iterable[MatchTally], now_ms: int) -> None:
    """Takes in new matches. Each match must be given once."""
    if rule.kind is RuleKind.ABOVE:
        _gather_bursts(state, rule, state.windows.add(rule, tallies, now_ms), now_ms)
        return
    for tally in tallies:
        if rule.kind is RuleKind.ANY:
            _gather(_group(state, tally.group), tally.messages, tally.ids, tally.first_ms, tally.last_ms + 1)
            continue
        matched = [_group(state, tally.group)]
        if matched[0].group and state.is_waiting:
            matched.append(state.groups[0])
        else:
            state.is_waiting = state.is_waiting and matched[0] is not state.groups[0]
        for group in matched:
            if group.is_firing:
                _gather(group, tally.messages, tally.ids, tally.first_ms, tally.last_ms + 1)
            _remember_sources(group, tally.ids)
            group.since_ms, group.event = now_ms, digest(tally.ids[-1], tally.last_ms)


def recounts(state: ConditionState) -> list[Span]:
    """The ranges of time, with exclusive ends, whose windows must be counted in the log."""
    return list(state.windows.stale)


def recounted(state: ConditionState, rule: Rule, span: Span, counts: Iterable[WindowCount], now_ms: int) -> None:
    """Takes in the counts for a range of `recounts`: for each window, at least its RECOUNTED_GROUPS largest groups.

    The counts must include every match that was observed, and may include later ones.
    """
    _gather_bursts(state, rule, state.windows.replace(rule, span, counts, now_ms), now_ms)


def due(state: ConditionState, entry: RuleEntry, now_ms: int, read_ms: int | None = None) -> list[Notification]:
    """Makes the notifications whose time has come.

    Everything stored before `read_ms` has been observed; by default that is `now_ms`. An absence and the end of a burst
    are judged by this time, so that an evaluator that is behind reports neither by mistake.
    """
    if now_ms < entry.muted_until_ms:
        return []
    rule = _rule_of(entry)
    read_ms = now_ms if read_ms is None else read_ms
    notifications = [msgspec.structs.replace(closing, made_ms=now_ms) for closing in state.closing]
    state.closing = []
    for group in state.groups:
        is_cool = now_ms >= _cool_ms(rule, group)
        if rule.kind is RuleKind.ABSENT:
            if group.is_firing and group.count:
                notifications.append(_resolve(state, entry, group, now_ms))
            if state.is_waiting and not group.group and len(state.groups) > 1:
                state.groups, state.is_waiting = state.groups[1:], False  # the first groups replace it
            elif not group.is_firing and is_cool and read_ms >= group.since_ms + rule.absent_ms:
                notifications.append(_fire(state, entry, group, now_ms))
            continue
        if group.count and is_cool:
            notifications.append(_fire(state, entry, group, now_ms))
        has_ended = read_ms >= group.since_ms + rule.window_ms and not state.windows.stale
        if group.is_firing and not group.count and has_ended:
            notifications.append(_resolve(state, entry, group, now_ms))
    state.groups = [group for group in state.groups if _is_needed(rule, group, now_ms)]
    return notifications


def corrections(state: ConditionState, latest: Iterable[Notification], now_ms: int) -> list[Notification]:
    """Makes a notification for each group whose latest one contradicts the state, as it may after a split.

    A burst is not reported again, because its count is no longer known.
    """
    firing_since_ms = {group.group: group.since_ms for group in state.groups if group.is_firing}
    notifications = []
    for last in latest:
        occasion = Occasion.FIRING if last.group in firing_since_ms else Occasion.RESOLVED
        if (last.kind, last.topics) != (state.kind, state.topics) or last.occasion is occasion:
            continue
        if state.kind is RuleKind.ABSENT or occasion is Occasion.RESOLVED:
            made_ms = max(now_ms, last.made_ms + 1)  # the other evaluator's clock may be ahead
            notifications.append(
                msgspec.structs.replace(
                    last,
                    id=digest(last.id, occasion, characters=ID_CHARACTERS),
                    occasion=occasion,
                    made_ms=made_ms,
                    count=0,
                    ids=(),
                    from_ms=firing_since_ms.get(last.group, last.made_ms),
                    to_ms=made_ms,
                )
            )
    return notifications


def next_due_ms(state: ConditionState, entry: RuleEntry) -> int | None:
    """The earliest time at which `due` has work without a new match; None if there is none. It may be in the past."""
    rule = _rule_of(entry)
    times = [0] if state.closing else []
    for group in state.groups:
        if rule.kind is not RuleKind.ABSENT:
            is_ending = group.is_firing and not group.count
            times.append(group.since_ms + rule.window_ms if is_ending else _cool_ms(rule, group))
        elif not group.is_firing:
            times.append(max(group.since_ms + rule.absent_ms, _cool_ms(rule, group)))
        elif group.count:
            times.append(0)
    return max(min(times), entry.muted_until_ms) if times else None


def firing(state: ConditionState) -> int:
    """The number of groups that are above their threshold, absent, or in a cooldown after any match."""
    return sum(state.kind is RuleKind.ANY or group.is_firing for group in state.groups)


def has_reported_all(state: ConditionState) -> bool:
    """True if the matches that it has observed are all in notifications, and have no further effect."""
    return state.kind is RuleKind.ANY and not state.closing and not any(group.count for group in state.groups)


def has_unwatched_groups(state: ConditionState) -> bool:
    """True if an absence has put groups into the shared one, where the matches of one hide the silence of another."""
    is_grouped = state.kind is RuleKind.ABSENT and bool(state.by)
    return is_grouped and not state.is_waiting and any(not group.group for group in state.groups)


def sources(state: ConditionState) -> list[tuple[Group, str]]:
    """The values that a state holds, each with the id of a message that has them."""
    holders: list[GroupState | Notification] = [*state.groups, *state.closing]
    return [(holder.group, source) for holder in holders if holder.group for source in holder.sources]


def forget(state: ConditionState, entry: RuleEntry, erased: Container[Group], now_ms: int) -> None:
    """Drops groups whose messages were erased. They report what they have gathered, and resolve, without values."""
    # Destinations would take a resolution without values for the end of the groups beyond the limit.
    is_shared_firing = any(group.is_firing and not group.group for group in state.groups)
    for group in [group for group in state.groups if group.group in erased]:
        state.groups.remove(group)
        if group.count and state.kind is not RuleKind.ABSENT:
            state.closing.append(_fire(state, entry, group, now_ms))
        if group.is_firing and not is_shared_firing:
            state.closing.append(_resolve(state, entry, group, now_ms))
    state.closing = [
        msgspec.structs.replace(closing, group=(), sources=()) if closing.group in erased else closing
        for closing in state.closing
    ]
    if state.kind is RuleKind.ABSENT and not state.groups:
        state.groups, state.is_waiting = [GroupState((), event=digest(now_ms), since_ms=now_ms)], True


def _remember_sources(group: GroupState, ids: tuple[str, ...]) -> None:
    if group.group:
        group.sources = tuple(dict.fromkeys((*group.sources, *ids)))[-SOURCES:]


def _rule_of(entry: RuleEntry) -> Rule:
    if entry.rule is None:
        raise ValueError(f"the rule {entry.name} was removed")
    return entry.rule


def _cool_ms(rule: Rule, group: GroupState) -> int:
    """When the cooldown of a group ends."""
    return group.fired_ms + rule.cooldown_ms if group.fired_ms and rule.cooldown_ms else 0


def _is_needed(rule: Rule, group: GroupState, now_ms: int) -> bool:
    return rule.kind is RuleKind.ABSENT or bool(group.count) or group.is_firing or now_ms < _cool_ms(rule, group)


def _group(state: ConditionState, values: Group) -> GroupState:
    """The state of a group, which is made if necessary; that of () if there is no room."""
    for group in state.groups:
        if group.group == values:
            return group
    held = [group.group for group in state.groups] + [closing.group for closing in state.closing]
    sizes = (GROUP_BYTES + len(msgspec.json.encode(group)) for group in held)
    limit = GROUPS_BYTES // 2 if state.kind is RuleKind.ABOVE else GROUPS_BYTES
    if values and sum(sizes) + GROUP_BYTES + len(msgspec.json.encode(values)) > limit:
        return _group(state, ())
    state.groups.append(GroupState(values))
    return state.groups[-1]


def _gather(group: GroupState, count: int, ids: tuple[str, ...], from_ms: int, to_ms: int) -> None:
    group.from_ms = min(group.from_ms, from_ms) if group.count else from_ms
    group.to_ms = max(group.to_ms, to_ms) if group.count else to_ms
    group.count += count
    _remember_sources(group, ids)
    group.ids = (*group.ids, *ids)[:LINES]


def _gather_bursts(state: ConditionState, rule: Rule, bursts: Iterable[Burst], now_ms: int) -> None:
    for burst in bursts:
        group = _group(state, burst.group)
        group.event = digest(group.event if group.count else "", burst.start_ms, burst.group)
        _gather(group, burst.messages, burst.ids, burst.start_ms, burst.start_ms + rule.window_ms)
        # Records that are dated far ahead must not keep the group firing until then.
        start_ms = min(burst.start_ms, now_ms - now_ms % rule.window_ms)
        group.since_ms = max(group.since_ms, start_ms + rule.window_ms)


def _merged(groups: list[GroupState]) -> list[GroupState]:
    """Adds groups up as (), because their values mean nothing under other dimensions."""
    merged = GroupState((), event=digest([group.event for group in groups]))
    for group in groups:
        merged.is_firing |= group.is_firing
        merged.since_ms = max(merged.since_ms, group.since_ms)
        if group.count:
            _gather(merged, group.count, group.ids, group.from_ms, group.to_ms)
    return [merged]


def _fire(state: ConditionState, entry: RuleEntry, group: GroupState, now_ms: int) -> Notification:
    if state.kind is RuleKind.ANY:
        group.event = digest(group.count, group.ids, group.from_ms, group.to_ms)
    elif state.kind is RuleKind.ABSENT:
        group.from_ms, group.to_ms = group.since_ms, now_ms
    group.fired_ms, group.is_firing = now_ms, state.kind is not RuleKind.ANY
    return _report(state, entry, group, Occasion.FIRING, now_ms)


def _resolve(state: ConditionState, entry: RuleEntry, group: GroupState, now_ms: int) -> Notification:
    if not group.count:
        group.from_ms, group.to_ms = min(group.since_ms, now_ms), now_ms + 1
    group.is_firing = False
    return _report(state, entry, group, Occasion.RESOLVED, now_ms)


def _report(
    state: ConditionState, entry: RuleEntry, group: GroupState, occasion: Occasion, now_ms: int
) -> Notification:
    """Turns what a group has gathered into a notification, whose id does not depend on the clock."""
    notification = Notification(
        id=digest(state.condition, group.group, occasion, group.event, characters=ID_CHARACTERS),
        rule=entry.name,
        kind=state.kind,
        occasion=occasion,
        made_ms=now_ms,
        topics=state.topics,
        group=group.group,
        count=group.count,
        ids=group.ids,
        from_ms=group.from_ms,
        to_ms=group.to_ms,
        sources=group.sources,
    )
    group.count, group.ids = 0, ()
    return notification
