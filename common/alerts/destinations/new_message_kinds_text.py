"""The wording of notifications about new kinds of messages, and the limit above which they are sent as one summary."""

from common.alerts.notifications import CAUSE, ERROR_KIND, FLOOD_KINDS, FRAME, PATTERN, Notification
from common.alerts.rules import Rule
from common.query.values import masking_for_patterns


def flood_of(rule: Rule | None) -> int:
    """Return how many new kinds may be sent one by one. A rule with a cooldown allows only one notification."""
    return 1 if rule and rule.cooldown_ms else FLOOD_KINDS


def event(notification: Notification) -> str:
    """What has happened, for a title."""
    kinds = notification.new_kinds
    return "new kind of message" if kinds == 1 else f"{kinds:,} new kinds of messages"


def text_of(notification: Notification, name: str) -> str:
    """The named entry of `notification.values` as text; "" if it is missing, as after an erasure."""
    return str(dict(notification.values).get(name) or "")


def entry(notification: Notification) -> str:
    """Return the line that describes a new kind of message in a summary; "" if the notification only counts kinds.

    An exception reads "KeyError: 'total' at cart.py:pay". Any other kind is shown by its pattern, which is its masked
    text, followed by its root cause unless the pattern already contains that.
    """
    pattern, cause = text_of(notification, PATTERN), text_of(notification, CAUSE)
    if text_of(notification, ERROR_KIND):
        return " at ".join(filter(None, (cause, text_of(notification, FRAME))))
    return (
        pattern
        if masking_for_patterns.form_of(cause) in masking_for_patterns.form_of(pattern)
        else f"{pattern} (cause: {cause})"
    )
