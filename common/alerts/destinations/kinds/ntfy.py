"""Builds the request that sends an alert as a push notification through ntfy."""

import base64
from http import HTTPStatus

import msgspec

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Envelope, Post, combined
from common.alerts.destinations.service_interface import DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import links_for_people
from common.flow_control.backoff import Backoff

LAYOUT = NoticeLayout()
PRIORITIES = {"critical": "urgent", "error": "high", None: "high", "warning": "default", "info": "low"}


def post(envelope: Envelope) -> Post:
    """Build a plain-text request to the topic's URL, with the title, priority and links in headers.

    The body stays below 4,096 bytes, because ntfy would turn a longer one into an attachment.
    """
    content, title = combined(envelope.contents), heading(envelope.contents)
    # A tap opens the first link. The others are buttons, of which ntfy allows three.
    (_, click_link), *action_links = links_for_people(envelope.page_url, envelope.contents).items()
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        # A header must be ASCII, so any other title is written as an encoded word of RFC 2047.
        "Title": title if title.isascii() else f"=?UTF-8?B?{base64.b64encode(title.encode()).decode()}?=",
        "Click": click_link,
        "Priority": PRIORITIES[content.rule.severity] if content.notification.occasion.is_firing else "default",
    }
    if action_links:
        actions = [{"action": "view", "label": caption, "url": url} for caption, url in action_links]
        headers["Actions"] = msgspec.json.encode(actions).decode()
    return Post(envelope.url, LAYOUT.body(envelope.contents).encode(), headers)


# By default 60 at once, shared with other clients at the same address. ntfy.sh bans one that goes on after 429.
SERVICE = Service(
    post,
    LAYOUT.fitting,
    DeliveryLimits(
        burst=50, interval_s=5.0, pauses={HTTPStatus.TOO_MANY_REQUESTS: Backoff(10.0, 900.0)}, is_for_people=True
    ),
    misconfigured="topic|JSON",
    auth="bearer",
    has_login=True,
)
