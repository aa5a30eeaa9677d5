"""Chooses the rows of a *digest*, the daily alert about what has changed, and stores them in its notification.

Each row is stored as JSON in `Notification.values`, with the id of its example message in `text_sources`. Erasing that
message therefore removes the row.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from common.alerts.notifications import DIGEST_NOTES, Notification

if TYPE_CHECKING:  # Reading a config imports this module, and needs no analysis of errors.
    from common.analysis.changes.report_schema import ChangeReport, ChangeRow, RareLine


class DigestRow(Struct, frozen=True, kw_only=True):
    """A subset of a `ChangeRow`. `query` excludes the rule's own query, and `id` identifies the example message."""

    title: str
    service: str | None
    host: str | None
    finding: str
    summary: str
    began: str
    since: str = field(name="from")
    until: str = field(name="to")
    important: bool
    query: str
    id: str


_decode_row = msgspec.json.Decoder(DigestRow).decode


def is_worth_sending(report: "ChangeReport") -> bool:
    return any(row.important for row in report.changes)


def chosen_rows(report: "ChangeReport") -> list[DigestRow]:
    """Return the rows that a digest lists: the important changes, and the releases and rare lines beside them."""
    if not is_worth_sending(report):
        return []
    rows: list[ChangeRow | RareLine] = []

    # `preceded_by` has the rare lines that were logged just before a change, and may explain it.
    for change in report.changes:
        if change.important or change.finding in ("rare", "release"):
            rows += [change, *(change.preceded_by or ())]
    return [
        msgspec.convert(msgspec.to_builtins(row) | {"id": row.example.id}, DigestRow)
        for row in rows
        if row.example  # A stored row is erased through the id of its example, so it must have one.
    ]


def with_rows(notification: Notification, rows: Sequence[DigestRow], notes: Sequence[str]) -> Notification:
    """Return the notification with rows and notes in its `values`. `rows_of` and `notes_of` read them back."""
    named = {f"change{number}": row for number, row in enumerate(rows, 1)}
    texts = [(name, msgspec.json.encode(row).decode()) for name, row in named.items()]
    return replace(
        notification,
        values=(*texts, (DIGEST_NOTES, "\n".join(notes))),
        text_sources=tuple((name, row.id) for name, row in named.items()),
    )


def rows_of(notification: Notification) -> list[DigestRow]:
    """The rows that were not erased; none for another kind of notification."""
    if not notification.is_digest:
        return []
    return [_decode_row(str(text)) for name, text in notification.values if name != DIGEST_NOTES]


def notes_of(digest: Notification) -> list[str]:
    return str(dict(digest.values)[DIGEST_NOTES]).splitlines()
