"""Decides whether a rule has room for another group, so that one sender cannot keep out the groups of others."""

from collections import Counter
from collections.abc import Collection

from common import fair_shares
from common.alerts.rules import Group
from common.alerts.senders import Sender, sender_of


class GroupRoom:
    """Admits groups to a collection: any below the `limit`, and then only those of senders that are below their share.

    The caller adds each admitted group to `groups`. It makes a new GroupRoom for each batch of matches, because this
    one does not notice that groups are removed.
    """

    def __init__(self, by: tuple[str, ...], groups: Collection[Group], limit: int) -> None:
        self._by = by
        self._groups = groups
        self._limit = limit
        self._counts = Counter[Sender]()  # the groups of each sender; empty until the limit is reached

    def admit(self, group: Group) -> bool:
        """Return True if the group is in the collection, or may be added to it."""
        if group in self._groups or len(self._groups) < self._limit:
            return True
        if not self._counts:
            self._counts.update(sender_of(self._by, other) for other in self._groups)
        sender = sender_of(self._by, group)
        if fair_shares.has_its_share(sender, self._counts, self._limit):
            return False
        self._counts[sender] += 1
        return True
