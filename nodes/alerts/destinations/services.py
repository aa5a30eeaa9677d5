"""The request that each kind of HTTP destination gets for a notification. Pure."""

import hashlib
import re
from collections.abc import Callable, Mapping
from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec

from common import ids
from common.protocol.alert_rules import RuleKind
from common.protocol.content import Message
from common.protocol.notifications import LINES, Occasion
from common.protocol.spellings import as_sent
from common.topics import shown_name
from nodes.alerts.destinations import rendering
from nodes.alerts.destinations.rendering import NotificationContent

WEBHOOK_BYTES = 4_000  # of the text of a line in JSON, and of its fields

SLACK_ESCAPES = {"&": "&amp;", "<": "&lt;", ">": "&gt;"}

ALERTS_PATH = "/api/v2/alerts"
# Alertmanager ends an alert at its `endsAt`, by default 5 minutes after it was last sent. We send each only once.
EVENT_MS = 900_000  # for a match or a test; outlasts the usual group_wait and group_interval
STATE_MS = 365 * 86_400_000  # for an alert that a later notification resolves
# Alertmanager ignores an earlier `endsAt` unless that has passed by its own clock, which may be behind ours.
SKEW_MS = 30_000


class Post(NamedTuple):
    """A POST request; its body is JSON unless the headers say otherwise."""

    url: str
    body: bytes
    headers: Mapping[str, str] = {}


def webhook(url: str, content: NotificationContent, link: str, _now_ms: int) -> Post:
    """Our own JSON. It is for programs, so texts are truncated but otherwise unchanged."""
    notification, rule = content.notification, content.rule
    body = {
        "id": notification.id,
        "rule": notification.rule,
        "kind": notification.kind,
        "occasion": notification.occasion,
        "time": ids.text_of_ms(notification.made_ms),
        "title": rendering.title(content),
        "query": rule.query,
        "group": content.group,
        "count": notification.count,
        "from": ids.text_of_ms(notification.from_ms) if notification.to_ms else None,
        "to": ids.text_of_ms(notification.to_ms) if notification.to_ms else None,
        "ids": notification.ids,
        "lines": [_webhook_line(line) for line in content.lines[:LINES]],
        "link": link,
    }
    return Post(url, msgspec.json.encode(body))


def slack(url: str, content: NotificationContent, link: str, _now_ms: int) -> Post:
    """Blocks for an incoming webhook. Slack interprets nothing in `plain_text`, and allows 3,000 characters a block."""
    title = rendering.title(content)
    texts = ["\n".join(rendering.facts(content, SLACK_ESCAPES)), *rendering.samples(content, SLACK_ESCAPES)]
    anchor = f"<{link.replace('&', '&amp;')}|Open the search>"
    blocks = [
        {"type": "header", "text": {"type": "plain_text", "text": title, "emoji": False}},
        *(
            {"type": "section", "text": {"type": "plain_text", "text": _without_mentions(text), "emoji": False}}
            for text in texts
        ),
        {"type": "section", "text": {"type": "mrkdwn", "text": anchor, "verbatim": True}},
    ]
    body = {"text": title, "mrkdwn": False, "unfurl_links": False, "unfurl_media": False, "blocks": blocks}
    return Post(url, msgspec.json.encode(body))


def ntfy(url: str, content: NotificationContent, link: str, _now_ms: int) -> Post:
    """Plain text for the URL of a topic. ntfy would turn 4,096 bytes or more into an attachment."""
    is_firing = content.notification.occasion == Occasion.FIRING
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Title": rendering.title(content),
        "Click": link,
        "Priority": "high" if is_firing else "default",
    }
    return Post(url, rendering.body(content).encode(), headers)


def alertmanager(url: str, content: NotificationContent, link: str, now_ms: int) -> Post:
    """Alerts, whose labels are their identity: the same for firing and resolved, and new for each match or test."""
    notification = content.notification
    labels = {"alertname": notification.rule, "threefold_kind": str(notification.kind)}
    for dimension, value in content.group.items():
        if value:
            labels[_label_name(dimension)] = _without_mentions(rendering.plain(value, rendering.LINE_BYTES))
    if notification.group:  # different groups may look the same after truncation
        labels["threefold_group"] = hashlib.sha256(msgspec.json.encode(notification.group)).hexdigest()[:16]
    starts_ms = max(notification.made_ms - SKEW_MS, 0)
    common = {
        "annotations": {
            "summary": rendering.title(content),
            "description": _without_mentions(rendering.body(content)),
            "count": str(notification.count),
            "id": notification.id,
        },
        "startsAt": ids.text_of_ms(starts_ms),
        "generatorURL": link,
    }
    event_ends_ms = max(now_ms, starts_ms) + EVENT_MS
    event = {"labels": labels | {"threefold_id": notification.id}, "endsAt": ids.text_of_ms(event_ends_ms), **common}
    if notification.occasion == Occasion.RESOLVED:
        alerts = [{"labels": labels, "endsAt": ids.text_of_ms(starts_ms), **common}]
    elif notification.occasion == Occasion.TEST or notification.kind == RuleKind.ANY:
        alerts = [event]
    else:
        alerts = [{"labels": labels, "endsAt": ids.text_of_ms(now_ms + STATE_MS), **common}]
        # A burst of late records is resolved at once, and Alertmanager drops what ends within its group_wait.
        if notification.kind == RuleKind.ABOVE and notification.made_ms >= notification.to_ms + content.rule.window_ms:
            alerts.append(event)
    parts = urlsplit(url)
    path = parts.path.rstrip("/").removesuffix(ALERTS_PATH) + ALERTS_PATH
    return Post(parts._replace(path=path).geturl(), msgspec.json.encode(alerts))


POSTS: Mapping[str, Callable[[str, NotificationContent, str, int], Post]] = {
    "webhook": webhook,
    "slack": slack,
    "ntfy": ntfy,
    "alertmanager": alertmanager,
}


def _webhook_line(line: Message) -> dict[str, object]:
    text = line.msg[:WEBHOOK_BYTES]
    while (size := len(msgspec.json.encode(text)) - len('""')) > WEBHOOK_BYTES:
        text = text[: len(text) * WEBHOOK_BYTES // size]
    fields_fit = len(line.fields.encode()) <= WEBHOOK_BYTES
    return {
        "id": line.id,
        "time": ids.time_text(line.id),
        "topic": shown_name(line.topic),
        "msg": text,
        "fields": msgspec.Raw(as_sent(line.fields)) if line.fields and fields_fit else {},
        "truncated": text != line.msg or not fields_fit,
    }


def _without_mentions(text: str) -> str:
    """Replace the first character of a chat's mentions and links by its full-width form, which means nothing.

    Alertmanager's templates pass labels and annotations on to Slack unescaped.
    """
    text = re.sub(r"<(?=[!@#]|[A-Za-z][\w+.-]*:)", "\N{FULLWIDTH LESS-THAN SIGN}", text)
    return re.sub(r"(?i)@(?=(?:here|channel|everyone|all)\b)", "\N{FULLWIDTH COMMERCIAL AT}", text)


def _label_name(dimension: str) -> str:
    """A dimension as a valid label name that is none of our own."""
    name = re.sub("[^A-Za-z0-9]+", "_", dimension[: rendering.NAME_BYTES]).strip("_")
    return name if re.match(r"(?!alertname\Z|threefold_)[A-Za-z]", name) else f"by_{name}"
