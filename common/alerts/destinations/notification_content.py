"""The data from which a destination's request is built: one notification, or several of one rule as a *summary*."""

import hashlib
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from common.alerts.destinations.settings import NotifySettings
from common.alerts.notifications import LINES, LabelSet, Notification, Occasion
from common.alerts.rules import Group, Rule
from common.protocol.log_message import Message

if TYPE_CHECKING:  # That module imports ZeroMQ, which a check of the settings does not need.
    from common.error_tracking.error_notes import StoredNote


class NotificationContent(NamedTuple):
    """A notification, its rule, and those of its messages that can still be read.

    Attributes:
        label_sets: Alertmanager gets one alert for each of these. If it is empty, the rule's labels are used.
        delivered_to: the recipients that already have it.
        alert_key: see `alert_key`; only if it cannot be derived from the notification.
        waited_ms: for how long it has waited to be sent; 0 if the destination has had it before.
        unit_lines: for a failed unit, all of systemd's lines about it around that time, or none; only for people.
        announced: for a resolution, what the destination was last told of the group; only for people.
        error_notes: what people have noted on the error of its lines, the newest first.
    """

    notification: Notification
    rule: Rule
    lines: Sequence[Message] = ()
    label_sets: Sequence[LabelSet] = ()
    delivered_to: Sequence[str] = ()
    alert_key: str = ""
    waited_ms: int = 0
    unit_lines: Sequence[Message] = ()
    announced: "NotificationContent | None" = None
    error_notes: "Sequence[StoredNote]" = ()

    @property
    def key(self) -> str:
        """The id of the notification, for a header."""
        return quote(self.notification.id, safe="")

    @property
    def group(self) -> dict[str, str | None]:
        """The group's values by dimension."""
        return _named(self.notification.group, self.rule.by)

    @property
    def is_event(self) -> bool:
        """True for a match or a test, which no later notification ends."""
        return not self.notification.kind.has_state or self.notification.occasion == Occasion.TEST

    @property
    def is_past_burst(self) -> bool:
        """True if it fires for a burst or a silence that has already ended."""
        return self.notification.is_over and self.notification.occasion.is_firing

    @property
    def has_ended(self) -> bool:
        return self.notification.occasion in (Occasion.RESOLVED, Occasion.UNWATCHED)


Contents = Sequence[NotificationContent]  # of one rule, and at least one


class Envelope(NamedTuple):
    """All that a service needs to make its request. `now_ms` is by the clock of the destination, if that is known."""

    contents: Contents
    url: str
    token: str
    settings: NotifySettings
    page_url: str
    now_ms: int


class Post(NamedTuple):
    """A POST request; its body is JSON unless the headers say otherwise."""

    url: str
    body: bytes
    headers: Mapping[str, str] = {}


def combined(contents: Contents) -> NotificationContent:
    """Merge several notifications into one summary, with their total count, whole time range and first lines.

    It fires if any of them does, and has a group only if all have the same.
    """
    if len(contents) == 1:
        return contents[0]
    notifications = [content.notification for content in contents]
    # The first one that fires gives the result its occasion and its rule.
    firing = [content for content in contents if not content.has_ended]
    leading = firing[0] if firing else contents[0]
    have_one_group = len({part.group for part in notifications}) == 1
    starts_ms = [part.from_ms for part in notifications if part.to_ms]  # without `to_ms`, one has no range
    lines = [line for content in contents for line in content.lines][:LINES]
    notification = replace(
        leading.notification,
        id=digest([part.id for part in notifications]),
        group=leading.notification.group if have_one_group else (),
        values=(),
        occurrences=sum(part.occurrences or part.count for part in notifications),
        new_kinds=sum(part.new_kinds for part in notifications),
        count=sum(part.count for part in notifications),
        ids=tuple(line.id for line in lines),
        from_ms=min(starts_ms, default=0),
        to_ms=max(part.to_ms for part in notifications),
        missing_nodes=missing_nodes(contents),
    )
    return NotificationContent(notification, leading.rule, lines)


def missing_nodes(contents: Contents) -> tuple[str, ...]:
    """Return the nodes without which the log may have been incomplete when any of some notifications was made."""
    return tuple(sorted({node for content in contents for node in content.notification.missing_nodes}))


def alert_key(notification: Notification, by: Sequence[str]) -> str:
    """The deduplication key of a group at PagerDuty. It must stay stable, or open alerts could not be resolved."""
    return digest([notification.kind, _named(notification.group, by)])


def digest(value: object) -> str:
    """32 hexadecimal digits that identify a JSON value."""
    return hashlib.sha256(msgspec.json.encode(value)).hexdigest()[:32]


def _named(values: Group, by: Sequence[str]) -> dict[str, str | None]:
    """The values by dimension. They are numbered if the rule has got other dimensions since."""
    if len(values) != len(by):
        return {f"group{number}": value for number, value in enumerate(values, 1)}
    return dict(zip(by, values, strict=True))
