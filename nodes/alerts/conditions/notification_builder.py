"""Turns the state of a rule's condition into notifications.

A notification has one of two causes. Either a group has *unreported* matches, or an unreported burst or silence; these
are always reported, even if they have ended. Or the state of a group differs from what the receivers were last told: it
has begun to fire, has resolved, or is no longer watched.

A condition is *settled* when it has caught up with the whole log. Only then are such differences reported.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec.structs import replace

from common.alerts.notifications import Notification, Occasion, drop_texts
from common.alerts.rules import Group, Rule, RuleKind
from nodes.alerts.conditions.base import Condition
from nodes.alerts.conditions.burst_state_machine import is_burst_announced
from nodes.alerts.conditions.state import ConditionState, GroupState, MatchRange, digest
from nodes.alerts.delivery_ledger import GroupKey

ID_CHARACTERS = 32


class RuleNotifier:
    """Compares a condition with what the receivers were told, for one round of evaluation.

    Args:
        told: the last notification of each group that the receivers believe to be firing.
        is_known: checks whether a notification with a given id was made before.
        is_settled: the condition has caught up with the log, so it is right wherever `told` differs.

    Attributes:
        unwatched: the groups in `told` that the rule no longer covers.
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
        self._condition = condition
        self._rule = condition.rule
        self._state = condition.state
        self._is_id_used = is_known
        self._now_ms = now_ms
        self._has_caught_up = is_settled
        self._knows_all_firing = is_settled and not condition.may_fire
        self._open_alerts: dict[Group, Notification] = {}  # what `told` has of the groups that the rule still covers
        self.unwatched: list[GroupKey] = []

        # Sort the groups that receivers believe to be firing into those that the rule still covers, and the rest. If an
        # upgrade has changed how a group's values are written, receivers know it by the old values, `told_as`.
        respelled = {group.told_as: group.group for group in condition.groups.values() if group.told_as}
        rule = self._rule
        for (by, told_as), last in told.items():
            group = respelled.get(told_as, told_as)
            is_of_this_rule = by == rule.by and last.kind == rule.kind and last.topics == rule.topics
            # Only a condition that has caught up with the log (`is_settled`) knows which groups it covers. Until then,
            # no group is declared unwatched.
            if is_of_this_rule and (not is_settled or condition.covers(group)):
                self._open_alerts[group] = last
            elif is_settled:
                self.unwatched.append((by, told_as))

    def due(self) -> Iterator[Notification]:
        """Yield the notifications that are due, and drop the groups whose state is not needed any more.

        `open_alerts` has the groups that receivers believe to be firing. Only a condition that has caught up with the
        log may contradict them.
        """
        groups = self._condition.groups
        open_alerts = self._open_alerts
        if self._has_caught_up:
            # The groups that an edit has dropped are in `unwatched` now, and the caller ends their alerts.
            self._state.has_dropped = False

        # First the notifications that the condition has queued ready-made, such as one-off events.
        closing = self._state.closing
        self._state.closing = []
        for notification in closing:
            yield replace(notification, made_ms=self._now_ms)

        if self._has_caught_up:
            # Receivers believe that these groups fire, but the condition has no state for them: they have ended.
            for values in [values for values in open_alerts if values not in groups]:
                yield from self._group_notifications(GroupState(values))

        # Then each group that may have something to report. `ending` has the matches for its resolution, and `fired_ms`
        # is set during its cooldown.
        for values, group in list(groups.items()):
            if group.has_unreported or group.is_firing or group.ending or group.fired_ms or values in open_alerts:
                yield from self._group_notifications(group)
            is_needed = (
                self._condition.remembers(group) or group.has_unreported or group.fired_ms or values in open_alerts
            )
            if not is_needed:
                del groups[values]

    def _group_notifications(self, group: GroupState) -> Iterator[Notification]:
        """Yield the notifications that are due for one group of the rule, such as one host, and update its state.

        First comes anything that has happened but is not reported yet: matches, a silence, or a *burst* (a series of
        windows above the threshold). That is sent even if it is over by now. Then follows an announcement, a reminder
        or a resolution, depending on whether the group fires and whether receivers believe that it does.
        """
        rule = self._rule
        open_alert = self._open_alerts.get(group.group)

        # `fired_ms` is when the cooldown began, and 0 outside one. The clock may have been set back since.
        is_cooldown_over = abs(self._now_ms - group.fired_ms) >= rule.cooldown_ms
        if is_cooldown_over:
            group.fired_ms = 0

        announcement = self._announce_unreported(group, open_alert)
        if announcement:
            open_alert = announcement
            yield announcement

        # `group.ending` has the matches of a burst that is over, for its resolution. They include the windows that a
        # cooldown has held back. So those need no notification of their own, which would delay the resolution.
        if open_alert and group.ending and rule.kind is RuleKind.ABOVE:
            group.clear_unreported()

        if group.is_firing:
            if self._has_caught_up:
                yield from self._announce_or_remind(group, open_alert)
            return
        reports_only_events = rule.kind is RuleKind.ANY  # Such a rule has nothing to resolve.
        # A resolution states the burst's count, so it waits while `unfinished` has time ranges that are not counted.
        is_reported_and_counted = not group.has_unreported and not group.unfinished
        if is_reported_and_counted and not reports_only_events:
            yield from self._resolve(group, open_alert)

    def _announce_unreported(self, group: GroupState, open_alert: Notification | None) -> Notification | None:
        """Return a "firing" notification of a group's unreported matches, mark them as reported, and start a cooldown.

        `open_alert` is the group's last notification, unless that was resolved. Returns None if there is nothing to
        report, if it must wait, or if another node has reported it already.
        """
        if not group.has_unreported:
            return None

        # After a network split, this node may discover a burst of matches for which another one has opened the alert.
        if open_alert:
            if is_burst_announced(group, self._rule, open_alert.to_ms):
                group.clear_unreported()
                return None
            if is_burst_announced(group, self._rule, open_alert.to_ms, assumed_firing=self._condition.steps_to_query):
                return None  # The pending queries may yet show that it is the same burst.

        is_in_cooldown = bool(group.fired_ms)
        is_over_but_uncounted = bool(group.unfinished) and not group.is_firing  # Its start and end go out together.
        if is_in_cooldown or is_over_but_uncounted:
            return None

        notification = _unreported_notification(self._state, self._rule, group, self._now_ms)
        group.clear_unreported()
        if self._rule.cooldown_ms:
            group.fired_ms = self._now_ms
        return None if self._is_id_used(notification.id) else notification

    def _announce_or_remind(self, group: GroupState, open_alert: Notification | None) -> Iterator[Notification]:
        """Announce a firing group that has no open alert, or send a reminder of its open alert if that is due.

        A cooldown holds back the announcement. A rule whose `remind_ms` is 0 sends no reminders.
        """
        # `latest` has the matches of its last window. An absence has none, and reports the time of its silence.
        matches = group.latest or MatchRange.without_matches(min(group.since_ms, self._now_ms), self._now_ms)
        if not open_alert:
            is_in_cooldown = bool(group.fired_ms)
            if not is_in_cooldown:
                yield self._with_unused_id(self._build(group, Occasion.FIRING, matches))
            return

        remind_ms = self._rule.remind_ms
        since_last_ms = abs(self._now_ms - open_alert.made_ms)  # The clock may have been set back.
        if remind_ms > 0 and since_last_ms >= remind_ms:
            reminder = self._build(group, Occasion.REMINDER, matches)

            # The id follows from the previous one, so each reminder has its own, and every evaluator gives it the same.
            yield replace(reminder, id=digest(open_alert.id, Occasion.REMINDER, characters=ID_CHARACTERS))

    def _resolve(self, group: GroupState, last: Notification | None) -> Iterator[Notification]:
        """Yield the resolution of a group that no longer fires, if receivers believe that it does.

        `last` is the notification that told them so, or None. `group.ending` has the matches that the resolution
        reports, such as those of the whole burst. It is None if this evaluator has not seen the end itself.
        """
        if last:
            # Without such matches, the resolution covers the time since `last`.
            matches = group.ending or MatchRange.without_matches(min(last.made_ms, self._now_ms), self._now_ms + 1)
            resolution = replace(self._build(group, Occasion.RESOLVED, matches), sources=group.sources or last.sources)

            # `last` may come from a previous evaluator, and be about a later burst that is still going on. So while
            # pending queries may yet show that groups fire, resolve only an end that was seen here and is unreported.
            if not self._knows_all_firing:
                has_unreported_end = group.ending is not None and not self._is_id_used(resolution.id)
                if not has_unreported_end:
                    return

            # The id is normally derived from the group's last burst. If the state has no end that is newer than `last`,
            # as after a restore, an earlier resolution may have used that id. So derive it from `last`.
            has_end_after_last = group.ending is not None and group.ending.to_ms > last.from_ms
            if not has_end_after_last:
                resolution = replace(resolution, id=digest(last.id, Occasion.RESOLVED, characters=ID_CHARACTERS))
            lasted_ms = max(self._lasted_ms(group, last), 0)
            yield self._with_unused_id(replace(resolution, lasted_ms=lasted_ms))

        # The alert is closed, so its end and the spelling by which receivers knew it are not needed any more.
        group.ending = None
        group.told_as = ()

    def _lasted_ms(self, group: GroupState, last: Notification) -> int:
        """Return the length of the silence or burst that has just ended, or 0 if the state does not tell."""
        if not group.ending:
            return 0
        if self._rule.kind is RuleKind.ABSENT:
            # `last` announced the silence, which began at its `from_ms`. If it was over by then, `last` has its end
            # too. Otherwise it ended with the group's latest match, from which the next silence counts (`since_ms`).
            ended_ms = last.to_ms if last.is_over else min(group.since_ms, self._now_ms)
            return ended_ms - last.from_ms
        # `ending` spans whole windows, but the group fired only from the last step of the first one. With a window of 5
        # minutes that is evaluated every minute, the first 4 minutes do not count.
        return group.ending.to_ms - group.ending.from_ms - (self._rule.window_ms - self._rule.step_ms)

    def _build(self, group: GroupState, occasion: Occasion, matches: MatchRange) -> Notification:
        return _notification(self._state, self._rule, group, occasion, matches, now_ms=self._now_ms)

    def _with_unused_id(self, notification: Notification) -> Notification:
        """Return the notification with an id that no earlier one has, because receivers may drop a repeated id.

        A used id is hashed until it is new, so that every evaluator chooses the same replacement.
        """
        while self._is_id_used(notification.id):
            notification = replace(notification, id=digest(notification.id, characters=ID_CHARACTERS))
        return notification


def closing_notifications(state: ConditionState, rule: Rule, now_ms: int) -> list[Notification]:
    """Return the notifications that an old state still owes when an edit replaces it. `rule` is the edited rule.

    These are the ones already queued in `state.closing`, and one for each group with unreported matches. If the edit
    changes `by`, the old groups mean nothing any more. The notifications then lose their group values, and the
    unreported matches of all groups go into one.
    """
    if state.by == rule.by:
        return [
            *state.closing,
            *(_unreported_notification(state, rule, group, now_ms) for group in state.groups if group.has_unreported),
        ]
    return [*map(_without_values, state.closing), *_merged_unreported(state, rule, state.groups, now_ms)]


def close_query(condition: Condition, query: str, now_ms: int) -> None:
    """Queue what `query` has found, now that an edit has replaced it, so that each notification links to one query."""
    state = condition.state
    for group in condition.groups.values():
        if group.has_unreported:
            state.closing.append(_unreported_notification(state, condition.rule, group, now_ms))
            group.clear_unreported()
    state.closing = [closing.found_by(query) for closing in state.closing]


def forget(condition: Condition, erased: set[Group], now_ms: int) -> None:
    """Remove groups from a condition, because the messages that their values came from were erased.

    A value such as a user's name must not be sent any more. So queued notifications (`state.closing`) lose it, and the
    unreported matches of these groups are counted in one notification without values.
    """
    state = condition.state
    dropped = [condition.groups.pop(group) for group in erased & condition.groups.keys()]
    state.closing = [_without_values(closing) if closing.group in erased else closing for closing in state.closing]
    state.closing += _merged_unreported(state, condition.rule, dropped, now_ms)


def forget_texts(condition: Condition, erased: set[str]) -> None:
    """Remove from a condition the computed texts and the example ids that come from the `erased` message ids.

    A computed text is a column such as `last(error)`, which quotes a message. It may be in a queued notification
    (`state.closing`) or in a group's `values`. The condition then evaluates its latest windows again, because a group
    may no longer fire without those messages.
    """
    condition.state.closing = [closing.without_texts(erased) for closing in condition.state.closing]
    for group in condition.groups.values():
        group.values, group.text_sources = drop_texts(group.values, group.text_sources, erased)
        if group.is_firing and group.latest and not erased.isdisjoint(group.latest.ids):
            group.latest = group.latest._replace(ids=tuple(kept for kept in group.latest.ids if kept not in erased))
    if erased:
        condition.recheck()


def _merged_unreported(
    state: ConditionState, rule: Rule, groups: Iterable[GroupState], now_ms: int
) -> list[Notification]:
    """Return one notification without group values for these groups' unreported matches, or [] if there are none."""
    merged = GroupState(())
    for group in groups:
        if group.count:
            merged.gather_event(group.unreported, group.from_ms)
    return [_unreported_notification(state, rule, merged, now_ms)] if merged.has_unreported else []


def _without_values(notification: Notification) -> Notification:
    if notification.is_digest:  # Its values belong to no group.
        return notification
    return replace(notification, group=(), sources=(), values=())


def _unreported_notification(state: ConditionState, rule: Rule, group: GroupState, now_ms: int) -> Notification:
    """Build the "firing" notification for those matches of a group that no notification has covered yet."""
    return _notification(state, rule, group, Occasion.FIRING, group.unreported, now_ms=now_ms)


def _notification(
    state: ConditionState, rule: Rule, group: GroupState, occasion: Occasion, matches: MatchRange, *, now_ms: int
) -> Notification:
    """Make a notification of a group.

    Its id does not depend on the clock, so a successor that makes it again gives it the same one.
    """
    # A report of matches is identified by those matches, and a burst or a silence by when it began (`event_id`).
    event_id = digest(*matches) if state.kind is RuleKind.ANY else group.event_id
    values = group.told_as or group.group  # receivers know a firing group by its spelling before an upgrade
    has_ended_already = occasion is Occasion.FIRING and state.kind is not RuleKind.ANY and not group.is_firing
    return Notification(
        id=digest(state.condition, values, occasion, event_id, characters=ID_CHARACTERS),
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
        is_over=has_ended_already,
    )
