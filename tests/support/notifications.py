"""Notifications, and single attempts to deliver them."""

import asyncio
import traceback
from pathlib import Path

import pytest
from msgspec.structs import replace

from common import config, ids
from common.alerts.destinations.catalog import settings_type
from common.alerts.destinations.notification_content import Envelope
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import Rule
from common.protocol.log_message import Message
from common.protocol.search import Search
from nodes.alerts.destinations import DeliveryError, Destinations, NotificationContent

NOW_MS = 1_800_000_000_000
PAGE = "https://logs.example.org/"
PRIVATE = "s3cr3t"
MAIL = {"kind": "email", "from": "logs@example.org", "to": ["a@example.org", "b@example.org"]}


def content_of(*texts, group=(), occasion=Occasion.FIRING, **rule):
    """A content with a line for each text."""
    rule = Rule(**{"name": "payments", "query": "level>=error", "search": Search(), "notify": ("ops",), **rule})
    lines = [Message(ids.new_id(), text, '{"host":"web-1"}') for text in texts]
    notification = Notification(
        id=ids.new_id(),
        rule=rule.name,
        kind=rule.kind,
        occasion=occasion,
        made_ms=NOW_MS,
        group=group,
        count=0 if rule.absent_ms and occasion.is_firing else 1_234,
        ids=tuple(line.id for line in lines),
        from_ms=NOW_MS - 60_000,
        to_ms=NOW_MS,
    )
    return NotificationContent(notification, rule, lines)


def changed(content, **members):
    return content._replace(notification=replace(content.notification, **members))


def envelope(*contents, url="https://hooks.example.org/hook"):
    return Envelope(contents, url, "token", settings_type()(kind="telegram", chat_id=7), PAGE, NOW_MS)


def destinations_of(table, folder=Path(), **environ):
    """The destination `ops`."""
    return Destinations(config.check({"notify": {"ops": table}}), folder, environ, lambda: NOW_MS)


def send(destinations, *contents):
    """Make one attempt at `ops`."""
    return asyncio.run(destinations.send("ops", *contents or [content_of("disk full")]))


def failure_of(destinations, *contents):
    """The error of an attempt, after checking that not even its traceback has the secret."""
    with pytest.raises(DeliveryError) as caught:
        send(destinations, *contents)
    assert PRIVATE not in "".join(traceback.format_exception(caught.value))
    return caught.value


def silent_hosts(count, occasion=Occasion.FIRING, **rule):
    """A content for each of some hosts whose heartbeats have stopped."""
    rule = {"name": "heartbeat", "by": ("host",), "absent_ms": 300_000, **rule}
    return [content_of(group=(f"web-{number}.example.org",), occasion=occasion, **rule) for number in range(count)]


def send_all(destinations, contents):
    """Send contents in as few requests as they fit into."""
    while contents:
        count = destinations.fitting("ops", contents)
        send(destinations, *contents[:count])
        contents = contents[count:]
