"""Builds the request that triggers or resolves an incident at PagerDuty."""

import itertools
from urllib.parse import urlsplit

import msgspec

from common import ids
from common.alerts.destinations.notification_content import Contents, Envelope, Post, alert_key, combined
from common.alerts.destinations.pager_labels_and_expiry import alert_labels
from common.alerts.destinations.rendering import Layout, headline, without_mentions
from common.alerts.destinations.service_interface import THROTTLED, DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import named_links

LAYOUT = Layout(90_000)  # an event may have 512 KB


def post(envelope: Envelope) -> Post:
    """Build an event for the Events API v2. Its `dedup_key` is the same from a group's firing to its end."""
    contents = envelope.contents
    content = combined(contents)
    notification = content.notification
    rule = content.rule
    labels = alert_labels(content)

    # Choose what identifies the incident. A burst that was over before it could be sent gets one of its own, apart from
    # any open alert of its group.
    if content.is_past_burst:
        identity = notification.id
        labels["threefold_id"] = notification.id
    elif content.is_event:  # a match or a test; or the end of a past burst's incident, whose id is in `alert_key`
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
            "custom_details": {"labels": labels, "description": without_mentions(LAYOUT.body(contents))},
        },
    }
    return Post(envelope.url, msgspec.json.encode(body))


def fitting(contents: Contents) -> int:
    """How many leading contents fit in one event. Matches are batched; a state goes alone, so it can be resolved."""
    matches = [*itertools.takewhile(lambda content: content.is_event and not content.has_ended, contents)]
    return LAYOUT.fitting(matches) if matches else 1


# 120 a minute for one key; after 429, PagerDuty asks for a pause of minutes. An event opens or ends one alert.
SERVICE = Service(
    post,
    fitting,
    DeliveryLimits(burst=20, interval_s=0.6, batch=500, flood=20, pauses=THROTTLED, is_pager=True),
    misconfigured="routing.key",
    auth="in_request",
    default_url="https://events.pagerduty.com/v2/enqueue",
)
