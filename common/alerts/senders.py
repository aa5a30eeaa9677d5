"""Finds the sender of an alert rule's group, so that senders can share the rule's limits; see `common.fair_shares`.

The sender is the service, because the holder of a DSN key can choose the environment, the release and the text, but not
the service. In a rule that is not grouped by service, the sender is the host, which the key of a web page cannot name.
"""

from collections.abc import Sequence

from common.alerts.rules import Group

SERVICE = "@service"
SERVICE_DIMENSIONS = (SERVICE, "service")
_SENDER_DIMENSIONS = (*SERVICE_DIMENSIONS, "@host", "host")

Sender = str | None


def sender_index(by: Sequence[str]) -> int | None:
    """Return the place in `by` of the dimension that names the sender, or None if there is none."""
    return next((by.index(name) for name in _SENDER_DIMENSIONS if name in by), None)


def sender_of(by: Sequence[str], group: Group) -> Sender:
    """Return the sender of a group with the dimensions `by`. Groups that name no sender all return None."""
    index = sender_index(by)
    return group[index] if index is not None and index < len(group) else None
