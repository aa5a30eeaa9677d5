"""Builds the request that sends an alert as Threefold's own JSON to any webhook.

It is read by programs, so texts are truncated but otherwise unchanged.
"""

from typing import Annotated

import msgspec
from msgspec import Meta

from common import ids
from common.alerts import daily_digest_rows
from common.alerts.destinations import rendering
from common.alerts.destinations.error_links import error_link
from common.alerts.destinations.notification_content import Contents, Envelope, NotificationContent, Post, combined
from common.alerts.destinations.service_interface import DeliveryLimits, OwnKeys, Service
from common.alerts.destinations.web_ui_links import row_link, row_query, search_link
from common.alerts.notifications import LINES, TEMPLATE
from common.incomplete_log import why_incomplete
from common.protocol.log_message import Message
from common.query.records.original_number_spellings import as_sent
from common.topics import shown_name

LINE_BYTES = 4_000  # The limit on the text of a line in JSON, and on its fields.
SUMMARY_BYTES = 50_000  # The limit on the list of notifications. The whole body stays below 128 KiB.
KINDS_BYTES = 80_000  # The limit on that list in a summary of new kinds, which has only one line.
CHANGES_BYTES = 60_000  # The limit on the rows of a digest, each of which repeats the query of the rule.


class WebhookKeys(OwnKeys, frozen=True):
    """Whether the receiver understands summaries."""

    summaries: Annotated[
        bool, Meta(description="webhook: true sends a flood as summaries, instead of one request for each group")
    ] = False

    def limits(self, usual: DeliveryLimits) -> DeliveryLimits:
        return DeliveryLimits() if self.summaries else usual


def post(envelope: Envelope) -> Post:
    """Build the JSON request. A summary has the keys of one notification, and lists its parts in `notifications`."""
    content = combined(envelope.contents)
    body = {
        **_entry(content),
        "rule": content.notification.rule,
        "kind": content.notification.shown_kind,
        "title": rendering.title(envelope.contents),
        "query": content.rule.query,
        "severity": content.rule.severity,
        "labels": dict(content.rule.labels),
        "runbook": content.rule.runbook or None,
        "lines": [_line(line) for line in content.lines[:LINES]],
        "link": search_link(envelope.page_url, content),
    }

    # The remaining keys appear only for an incomplete log, errors, summaries, new kinds or digests.
    if content.notification.missing_nodes:
        body["may_be_incomplete"] = why_incomplete(content.notification.missing_nodes)
    if link := error_link(envelope.page_url, envelope.contents):
        body["error_link"] = link
    if len(envelope.contents) > 1:
        body["notifications"] = [*map(_entry, envelope.contents)]
    if content.notification.new_kinds:
        body["new_kinds"] = content.notification.new_kinds
    if content.notification.new_kinds > 1:
        body |= {"notifications": _kind_entries(envelope.contents), "lines": [*map(_line, content.lines[:1])]}
    if content.notification.is_digest:
        body |= {
            "values": {},
            "changes": _changes(envelope.page_url, content),
            "notes": daily_digest_rows.notes_of(content.notification),
        }
    return Post(envelope.url, msgspec.json.encode(body))


def fitting(contents: Contents) -> int:
    """How many of the first contents one summary can list."""
    return rendering.count_within(SUMMARY_BYTES, (len(msgspec.json.encode(_entry(content))) for content in contents))


def _entry(content: NotificationContent) -> dict[str, object]:
    """Return the JSON keys that describe one notification, whether it is sent alone or listed in a summary."""
    notification = content.notification
    entry: dict[str, object] = {
        "id": notification.id,
        "occasion": notification.occasion,
        "time": ids.text_of_ms(notification.made_ms),
        "group": content.group,
        "count": notification.count,
        "from": ids.text_of_ms(notification.from_ms) if notification.to_ms else None,
        "to": ids.text_of_ms(notification.to_ms) if notification.to_ms else None,
        "ids": notification.ids,
        "values": dict(notification.values),
    }
    if content.error_notes:
        note = content.error_notes[0]
        entry["error_note"] = {"text": note.text, "author": note.author, "time": ids.text_of_ms(note.at_ms)}
    return entry


def _kind_entries(contents: Contents) -> list[dict[str, object]]:
    """Return the entries for a summary of new kinds, without their templates, as many as fit into KINDS_BYTES."""
    # A kind's `values` describe it. One without any is only counted. TEMPLATE is the exact spelling of its pattern for
    # a search, which would take the room of further kinds.
    entries = [
        _entry(content) | {"values": {name: text for name, text in content.notification.values if name != TEMPLATE}}
        for content in contents
        if content.notification.values
    ]
    return entries[: rendering.count_within(KINDS_BYTES, (len(msgspec.json.encode(entry)) for entry in entries))]


def _changes(page_url: str, digest: NotificationContent) -> list[dict[str, object]]:
    """Return the rows of a digest as JSON objects, each with its query and link, up to CHANGES_BYTES."""
    entries = [
        msgspec.to_builtins(row) | {"query": row_query(digest, row), "link": row_link(page_url, digest, row)}
        for row in daily_digest_rows.rows_of(digest.notification)
    ]
    return entries[: rendering.count_within(CHANGES_BYTES, (len(msgspec.json.encode(entry)) for entry in entries))]


def _line(line: Message) -> dict[str, object]:
    """Convert a log message to a JSON object. Beyond LINE_BYTES, its text is truncated and its fields are omitted."""
    # The limit applies to the text as escaped in JSON, so shorten it in proportion until that fits.
    text = line.msg[:LINE_BYTES]
    while (size := len(msgspec.json.encode(text)) - len('""')) > LINE_BYTES:
        text = text[: len(text) * LINE_BYTES // size]
    fields = as_sent(line.fields) or "{}"
    fields_fit = len(fields.encode()) <= LINE_BYTES
    return {
        "id": line.id,
        "time": ids.time_text(line.id),
        "topic": shown_name(line.topic),
        "msg": text,
        "fields": msgspec.Raw(fields) if fields_fit else {},
        "truncated": text != line.msg or not fields_fit,
    }


# A program may read only `group` from each request, so a summary would hide groups from it.
SERVICE = Service(
    post,
    fitting,
    DeliveryLimits(batch=1),
    keys=WebhookKeys,
    auth="bearer",
    has_login=True,
)
