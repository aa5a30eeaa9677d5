"""Builds the request with which a bot sends an alert to a Telegram chat."""

import html
from typing import Annotated

import msgspec
from msgspec import Meta

from common.alerts.destinations.chat_and_mail_text import NoticeLayout, heading
from common.alerts.destinations.notification_content import Envelope, Post
from common.alerts.destinations.rendering import SEPARATOR
from common.alerts.destinations.service_interface import REVOKED, DeliveryLimits, OwnKeys, Service
from common.alerts.destinations.web_ui_links import LINK_CHARACTERS, has_short_host, links_for_people, row_links

LAYOUT = NoticeLayout()
MESSAGE_CHARACTERS = 4_096  # Telegram's limit on the visible text, in UTF-16 units
ADDRESSES_BYTES = LINK_CHARACTERS + 100  # The body gives up at most this much: the longest link and its caption.


class TelegramKeys(OwnKeys, frozen=True):
    """The chat to which the bot writes."""

    chat_id: Annotated[int | str, Meta(description="telegram: the number of the chat, or `@channel`")] = ""

    def problem(self) -> str:
        return "" if self.chat_id else "needs chat_id, such as chat_id = -1001234567890"


def post(envelope: Envelope) -> Post:
    """Build the bot's `sendMessage` request.

    Users' texts are formatted as code, because Telegram finds mentions and commands even in plain text. Telegram
    silently drops a link to a host without a dot, so such an address is written out, as code that a tap copies.
    """
    main_links = links_for_people(envelope.page_url, envelope.contents)
    links = main_links | row_links(envelope.page_url, envelope.contents)
    anchors = {caption: url for caption, url in links.items() if not has_short_host(url)}
    addresses = {caption: url for caption, url in links.items() if has_short_host(url)}

    # Unlike the target of a link, an address counts towards the size of the message. So the body makes room for the
    # main ones, and those of a digest's rows get what is left.
    main_size = sum(_address_size(caption, url) for caption, url in addresses.items() if caption in main_links)
    title = heading(envelope.contents)
    text = NoticeLayout(LAYOUT.limit - min(main_size, ADDRESSES_BYTES)).body(envelope.contents)
    room = MESSAGE_CHARACTERS - len(f"{title}\n{text}\n{SEPARATOR.join(anchors)}".encode("utf-16-le")) // 2

    lines = [f"<code>{html.escape(title, quote=False)}</code>", f"<pre>{html.escape(text, quote=False)}</pre>"]
    if anchors:
        lines.append(SEPARATOR.join(f'<a href="{html.escape(url)}">{caption}</a>' for caption, url in anchors.items()))
    shown = _fitting_addresses(addresses, room)
    if has_short_host(envelope.page_url) and shown.keys() <= {"Runbook"}:  # A long summary left no room for its link.
        shown = _fitting_addresses({"Open the logs": envelope.page_url} | shown, room)
    lines += [f"{caption}: <code>{html.escape(url, quote=False)}</code>" for caption, url in shown.items()]
    body = {
        "chat_id": envelope.settings.own(TelegramKeys).chat_id,
        "text": "\n".join(lines),
        "parse_mode": "HTML",
        "link_preview_options": {"is_disabled": True},
    }
    return Post(f"{envelope.url.rstrip('/')}/bot{envelope.token}/sendMessage", msgspec.json.encode(body))


def _fitting_addresses(addresses: dict[str, str], room: int) -> dict[str, str]:
    """Return the addresses, by caption, that fit into `room` characters. Earlier ones take precedence."""
    fitting = {}
    for caption, url in addresses.items():
        size = _address_size(caption, url)
        if size <= room:
            fitting[caption] = url
            room -= size
    return fitting


def _address_size(caption: str, url: str) -> int:
    return len(f"\n{caption}: {url}")


SERVICE = Service(
    post,
    LAYOUT.fitting,
    DeliveryLimits(interval_s=3.0, pauses=REVOKED, is_for_people=True),  # 20 a minute in a group
    misconfigured="chat|blocked|rights|PEER_ID|TOPIC_CLOSED",
    keys=TelegramKeys,
    auth="in_request",
    default_url="https://api.telegram.org",
)
