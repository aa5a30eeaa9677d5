"""Builds the request that sends alerts to the Alertmanager of Prometheus."""

from collections.abc import Iterator
from urllib.parse import urlsplit

import msgspec

from common import ids
from common.alerts.destinations.notification_content import Contents, Envelope, NotificationContent, Post, combined
from common.alerts.destinations.pager_labels_and_expiry import LIFETIME_MS, alert_labels
from common.alerts.destinations.rendering import Layout, headline, without_mentions
from common.alerts.destinations.service_interface import DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import search_link
from common.alerts.notifications import LabelSet

ALERTS_PATH = "/api/v2/alerts"
SKEW_MS = 30_000  # an end is dated back by this, because Alertmanager ignores one that is in its future
PROMPT_MS = 5_000  # a firing that has waited for longer does not wait for group_wait too
GROUP_WAIT_MS = 60_000  # such a firing is dated back by at least this; Alertmanager's default is 30 s


def post(envelope: Envelope) -> Post:
    """Build the request that posts the notifications as a batch of alerts.

    Alertmanager holds a new alert back for its `group_wait`, and drops it if it ends within that time. A firing that
    was delayed in our queue may be about to end, so it is sent with an earlier start, which makes it page at once. In a
    batch, all alerts come first with the current time, and these backdated copies last, so that the page names every
    group.
    """
    contents = envelope.contents
    is_summary = bool(contents[0].notification.new_kinds)  # a flood of new kinds is one alert
    batches = [contents] if is_summary else [[content] for content in contents]
    alerts = [alert for batch in batches for alert in _alerts(batch, envelope)]
    backdated = _backdated_alerts(envelope)
    if backdated and len(contents) == 1:  # there is no other group that the page would have to name
        alerts = backdated
    else:
        alerts += backdated

    # The configured URL may or may not include the path of the API.
    parts = urlsplit(envelope.url)
    path = parts.path.rstrip("/").removesuffix(ALERTS_PATH) + ALERTS_PATH
    return Post(parts._replace(path=path).geturl(), msgspec.json.encode(alerts))


def _backdated_alerts(envelope: Envelope) -> list[dict[str, object]]:
    """Return the alerts of the delayed firings, with a start so early that Alertmanager does not hold them back.

    Alertmanager holds a new alert until its `group_wait` has passed since `startsAt`. These have already waited in our
    queue, so they are dated back by at least GROUP_WAIT_MS, which is twice the default of that setting.
    """
    backdated = []
    for content in filter(_is_late_firing, envelope.contents):
        starts_at = ids.text_of_ms(envelope.now_ms - max(content.waited_ms, GROUP_WAIT_MS))
        backdated += [alert | {"startsAt": starts_at} for alert in _alerts([content], envelope)]
    return backdated


def _is_late_firing(content: NotificationContent) -> bool:
    return content.waited_ms > PROMPT_MS and not (content.is_event or content.is_past_burst or content.has_ended)


def _alerts(contents: Contents, envelope: Envelope) -> Iterator[dict[str, object]]:
    """Yield the Alertmanager alerts for one notification or summary, which is normally one alert.

    Alertmanager identifies an alert by its labels, so these are stable for a group and unique for each event.
    """
    content = combined(contents)
    notification, rule, now_ms = content.notification, content.rule, envelope.now_ms
    # A firing alert starts now, because with an earlier start Alertmanager would page without waiting for the other
    # groups. It expires unless it is sent again. An ended one is dated slightly back, since an end in Alertmanager's
    # future is ignored.
    if content.has_ended:
        starts_ms = ends_ms = now_ms - SKEW_MS
    else:
        starts_ms = now_ms
        ends_ms = now_ms + LIFETIME_MS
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
