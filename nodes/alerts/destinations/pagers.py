"""The requests for services that keep an alert for each group, from its firing to its end. Pure."""

import itertools
import re
from collections.abc import Iterator
from urllib.parse import urlsplit

import msgspec

from common import ids
from common.protocol.notifications import LabelSet
from nodes.alerts.destinations.content import Contents, Envelope, NotificationContent, Post, alert_key, combined, digest
from nodes.alerts.destinations.links import named_links, search_link
from nodes.alerts.destinations.rendering import LINE_BYTES, NAME_BYTES, Layout, headline, plain, without_mentions

ALERTS_PATH = "/api/v2/alerts"
# An alert that is not sent again ends after this time. It outlasts a takeover, group_wait and group_interval.
LIFETIME_MS = 900_000
SKEW_MS = 30_000  # an end is dated back by this, because Alertmanager ignores one that is in its future
PROMPT_MS = 5_000  # a firing that has waited for longer does not wait for group_wait too
GROUP_WAIT_MS = 60_000  # such a firing is dated back by at least this; Alertmanager's default is 30 s
PAGERDUTY = Layout(90_000)  # an event may have 512 KB


def alertmanager(envelope: Envelope) -> Post:
    """A batch of alerts.

    A firing that has waited may be about to end, and Alertmanager drops an alert that ends within `group_wait`. So it
    is dated back, which pages at once. A batch first has every alert with the present time, and then the backdated
    copies, so that the page names every group.
    """
    contents = envelope.contents
    is_summary = bool(contents[0].notification.new_kinds)  # a flood of new kinds is one alert
    batches = [contents] if is_summary else [[content] for content in contents]
    alerts = [alert for batch in batches for alert in _alerts(batch, envelope)]
    backdated = [
        alert | {"startsAt": ids.text_of_ms(envelope.now_ms - max(content.waited_ms, GROUP_WAIT_MS))}
        for content in filter(_is_late_firing, contents)
        for alert in _alerts([content], envelope)
    ]
    if backdated and len(contents) == 1:  # there is no other group that the page would have to name
        alerts = backdated
    else:
        alerts += backdated
    parts = urlsplit(envelope.url)
    path = parts.path.rstrip("/").removesuffix(ALERTS_PATH) + ALERTS_PATH
    return Post(parts._replace(path=path).geturl(), msgspec.json.encode(alerts))


def pagerduty(envelope: Envelope) -> Post:
    """An event of the Events API v2. Its `dedup_key` is the same from a group's firing to its end."""
    contents = envelope.contents
    content = combined(contents)
    notification = content.notification
    rule = content.rule
    labels = _labels(content)
    if content.is_past_burst:  # an incident of its own, apart from any open alert of its group
        identity = notification.id
        labels["threefold_id"] = notification.id
    elif content.is_event:  # a match or a test
        identity = content.alert_key or notification.id
    else:  # the state of a group; `content.alert_key` is set if an erasure has removed its values
        identity = content.alert_key or alert_key(notification, rule.by)
    links = named_links(envelope.page_url, contents)
    body = {
        "routing_key": envelope.token,
        "event_action": "resolve" if content.has_ended else "trigger",
        "dedup_key": f"threefold/{notification.rule}/{identity}",
        "client": "Threefold",
        "links": [{"href": url, "text": caption} for caption, url in links.items()],
        "payload": {
            "summary": headline(contents),
            "source": urlsplit(envelope.page_url).hostname,
            "severity": rule.severity or "error",
            "timestamp": ids.text_of_ms(notification.made_ms),
            "class": notification.rule,
            "custom_details": {"labels": labels, "description": without_mentions(PAGERDUTY.body(contents))},
        },
    }
    return Post(envelope.url, msgspec.json.encode(body))


def pagerduty_fitting(contents: Contents) -> int:
    """Matches share an event. Each state needs its own, so that its group can be resolved."""
    matches = [*itertools.takewhile(lambda content: content.is_event and not content.has_ended, contents)]
    return PAGERDUTY.fitting(matches) if matches else 1


def _is_late_firing(content: NotificationContent) -> bool:
    return content.waited_ms > PROMPT_MS and not (content.is_event or content.is_past_burst or content.has_ended)


def _alerts(contents: Contents, envelope: Envelope) -> Iterator[dict[str, object]]:
    """The alerts for a notification. Labels are their identity: the same for a group, and new for each event."""
    content = combined(contents)
    notification, rule, now_ms = content.notification, content.rule, envelope.now_ms
    # A firing alert starts now. With an earlier start, Alertmanager would page without waiting for the other groups.
    starts_ms, ends_ms = (now_ms - SKEW_MS,) * 2 if content.has_ended else (now_ms, now_ms + LIFETIME_MS)
    annotations = {
        "summary": headline(contents),
        "description": without_mentions(Layout().body(contents)),
        "count": str(notification.count),
        "id": notification.id,
    }
    if rule.runbook:
        annotations["runbook_url"] = rule.runbook
    alert = {
        "annotations": annotations,
        "startsAt": ids.text_of_ms(starts_ms),
        "endsAt": ids.text_of_ms(ends_ms),
        "generatorURL": search_link(envelope.page_url, content),
    }
    if content.is_event or content.is_past_burst:
        yield {"labels": _labels(content) | {"threefold_id": notification.id}, **alert}
        return
    # Release 0.4.0 has opened a further alert for each edit of the labels.
    for label_set in content.label_sets or [LabelSet(rule.severity, rule.labels)]:
        yield {"labels": _labels(content, label_set), **alert}


def _labels(content: NotificationContent, label_set: LabelSet | None = None) -> dict[str, str]:
    """The labels of the rule and the group. The rule's prevail, so that no log line can change the routing."""
    notification, rule = content.notification, label_set or content.rule
    labels = dict(rule.labels)
    labels |= {"alertname": notification.rule, "threefold_kind": str(notification.shown_kind)}
    if rule.severity:
        labels["severity"] = rule.severity
    if notification.group:  # different groups may look the same after truncation
        labels["threefold_group"] = digest(notification.group)[:16]
    group = {_label_name(name): value for name, value in content.group.items() if value}
    return {name: without_mentions(plain(value, LINE_BYTES)) for name, value in group.items()} | labels


def _label_name(dimension: str) -> str:
    """A dimension as a valid label name that is none of our own."""
    name = re.sub("[^A-Za-z0-9]+", "_", dimension[:NAME_BYTES]).strip("_")
    return name if re.match(r"(?!alertname\Z|threefold_)[A-Za-z]", name) else f"by_{name}"
