"""Makes the notifications of a rule: the news of its groups, and how they differ from what receivers were told."""

from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec.structs import replace

from common.protocol.alert_rules import Group, Rule, RuleKind
from common.protocol.notifications import Notification, Occasion, drop_texts
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.state import ConditionState, GroupState, MatchRange, digest
from nodes.alerts.ledger import GroupKey

ID_CHARACTERS = 32


class RuleNotifier:
    """Compares a condition with what receivers were told, for one round.

    Args:
        told: the last notification of each group that fires for the receivers.
        is_known: True for the id of a notification that was made before.
        is_settled: the condition accounts for the whole log, so it is right where `told` differs.

    Attributes:
        unwatched: the groups of `told` that the rule no longer covers.
    """

    def __init__(
        self,
        condition: Condition,
        told: Mapping[GroupKey, Notification],
        is_known: Callable[[str], bool],
        now_ms: int,
        *,
        is_settled: bool,
    ) -> None:
        self._condition, self._rule, self._state = condition, condition.rule, condition.state
        self._is_known = is_known
        self._now_ms = now_ms
        self._is_settled = is_settled
        self._knows_all_firing = is_settled and not condition.may_fire
        self._told: dict[Group, Notification] = {}
        self.unwatched: list[GroupKey] = []
        watched = self._rule.by, self._rule.kind, self._rule.topics
        respelled = {group.told_as: group.group for group in condition.groups.values() if group.told_as}
        for (by, told_as), last in told.items():
            group = respelled.get(told_as, told_as)
            if (by, last.kind, last.topics) == watched and (not is_settled or condition.covers(group)):
                self._told[group] = last
            elif is_settled:
                self.unwatched.append((by, told_as))

    def due(self) -> Iterator[Notification]:
        """Take the notifications whose time has come out of the condition, and drop the groups that it is done with."""
        groups, told = self._condition.groups, self._told
        self._state.has_dropped &= not self._is_settled
        closing, self._state.closing = self._state.closing, []
        yield from (replace(notification, made_ms=self._now_ms) for notification in closing)
        if self._is_settled:
            for values in [values for values in told if values not in groups]:
                yield from self._of_group(GroupState(values))
        for values, group in [*groups.items()]:
            if group.has_news or group.is_firing or group.ending or group.fired_ms or values in told:
                yield from self._of_group(group)
            if not (self._condition.remembers(group) or group.has_news or group.fired_ms or values in told):
                del groups[values]

    def _of_group(self, group: GroupState) -> Iterator[Notification]:
        rule, now_ms, last = self._rule, self._now_ms, self._told.get(group.group)
        if abs(now_ms - group.fired_ms) >= rule.cooldown_ms:
            group.fired_ms = 0
        is_ending = bool(group.unfinished) and not group.is_firing  # its start and its end then go out together
        if group.has_news and not (group.fired_ms or is_ending):
            news = _news(self._state, rule, group, now_ms)
            group.clear_news()
            group.fired_ms = now_ms if rule.cooldown_ms else 0
            if not self._is_known(news.id):
                yield (last := news)
        if last and group.ending and rule.kind is RuleKind.ABOVE:
            group.clear_news()  # the end counts the windows that a cooldown has held, and must not wait for them
        if group.is_firing:
            if self._is_settled:
                yield from self._of_firing(group, last)
        elif not (rule.kind is RuleKind.ANY or group.has_news or group.unfinished):
            yield from self._of_ended(group, last)

    def _of_firing(self, group: GroupState, last: Notification | None) -> Iterator[Notification]:
        matches = group.latest or MatchRange(0, (), min(group.since_ms, self._now_ms), self._now_ms)
        if not last and not group.fired_ms:
            yield self._unique(self._made(group, Occasion.FIRING, matches))
        elif last and 0 < self._rule.remind_ms <= abs(self._now_ms - last.made_ms):
            reminder = self._made(group, Occasion.REMINDER, matches)
            yield replace(reminder, id=digest(last.id, Occasion.REMINDER, characters=ID_CHARACTERS))

    def _of_ended(self, group: GroupState, last: Notification | None) -> Iterator[Notification]:
        if last:
            matches = group.ending or MatchRange(0, (), min(last.made_ms, self._now_ms), self._now_ms + 1)
            end = replace(self._made(group, Occasion.RESOLVED, matches), sources=group.sources or last.sources)
            if not self._knows_all_firing and (not group.ending or self._is_known(end.id)):
                return  # a predecessor has got further, and `last` may be about a later burst
            if not group.ending or group.ending.to_ms <= last.from_ms:
                # The state is older than `last`, as after a restore, so an earlier end may have had this id.
                end = replace(end, id=digest(last.id, Occasion.RESOLVED, characters=ID_CHARACTERS))
            yield self._unique(end)
        group.ending, group.told_as = None, ()

    def _made(self, group: GroupState, occasion: Occasion, matches: MatchRange) -> Notification:
        return _notification(self._state, self._rule, group, occasion, matches, now_ms=self._now_ms)

    def _unique(self, notification: Notification) -> Notification:
        """A change of state needs a new id, because receivers may drop a repeated one."""
        while self._is_known(notification.id):
            notification = replace(notification, id=digest(notification.id, characters=ID_CHARACTERS))
        return notification


def closing_notifications(state: ConditionState, rule: Rule, now_ms: int) -> list[Notification]:
    """The notifications that a state still owes when its rule changes. They lose their groups if `by` changes."""
    if state.by == rule.by:
        return [*state.closing, *(_news(state, rule, group, now_ms) for group in state.groups if group.has_news)]
    return [*map(_without_values, state.closing), *_merged_news(state, rule, state.groups, now_ms)]


def forget(condition: Condition, erased: set[Group], now_ms: int) -> None:
    """Drop groups whose messages were erased. Their matches are reported without values."""
    state, dropped = condition.state, [condition.groups.pop(group) for group in erased & condition.groups.keys()]
    state.closing = [_without_values(closing) if closing.group in erased else closing for closing in state.closing]
    state.closing += _merged_news(state, condition.rule, dropped, now_ms)


def forget_texts(condition: Condition, erased: set[str]) -> None:
    """Drop the computed texts that quote these messages, and evaluate the windows that may have lost matches."""
    condition.state.closing = [closing.without_texts(erased) for closing in condition.state.closing]
    for group in condition.groups.values():
        group.values, group.text_sources = drop_texts(group.values, group.text_sources, erased)
        if group.is_firing and group.latest and not erased.isdisjoint(group.latest.ids):
            group.latest = group.latest._replace(ids=tuple(kept for kept in group.latest.ids if kept not in erased))
    if erased:
        condition.recheck()


def _merged_news(state: ConditionState, rule: Rule, groups: Iterable[GroupState], now_ms: int) -> list[Notification]:
    merged = GroupState(())
    for group in groups:
        if group.count:
            merged.gather_event(group.news, group.from_ms)
    return [_news(state, rule, merged, now_ms)] if merged.has_news else []


def _without_values(notification: Notification) -> Notification:
    return replace(notification, group=(), sources=(), values=())


def _news(state: ConditionState, rule: Rule, group: GroupState, now_ms: int) -> Notification:
    return _notification(state, rule, group, Occasion.FIRING, group.news, now_ms=now_ms)


def _notification(
    state: ConditionState, rule: Rule, group: GroupState, occasion: Occasion, matches: MatchRange, *, now_ms: int
) -> Notification:
    """Its id does not depend on the clock, so a successor that makes it again gives it the same one."""
    event = digest(*matches) if state.kind is RuleKind.ANY else group.event
    values = group.told_as or group.group
    return Notification(
        id=digest(state.condition, values, occasion, event, characters=ID_CHARACTERS),
        rule=rule.name,
        kind=state.kind,
        occasion=occasion,
        made_ms=now_ms,
        topics=state.topics,
        group=values,
        count=matches.messages,
        ids=matches.ids,
        from_ms=matches.from_ms,
        to_ms=matches.to_ms,
        sources=group.sources,
        values=group.values if occasion.is_firing else (),
        text_sources=group.text_sources if occasion.is_firing else (),
        is_over=occasion is Occasion.FIRING and state.kind is not RuleKind.ANY and not group.is_firing,
    )
