"""Builds the request that sends alerts to the Alertmanager of Prometheus."""

from collections.abc import Iterator
from urllib.parse import urlsplit

import msgspec

from common import ids
from common.alerts.destinations.notification_content import Contents, Envelope, NotificationContent, Post, combined
from common.alerts.destinations.pager_labels_and_expiry import LIFETIME_MS, alert_labels
from common.alerts.destinations.rendering import Layout, headline, plain, without_mentions
from common.alerts.destinations.service_interface import DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import search_link
from common.alerts.notifications import LabelSet

ALERTS_PATH = "/api/v2/alerts"
SKEW_MS = 30_000  # an end is dated back by this, because Alertmanager ignores one that is in its future
PROMPT_MS = 5_000  # a firing that has waited for longer does not wait for group_wait too
GROUP_WAIT_MS = 60_000  # such a firing is dated back by at least this; Alertmanager's default is 30 s
GROUP_LIST_BYTES = 1_000  # the limit on the names of a batch's groups in a description


def post(envelope: Envelope) -> Post:
    """Build the request that posts the notifications as a batch of alerts."""
    is_summary = bool(envelope.contents[0].notification.new_kinds)  # a flood of new kinds is one alert
    alerts = list(_alerts(envelope.contents, envelope) if is_summary else _batch_alerts(envelope))

    # The configured URL may or may not include the path of the API.
    parts = urlsplit(envelope.url)
    path = parts.path.rstrip("/").removesuffix(ALERTS_PATH) + ALERTS_PATH
    return Post(parts._replace(path=path).geturl(), msgspec.json.encode(alerts))


def _batch_alerts(envelope: Envelope) -> Iterator[dict[str, object]]:
    """Yield the alerts of each notification. If a firing was delayed in our queue, all firings page at once.

    Alertmanager holds a new group of alerts back for its `group_wait`, and drops an alert that ends within that time. A
    delayed firing may be about to end, so it gets a start that is longer ago than that wait. In current versions, only
    the alert that creates the group can end its wait. That may be any alert of the batch, because several workers take
    them in, so all firings are dated back.

    The first page may then leave before the rest of the batch has joined the group, and the next one follows only after
    `group_interval`. So each of these alerts also names the other groups that fire.
    """
    firings = [content for content in envelope.contents if _is_open_firing(content)]
    is_delayed = any(content.waited_ms > PROMPT_MS for content in firings)
    note = ""
    if is_delayed and len(firings) > 1:
        groups = (" ".join(filter(None, content.group.values())) for content in firings)
        note = f"{len(firings):,} groups of this rule are firing: {plain(', '.join(groups), GROUP_LIST_BYTES)}"
    for content in envelope.contents:
        if is_delayed and _is_open_firing(content):
            yield from _alerts([content], envelope, age_ms=max(content.waited_ms, GROUP_WAIT_MS), note=note)
        else:
            yield from _alerts([content], envelope)


def _is_open_firing(content: NotificationContent) -> bool:
    return not (content.is_event or content.is_past_burst or content.has_ended)


def _alerts(contents: Contents, envelope: Envelope, *, age_ms: int = 0, note: str = "") -> Iterator[dict[str, object]]:
    """Yield the Alertmanager alerts for one notification or summary, which is normally one alert.

    Alertmanager identifies an alert by its labels, so these are stable for a group and unique for each event. A
    firing starts `age_ms` ago, and `note` is the last paragraph of its description.
    """
    content = combined(contents)
    notification, rule, now_ms = content.notification, content.rule, envelope.now_ms
    # A firing alert normally starts now, so that Alertmanager waits for the other groups before it pages. It expires
    # unless it is sent again. An ended one is dated slightly back, since an end in Alertmanager's future is ignored.
    if content.has_ended:
        starts_ms = ends_ms = now_ms - SKEW_MS
    else:
        starts_ms = now_ms - age_ms
        ends_ms = now_ms + LIFETIME_MS
    annotations = {
        "summary": headline(contents),
        "description": without_mentions("\n\n".join(filter(None, (Layout().body(contents), note)))),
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

    # A match, or a burst that was over before it could be sent, is a one-off event. Its id makes it a separate alert.
    if content.is_event or content.is_past_burst:
        yield {"labels": alert_labels(content) | {"threefold_id": notification.id}, **alert}
        return
    # `label_sets` has the labels with which the alert was opened, even if the rule's have changed since. Each
    # set is an alert of its own there, which must be continued or closed.
    for label_set in content.label_sets or [LabelSet(rule.severity, rule.labels)]:
        yield {"labels": alert_labels(content, label_set), **alert}


SERVICE = Service(
    post,
    len,
    DeliveryLimits(batch=500, flood=1, resend_s=60.0, is_pager=True, is_keyed_by_values=True),
    has_clock=True,
    auth="bearer",
    has_login=True,
)
