"""The labels and the lifetime of alerts at pagers, such as Alertmanager, which keep an alert open until it resolves."""

import re

from common.alerts.destinations.notification_content import NotificationContent, digest
from common.alerts.destinations.rendering import LINE_BYTES, NAME_BYTES, plain, without_mentions
from common.alerts.notifications import LabelSet

# An alert that is not sent again ends after this time. It outlasts a takeover, group_wait and group_interval.
LIFETIME_MS = 900_000


def alert_labels(content: NotificationContent, label_set: LabelSet | None = None) -> dict[str, str]:
    """Return the labels of an alert: the group's values, the rule's labels, and its name and severity.

    The rule's labels take precedence over the group's, so that no log line can change how the alert is routed.
    """
    # `label_set` has the rule's severity and labels from when the alert was opened. If given, it stands in for the
    # rule, so that an edit does not turn the alert into another one.
    notification, rule = content.notification, label_set or content.rule
    labels = dict(rule.labels)
    labels |= {"alertname": notification.rule, "threefold_kind": str(notification.shown_kind)}
    if rule.severity:
        labels["severity"] = rule.severity
    if notification.group:  # a hash keeps groups apart whose values look the same after truncation
        labels["threefold_group"] = digest(notification.group)[:16]
    group = {_label_name(name): value for name, value in content.group.items() if value}
    return {name: without_mentions(plain(value, LINE_BYTES)) for name, value in group.items()} | labels


def _label_name(dimension: str) -> str:
    """Convert a dimension to a valid label name. The prefix `by_` avoids reserved and invalid names."""
    name = re.sub("[^A-Za-z0-9]+", "_", dimension[:NAME_BYTES]).strip("_")
    return name if re.match(r"(?!alertname\Z|threefold_)[A-Za-z]", name) else f"by_{name}"
