"""The requests for chats and phones. Each puts log text where its service interprets nothing. Pure."""

import base64
import html
from collections.abc import Iterable
from urllib.parse import parse_qsl, urlencode, urlsplit

import msgspec

from nodes.alerts.destinations.content import Envelope, Post, combined
from nodes.alerts.destinations.links import named_links, row_links, search_link
from nodes.alerts.destinations.rendering import Layout, headline, plain, title, without_mentions

PLAIN = Layout()
SLACK = Layout(8_000, {"&": "&amp;", "<": "&lt;", ">": "&gt;"})
DISCORD = Layout(escapes={"`": "\N{MODIFIER LETTER GRAVE ACCENT}"})  # nothing can be escaped in a code block

SLACK_HEADER_BYTES, SLACK_BLOCK_BYTES = 150, 3_000
DISCORD_CONTENT_CHARACTERS = 2_000
DISCORD_EMBED_BYTES, DISCORD_EMBEDS_BYTES = 4_096, 6_000  # the limits on one embed, and on all together
SEPARATOR = " \N{MIDDLE DOT} "  # between links
NTFY_PRIORITIES = {"critical": "urgent", "error": "high", None: "high", "warning": "default", "info": "low"}


def slack(envelope: Envelope) -> Post:
    """Blocks for an incoming webhook. Slack interprets nothing in `plain_text`."""
    sections = _packed(without_mentions(SLACK.body(envelope.contents)).splitlines(keepends=True), "", SLACK_BLOCK_BYTES)
    heading = title(envelope.contents)
    texts = [("header", plain(heading, SLACK_HEADER_BYTES, SLACK.escapes)), *(("section", text) for text in sections)]
    links = named_links(envelope.page_url, envelope.contents) | row_links(envelope.page_url, envelope.contents)
    anchors = _packed(
        (f"<{html.escape(url)}|{caption}>" for caption, url in links.items()), SEPARATOR, SLACK_BLOCK_BYTES
    )
    body = {
        "text": html.escape(headline(envelope.contents), quote=False),  # for push notifications
        "mrkdwn": False,
        "unfurl_links": False,
        "unfurl_media": False,
        "blocks": [
            *({"type": kind, "text": {"type": "plain_text", "text": text, "emoji": False}} for kind, text in texts),
            *({"type": "section", "text": {"type": "mrkdwn", "text": text, "verbatim": True}} for text in anchors),
        ],
    }
    return Post(envelope.url, msgspec.json.encode(body))


def teams(envelope: Envelope) -> Post:
    """An Adaptive Card for the webhook of a workflow. A `TextRun` has no Markdown, but would expand {{DATE(…)}}."""

    def block(text: str, **style: str) -> dict[str, object]:
        run = {"type": "TextRun", "text": text.replace("{{", "{\N{FULLWIDTH LEFT CURLY BRACKET}"), **style}
        return {"type": "RichTextBlock", "inlines": [run]}

    lines = filter(None, PLAIN.body(envelope.contents).splitlines())
    links = named_links(envelope.page_url, envelope.contents)
    blocks = [block(title(envelope.contents), weight="Bolder", size="Medium"), *map(block, lines)]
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


def telegram(envelope: Envelope) -> Post:
    """A bot's `sendMessage`. Telegram finds mentions and commands even in plain text, but not in code."""
    links = named_links(envelope.page_url, envelope.contents) | row_links(envelope.page_url, envelope.contents)
    lines = [
        f"<code>{html.escape(title(envelope.contents), quote=False)}</code>",
        f"<pre>{html.escape(PLAIN.body(envelope.contents), quote=False)}</pre>",
        SEPARATOR.join(f'<a href="{html.escape(url)}">{caption}</a>' for caption, url in links.items()),
    ]
    body = {
        "chat_id": envelope.chat_id,
        "text": "\n".join(lines),
        "parse_mode": "HTML",
        "link_preview_options": {"is_disabled": True},
    }
    return Post(f"{envelope.url.rstrip('/')}/bot{envelope.token}/sendMessage", msgspec.json.encode(body))


def discord(envelope: Envelope) -> Post:
    """Code blocks for a webhook. The links are apart, because all embeds together may have only 6,000 characters."""
    links = named_links(envelope.page_url, envelope.contents) | row_links(envelope.page_url, envelope.contents)
    anchors = {caption: f"[{caption}](<{url}>)" for caption, url in links.items()}
    runbook = anchors.pop("Runbook", "")
    text = f"```\n{DISCORD.body(envelope.contents)}\n```"
    room_bytes = min(DISCORD_EMBEDS_BYTES - len(text.encode()), DISCORD_EMBED_BYTES)
    fitting_anchors = _packed(anchors.values(), SEPARATOR, room_bytes)[0]
    heading = f"`{plain(headline(envelope.contents), DISCORD_CONTENT_CHARACTERS, DISCORD.escapes)}`"
    body = {
        "content": f"{heading} {runbook}".rstrip()[:DISCORD_CONTENT_CHARACTERS],
        "embeds": [{"description": text}, {"description": fitting_anchors}],
        "allowed_mentions": {"parse": ()},
    }
    parts = urlsplit(envelope.url)
    query = urlencode(dict(parse_qsl(parts.query)) | {"wait": "true"})  # else Discord confirms what it has not saved
    return Post(parts._replace(query=query).geturl(), msgspec.json.encode(body))


def ntfy(envelope: Envelope) -> Post:
    """Plain text for the URL of a topic. ntfy would turn 4,096 bytes or more into an attachment."""
    whole, heading = combined(envelope.contents), title(envelope.contents)
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Title": heading if heading.isascii() else f"=?UTF-8?B?{base64.b64encode(heading.encode()).decode()}?=",
        "Click": search_link(envelope.page_url, whole),
        "Priority": NTFY_PRIORITIES[whole.rule.severity] if whole.notification.occasion.is_firing else "default",
    }
    _clicked, *others = named_links(envelope.page_url, envelope.contents).items()
    if others:
        actions = [{"action": "view", "label": caption, "url": url} for caption, url in others]
        headers["Actions"] = msgspec.json.encode(actions).decode()
    return Post(envelope.url, PLAIN.body(envelope.contents).encode(), headers)


def _packed(pieces: Iterable[str], separator: str, limit_bytes: int) -> list[str]:
    """Join pieces into as few texts as the limit on each allows."""
    texts: list[str] = []
    for piece in pieces:
        if texts and len(f"{texts[-1]}{separator}{piece}".encode()) <= limit_bytes:
            texts[-1] += separator + piece
        else:
            texts.append(piece)
    return texts
