"""Divides a limit among the senders that share it, so that one of them cannot crowd out the others.

Below the limit, nothing changes. At the limit, the sender that has the most gives way. The caller says who the sender
of an item is. That should be its service, because whoever holds the public key of a web page can choose almost all else
in a record, such as its environment and its release, and could pose as a thousand senders.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import TypeVar

_Item = TypeVar("_Item")
_Sender = TypeVar("_Sender", bound=Hashable)


def by_turns(items: Iterable[_Item], sender_of: Callable[[_Item], Hashable]) -> list[_Item]:
    """Return the first item of each sender, then the second of each, and so on: a1 a2 a3 b1 becomes a1 b1 a2 a3.

    The items of one sender keep their order, and so do those of one round.
    """
    taken = Counter[Hashable]()

    def round_of(item: _Item) -> int:
        sender = sender_of(item)
        taken[sender] += 1
        return taken[sender]

    return sorted(items, key=round_of)


def within_limit(
    items: Sequence[_Item], limit: int, sender_of: Callable[[_Item], Hashable]
) -> tuple[list[_Item], list[_Item]]:
    """Divide items into at most `limit` that stay and those that give way. Both lists keep the given order.

    The senders with the most items lose their last ones, so pass the most important items first. With a limit of 3,
    a1 a2 a3 b1 is divided into a1 a2 b1, and a3.
    """
    if len(items) <= limit:
        return list(items), []
    places = by_turns(range(len(items)), lambda place: sender_of(items[place]))
    return [items[place] for place in sorted(places[:limit])], [items[place] for place in sorted(places[limit:])]


def has_its_share(sender: _Sender, counts: Mapping[_Sender, int], limit: int) -> bool:
    """Check whether a sender already has an equal share of `limit`. `counts` has the items of each sender that has any.

    This is for a full collection from which nothing can be taken back: it still admits the senders below their share.
    It may then exceed its limit: a second sender can add half of `limit`, a third sender a third, and so on.
    """
    senders = len(counts) if sender in counts else len(counts) + 1
    return counts.get(sender, 0) >= limit // senders
