"""Builds the request with which a bot sends an alert to a Telegram chat."""

import html
from typing import Annotated

import msgspec
from msgspec import Meta

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Envelope, Post
from common.alerts.destinations.rendering import SEPARATOR
from common.alerts.destinations.service_interface import REVOKED, DeliveryLimits, OwnKeys, Service
from common.alerts.destinations.web_ui_links import links_for_people, row_links

LAYOUT = NoticeLayout()


class TelegramKeys(OwnKeys, frozen=True):
    """The chat to which the bot writes."""

    chat_id: Annotated[int | str, Meta(description="telegram: the number of the chat, or `@channel`")] = ""

    def problem(self) -> str:
        return "" if self.chat_id else "needs chat_id, such as chat_id = -1001234567890"


def post(envelope: Envelope) -> Post:
    """Build the bot's `sendMessage` request.

    Users' texts are formatted as code, because Telegram finds mentions and commands even in plain text.
    """
    links = links_for_people(envelope.page_url, envelope.contents)
    links |= row_links(envelope.page_url, envelope.contents)
    lines = [
        f"<code>{html.escape(heading(envelope.contents), quote=False)}</code>",
        f"<pre>{html.escape(LAYOUT.body(envelope.contents), quote=False)}</pre>",
        SEPARATOR.join(f'<a href="{html.escape(url)}">{caption}</a>' for caption, url in links.items()),
    ]
    body = {
        "chat_id": envelope.settings.own(TelegramKeys).chat_id,
        "text": "\n".join(lines),
        "parse_mode": "HTML",
        "link_preview_options": {"is_disabled": True},
    }
    return Post(f"{envelope.url.rstrip('/')}/bot{envelope.token}/sendMessage", msgspec.json.encode(body))


SERVICE = Service(
    post,
    LAYOUT.fitting,
    DeliveryLimits(interval_s=3.0, pauses=REVOKED, is_for_people=True),  # 20 a minute in a group
    misconfigured="chat|blocked|rights|PEER_ID|TOPIC_CLOSED",
    keys=TelegramKeys,
    auth="in_request",
    default_url="https://api.telegram.org",
)
