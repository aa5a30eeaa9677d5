"""Builds the webhook request that posts an alert to a Discord channel."""

from http import HTTPStatus
from urllib.parse import parse_qsl, urlencode, urlsplit

import msgspec

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Envelope, Post
from common.alerts.destinations.rendering import SEPARATOR, packed, plain
from common.alerts.destinations.service_interface import REVOKED, DeliveryLimits, Service
from common.alerts.destinations.web_ui_links import has_short_host, links_for_people, row_links
from common.flow_control.backoff import Backoff

LAYOUT = NoticeLayout(escapes={"`": "\N{MODIFIER LETTER GRAVE ACCENT}"})  # nothing can be escaped in a code block
CONTENT_CHARACTERS = 2_000
EMBED_BYTES, EMBEDS_BYTES = 4_096, 6_000  # the limits on one embed, and on all together


def post(envelope: Envelope) -> Post:
    """Build the webhook's request, with users' texts in code blocks so that Discord does not interpret them.

    The links go into an embed of their own. Only as many are included as fit into the limit on all embeds together.
    """
    links = links_for_people(envelope.page_url, envelope.contents)
    links |= row_links(envelope.page_url, envelope.contents)
    anchors = {caption: _anchor(caption, url) for caption, url in links.items()}

    # The runbook goes beside the title instead, so that it is not crowded out by the other links.
    runbook = anchors.pop("Runbook", "")
    text = f"```\n{LAYOUT.body(envelope.contents)}\n```"
    room_bytes = min(EMBEDS_BYTES - len(text.encode()), EMBED_BYTES)

    # `packed` joins the links into texts of limited size, and only the first of those is sent.
    fitting_anchors = packed(anchors.values(), SEPARATOR, room_bytes)[0]
    title = f"`{plain(heading(envelope.contents), CONTENT_CHARACTERS, LAYOUT.escapes)}`"
    body = {
        "content": f"{title} {runbook}".rstrip()[:CONTENT_CHARACTERS],
        "embeds": [{"description": text}, {"description": fitting_anchors}],
        "allowed_mentions": {"parse": ()},
    }
    parts = urlsplit(envelope.url)
    query = urlencode(dict(parse_qsl(parts.query)) | {"wait": "true"})  # else Discord confirms what it has not saved
    return Post(parts._replace(query=query).geturl(), msgspec.json.encode(body))


def _anchor(caption: str, url: str) -> str:
    """Write a link. Discord does not take a host without a dot for a valid URL, so such an address stays visible."""
    return f"{caption}: <{url}>" if has_short_host(url) else f"[{caption}](<{url}>)"


# 30 a minute in a channel. Discord restricts an address that keeps using a deleted webhook.
SERVICE = Service(
    post,
    LAYOUT.fitting,
    DeliveryLimits(
        burst=4,
        interval_s=2.4,
        pauses=REVOKED | {HTTPStatus.NOT_FOUND: Backoff(300.0, 3_600.0)},
        is_for_people=True,
    ),
    misconfigured="channel|thread|webhook",
)
