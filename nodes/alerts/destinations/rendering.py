"""What a notification says, as plain text of a limited size. Pure.

Anybody who can write a log line chooses its text and its group values. They appear only in bodies, never in a title or
a header, and always go through `plain`.
"""

import unicodedata
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import quote

from common import ids
from common.protocol.alert_rules import Rule, RuleKind
from common.protocol.content import Message
from common.protocol.notifications import LINES, Notification, Occasion
from common.topics import shown_name

# In bytes of UTF-8. With ids and captions, a whole text stays below ntfy's 4,096 bytes.
LINE_BYTES = 400
QUERY_BYTES = 300
VALUE_BYTES = 120  # of a group value
NAME_BYTES = 60  # of a dimension, and of the list of topics

_UNPRINTABLE = ("Cc", "Cf", "Cs", "Zl", "Zp")  # control characters, invisible ones such as bidi marks, and line ends
_JOINERS = "\u200c\u200d"  # are invisible, but emoji and some scripts need them
_UNITS = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms"))


class NotificationContent(NamedTuple):
    """A notification, its rule, and those of its messages that can still be read."""

    notification: Notification
    rule: Rule
    lines: Sequence[Message] = ()

    @property
    def key(self) -> str:
        """The id of the notification, for a header."""
        return quote(self.notification.id, safe="")

    @property
    def group(self) -> dict[str, str | None]:
        """The group's values by dimension. They are numbered if the rule has got other dimensions since."""
        values, names = self.notification.group, self.rule.by
        if len(values) != len(names):
            return {f"group{number}": value for number, value in enumerate(values, 1)}
        return dict(zip(names, values, strict=True))


def title(content: NotificationContent) -> str:
    """One line of ASCII with the rule and the count, and with nothing from the log."""
    notification, rule = content.notification, content.rule
    matches = f"{notification.count:,} match{'' if notification.count == 1 else 'es'}"
    if notification.occasion == Occasion.TEST:
        event = "test notification"
    elif notification.occasion == Occasion.RESOLVED:
        event = f"resolved, {matches}"
    elif notification.kind != rule.kind or rule.kind == RuleKind.ANY:  # the rule may have changed since
        event = matches
    elif rule.kind == RuleKind.ABOVE and notification.to_ms - notification.from_ms > rule.window_ms:
        event = f"{matches} in several windows of {_duration(rule.window_ms)}, each above {rule.above:,}"
    elif rule.kind == RuleKind.ABOVE:
        event = f"{matches} in {_duration(rule.window_ms)}, above {rule.above:,}"
    else:
        event = f"no match for {_duration(rule.absent_ms)}"
    return f"{notification.rule}: {event}"


def facts(content: NotificationContent, escapes: Mapping[str, str] | None = None) -> list[str]:
    """Lines with the query, the topics, the group, the time range and the id."""
    notification, rule = content.notification, content.rule
    lines = [f"Query: {plain(rule.query, QUERY_BYTES, escapes) or '*'}"]
    if rule.topics:
        lines.append(f"Topic: {plain(','.join(map(shown_name, rule.topics)), NAME_BYTES)}")
    for name, value in content.group.items():
        shown = "(none)" if value is None else plain(value, VALUE_BYTES, escapes)
        lines.append(f"Group: {plain(name, NAME_BYTES, escapes)}={shown}")
    if notification.to_ms:
        lines.append(f"Time: {ids.text_of_ms(notification.from_ms)} to {ids.text_of_ms(notification.to_ms)}")
    return [*lines, f"Notification: {notification.id}"]


def samples(content: NotificationContent, escapes: Mapping[str, str] | None = None) -> list[str]:
    """A line for each message: its id and the start of its text."""
    texts = {line.id: plain(line.msg, LINE_BYTES, escapes) for line in content.lines}
    shown = [*dict.fromkeys([*content.notification.ids, *texts])][:LINES]
    return [f"{message_id} {texts.get(message_id, '(not available)')}" for message_id in shown]


def body(content: NotificationContent) -> str:
    """The facts, an empty line, and the samples."""
    return "\n".join([*facts(content), "", *samples(content)]).strip()


def plain(text: str, limit: int, escapes: Mapping[str, str] | None = None) -> str:
    r"""A text as one printable line of at most `limit` bytes, which ends with … if it is truncated.

    Unprintable characters are written like `\n` and `\u202e`, and those in `escapes` are replaced.
    """
    pieces, size = [], 0
    for character in text[: limit + 1]:
        is_printable = character in _JOINERS or unicodedata.category(character) not in _UNPRINTABLE
        piece = (escapes or {}).get(character, character) if is_printable else ascii(character)[1:-1]
        pieces.append(piece)
        size += len(piece.encode())
    if size <= limit:
        return "".join(pieces)
    while size > limit - len("…".encode()):
        size -= len(pieces.pop().encode())
    return "".join(pieces) + "…"


def _duration(ms: int) -> str:
    return next(f"{ms // unit_ms}{unit}" for unit_ms, unit in _UNITS if ms % unit_ms == 0)
