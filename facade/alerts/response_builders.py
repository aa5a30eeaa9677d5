"""Builds the API's responses about alert rules from the stored rules and the evaluator's reports.

A *limited* token may read only some topics. The responses leave out whatever could reveal other topics to it.
"""

from collections.abc import Mapping
from typing import Literal

import falcon
from msgspec import UNSET, to_builtins
from msgspec.structs import replace

from common import ids
from common.alerts import title_templates
from common.alerts.daily_digest_rows import rows_of
from common.alerts.destinations.notification_content import NotificationContent
from common.alerts.destinations.web_ui_links import search_link
from common.alerts.evaluator_protocol import AlertReport, Delivery, FiringGroup, Notified, RuleCaveats, RuleReport
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import Group, GroupMute, Retirement, Rule, RuleEntry, RuleKind
from common.client.replicated_objects import KEEP_MS
from common.text import durations
from common.topics import is_within, shown_name
from facade.alerts import evaluator_client
from facade.alerts.schema import (
    Alert,
    AlertDelivery,
    AlertGroup,
    AlertMute,
    AlertNotification,
    AlertRequest,
    AlertRetirement,
)
from facade.api.if_match import Members, etag_of

# The API names three kinds. All other rules fire for "any" match, row or new kind of message.
_KINDS: dict[RuleKind, Literal["any", "above", "absent"]] = {RuleKind.ABOVE: "above", RuleKind.ABSENT: "absent"}
_PAGE = "./"  # Links are relative, so that they also work behind a proxy with a path prefix.


def state_of(report: AlertReport | None, name: str) -> RuleReport | None:
    return next((state for state in report.rules if state.name == name), None) if report else None


def visible_state(request: falcon.Request, entry: RuleEntry | None, state: RuleReport | None) -> RuleReport | None:
    """Return a rule's status, without its texts if the request's token must not see them.

    A limited token gets no groups or errors from another revision than `entry`, because they may quote other topics.
    """
    if state and entry and request.context.topics is not None and state.revision != entry.revision:
        return replace(state, groups=(), caveats=None, error="")
    return state


def alert(
    request: falcon.Request,
    entry: RuleEntry,
    rule: Rule,
    mutes: Mapping[Group, GroupMute],
    report: AlertReport | None,
    *,
    known: RuleReport | None,
) -> Alert:
    """Build the response for one rule with its state.

    `report` is the evaluator's report, or None if no node evaluates. `known` is this rule's part of it, or None if the
    evaluator has not read the rule yet.
    """
    # A token that may read only some topics (`context.topics`) gets the state without what concerns the others.
    state = visible_state(request, entry, known) or RuleReport(name=rule.name)
    if request.context.topics is not None:
        state = _for_limited_token(state)
    caveats = state.caveats or RuleCaveats()

    # Summarise the state in one word. A mute takes precedence, even while the rule is firing.
    is_muted = entry.muted_until_ms > ids.now_ms()
    shown_state: Literal["muted", "unknown", "firing", "ok"]
    if is_muted:
        shown_state = "muted"
    elif known is None:
        shown_state = "unknown"
    elif state.firing:
        shown_state = "firing"
    else:
        shown_state = "ok"

    error: str | None = evaluator_client.NO_EVALUATOR
    if report:
        error = state.error or report.problem or None

    muted_groups = [
        AlertMute(group_values(rule.by, mute.group), ids.text_of_ms(mute.until_ms), mute.author or UNSET)
        for mute in mutes.values()
        if mute.until_ms > ids.now_ms()
    ]
    # None is sent as null, while UNSET leaves the key out of the JSON.
    response = Alert(
        name=rule.name,
        kind=_KINDS.get(rule.kind, "any"),
        computed=bool(rule.plan),
        query=rule.query,
        notify=list(rule.notify),
        by=list(rule.by),
        cooldown=_duration(rule.cooldown_ms),
        above=rule.above,
        window=_duration(rule.window_ms),
        absent=_duration(rule.absent_ms),
        topic=None if rule.topics is None else [*map(shown_name, rule.topics)],
        every=_duration(rule.every_ms),
        remind=_duration(rule.remind_ms),
        severity=rule.severity,
        labels=dict(rule.labels),
        runbook=rule.runbook or None,
        title=rule.title or UNSET,
        delay=_duration(rule.delay_ms),
        lasting=_duration(rule.for_ms),
        new=_duration(rule.new_ms),
        skip_down_hosts=rule.skip_down_hosts or UNSET,
        changes=rule.changes_at or UNSET,
        tz=rule.tz or UNSET,
        status=_duration(rule.status_ms) or UNSET,
        state=shown_state,
        muted_until=_time(entry.muted_until_ms) if is_muted else None,
        muted_groups=muted_groups,
        firing=state.firing,
        last_fired=_time(state.last_fired_ms),
        # A state of an older revision describes the rule before its last edit, so its last match is not shown.
        last_matched=_time(state.last_matched_ms) if state.revision == entry.revision else None,
        lag_s=state.lag_s,
        behind=state.behind,
        pending=state.pending,
        failed=state.failed,
        missed=_time(state.missed_ms),
        error=error,
        warning=caveats.warning or UNSET,
        skipped=caveats.skipped or UNSET,
        approximate=list(caveats.approximate) or UNSET,
        unmatched=caveats.unmatched or UNSET,
        changed_by=entry.author or UNSET,
        changed=ids.text_of_ms(entry.edited_ms) if entry.author else UNSET,
        muted_by=entry.muted_by if is_muted and entry.muted_by else UNSET,
    )
    return replace(response, etag=etag_of(settings_of(response)))


def settings_of(response: Alert) -> Members:
    """Return what `If-Match` compares of a rule. Its state is left out, so a mute is not a conflict."""
    shown = to_builtins(response)
    return {name: shown.get(name) for name in AlertRequest.__struct_encode_fields__}


def alert_in_detail(
    request: falcon.Request, entry: RuleEntry, rule: Rule, mutes: Mapping[Group, GroupMute], report: AlertReport | None
) -> Alert:
    """Build the response for one rule with its state, its history and its firing groups."""
    state = state_of(report, rule.name)
    history = []
    groups = []
    if state:
        history = [
            _notification(notified, rule)
            for notified in state.history
            if is_within(notified.notification.topics, request.context.topics)
        ]
        # Until the evaluator has read the latest edit, its groups are those of an earlier version of the rule.
        if state.revision == entry.revision:
            groups = _with_titles(rule, [_group(firing, rule) for firing in state.groups])
    return replace(alert(request, entry, rule, mutes, report, known=state), history=history, groups=groups)


def _group(firing: FiringGroup, rule: Rule) -> AlertGroup:
    """Convert a firing group for the API. It gets a notification's link, without the time range."""
    firing_now = Notification(
        id="", rule=rule.name, kind=rule.kind, occasion=Occasion.FIRING, made_ms=0, group=firing.group
    )
    link = search_link(_PAGE, NotificationContent(firing_now, rule))
    return AlertGroup(group_values(rule.by, firing.group), _time(firing.since_ms), dict(firing.values), link)


def _with_titles(rule: Rule, groups: list[AlertGroup]) -> list[AlertGroup]:
    """Give each firing group the rule's title, with placeholders such as `{@host}` filled in from that group.

    A group gets no title if a placeholder has no value here, as for one that quotes a message or a count.
    """
    template = title_templates.template_of(rule)
    if not template:
        return groups

    # `{duration}` is the rule's window, or the time of silence after which an absence rule fires. The real silence may
    # have lasted longer.
    rule_values = {}
    if rule.window_ms:
        rule_values["duration"] = durations.text_of_ms(rule.window_ms)
    elif rule.absent_ms:
        rule_values["duration"] = f"at least {durations.text_of_ms(rule.absent_ms)}"

    titled = []
    for firing in groups:
        title = title_templates.filled(template, {**rule_values, **firing.group, **firing.values})
        titled.append(replace(firing, title=title or UNSET))
    return titled


def retired_groups(request: falcon.Request, rule: Rule, entries: Mapping[Group, Retirement]) -> list[AlertRetirement]:
    """The recently retired groups. Older ones are omitted, because a year's history may list thousands of hosts."""
    oldest_ms = ids.now_ms() - KEEP_MS
    return [
        AlertRetirement(group_values(rule.by, group), ids.text_of_ms(entry.at_ms), entry.author or UNSET)
        for group, entry in entries.items()
        if entry.at_ms > oldest_ms and is_within(entry.topics, request.context.topics)
    ]


def delivery(reported: Delivery) -> AlertDelivery:
    return AlertDelivery(reported.destination, reported.state, reported.attempts, reported.error or None)


def group_values(by: tuple[str, ...], group: Group) -> dict[str, str | None]:
    """The values of a group by dimension; empty if they were erased."""
    return dict(zip(by, group, strict=False))


def _for_limited_token(state: RuleReport) -> RuleReport:
    """Return a rule's status for a token that may read only some topics, without what concerns other topics.

    `behind` counts the unread records of all topics, so it becomes 0. `hidden_pending` and `hidden_failed` count the
    deliveries from before the rule's topics were changed, and are subtracted.
    """
    # The error comes from a pending delivery if there is any, and else from a failed one. It is hidden if all of those
    # are. But if the rule cannot be evaluated (`is_broken`), the error is about that, and stays.
    if state.pending:
        are_all_hidden = state.hidden_pending == state.pending
    else:
        are_all_hidden = state.failed > 0 and state.hidden_failed == state.failed
    is_error_hidden = are_all_hidden and not state.is_broken
    return replace(
        state,
        behind=0,
        pending=state.pending - state.hidden_pending,
        failed=state.failed - state.hidden_failed,
        error="" if is_error_hidden else state.error,
    )


def _notification(notified: Notified, rule: Rule) -> AlertNotification:
    """Convert an entry of a rule's history for the API. The rows of a digest become short, numbered texts."""
    notification = notified.notification
    values = dict(notification.values)
    if notification.is_digest:
        values = {str(number): f"{row.finding}: {row.title}" for number, row in enumerate(rows_of(notification), 1)}
    earlier_rule = replace(rule, by=notified.by, topics=notification.topics)
    return AlertNotification(
        id=notification.id,
        time=ids.text_of_ms(notification.made_ms),
        occasion=notification.occasion,
        group=group_values(notified.by, notification.group),
        values=values,
        count=notification.count,
        ids=list(notification.ids),
        since=ids.text_of_ms(notification.from_ms or notification.made_ms),
        until=ids.text_of_ms(notification.to_ms or notification.made_ms),
        link=search_link(_PAGE, NotificationContent(notification, earlier_rule)),
        deliveries=[*map(delivery, notified.deliveries)],
    )


def _duration(ms: int) -> str | None:
    return durations.text_of_ms(ms) if ms else None


def _time(ms: int) -> str | None:
    return ids.text_of_ms(ms) if ms else None
