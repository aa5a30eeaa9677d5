"""Builds the webhook request that posts an alert to a channel of Microsoft Teams."""

import msgspec

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Envelope, Post
from common.alerts.destinations.rendering import SEPARATOR
from common.alerts.destinations.service_interface import REVOKED, THROTTLED, DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import has_short_host, links_for_people, row_links

LAYOUT = NoticeLayout()


def post(envelope: Envelope) -> Post:
    """Build an Adaptive Card for the webhook of a workflow.

    Users' texts go into `TextRun` elements, which have no Markdown. These would expand {{DATE(…)}}, so double braces
    are replaced.
    """

    def block(text: str, **style: str) -> dict[str, object]:
        run = {"type": "TextRun", "text": text.replace("{{", "{\N{FULLWIDTH LEFT CURLY BRACKET}"), **style}
        return {"type": "RichTextBlock", "inlines": [run]}

    lines = filter(None, LAYOUT.body(envelope.contents).splitlines())
    links = links_for_people(envelope.page_url, envelope.contents)
    blocks = [block(heading(envelope.contents), weight="Bolder", size="Medium"), *map(block, lines)]
    # A button may do nothing if its host has no dot, so such an address can also be copied.
    blocks += [block(f"{caption}: {url}") for caption, url in links.items() if has_short_host(url)]
    if rows := row_links(envelope.page_url, envelope.contents):  # They are too many for a button each.
        anchors = SEPARATOR.join(f"[{caption}]({url})" for caption, url in rows.items())
        blocks.append({"type": "TextBlock", "text": anchors, "wrap": True})
    card = {
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "msteams": {"width": "Full"},
        "body": blocks,
        "actions": [{"type": "Action.OpenUrl", "title": caption, "url": url} for caption, url in links.items()],
    }
    attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
    return Post(envelope.url, msgspec.json.encode({"type": "message", "attachments": [attachment]}))


# A workflow may post 25 times in 5 minutes, 28 KB each. Every line of a card adds some 70 bytes.
SERVICE = Service(
    post,
    LAYOUT.fitting,
    DeliveryLimits(burst=8, interval_s=18.0, batch=100, pauses=THROTTLED | REVOKED, is_for_people=True),
    misconfigured="TriggerIsNotEnabled|ApiVersion",
    auth="bearer",
)
