"""Builds the webhook request that posts an alert to a Slack channel."""

import html

import msgspec

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Envelope, Post
from common.alerts.destinations.rendering import SEPARATOR, packed, plain, without_mentions
from common.alerts.destinations.service_interface import REVOKED, DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import links_for_people, row_links

LAYOUT = NoticeLayout(8_000, {"&": "&amp;", "<": "&lt;", ">": "&gt;"})
HEADER_BYTES, BLOCK_BYTES = 150, 3_000


def post(envelope: Envelope) -> Post:
    """Build the blocks for an incoming webhook. Users' texts are `plain_text`, which Slack does not interpret."""
    # Slack limits the size of a block, so `packed` distributes the lines, and below the links, over several blocks.
    sections = packed(without_mentions(LAYOUT.body(envelope.contents)).splitlines(keepends=True), "", BLOCK_BYTES)
    title = heading(envelope.contents)
    texts = [("header", plain(title, HEADER_BYTES, LAYOUT.escapes)), *(("section", text) for text in sections)]
    links = links_for_people(envelope.page_url, envelope.contents)
    links |= row_links(envelope.page_url, envelope.contents)
    anchors = packed((f"<{html.escape(url)}|{caption}>" for caption, url in links.items()), SEPARATOR, BLOCK_BYTES)
    body = {
        "text": html.escape(title, quote=False),  # for push notifications
        "mrkdwn": False,
        "unfurl_links": False,
        "unfurl_media": False,
        "blocks": [
            *({"type": kind, "text": {"type": "plain_text", "text": text, "emoji": False}} for kind, text in texts),
            *({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": True}} for text in anchors),
        ],
    }
    return Post(envelope.url, msgspec.json.encode(body))


SERVICE = Service(
    post,
    LAYOUT.fitting,
    DeliveryLimits(interval_s=1.0, pauses=REVOKED, is_for_people=True),
    misconfigured="invalid_token|_not_found|action_prohibited|_denied",
)
