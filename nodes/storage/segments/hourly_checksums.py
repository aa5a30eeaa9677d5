"""Computes hourly sums: the number of messages in an hour, and the sum of their checksums.

Replicas compare these sums to verify that they have the same messages.
"""

import bisect
from collections.abc import Iterable
from operator import itemgetter

from nodes.storage.value_types import hour_of, last_id_of

Sums = tuple[int, int, int]  # an hour since 1970, a number of messages, and the sum of their checksums

_ID, _CRC = itemgetter(0), itemgetter(1)


def sums_of(messages: Iterable[tuple[str, int]]) -> list[Sums]:
    """Group (message id, checksum) pairs by the hour in the id, and return the sums of each hour in ascending order."""
    ordered = sorted(messages, key=_ID)
    sums = []
    start = 0
    while start < len(ordered):
        hour = hour_of(ordered[start][0])

        # Ids begin with their time, so all messages of this hour follow each other.
        stop = bisect.bisect_right(ordered, last_id_of(hour), start + 1, key=_ID)
        sums.append((hour, stop - start, sum(map(_CRC, ordered[start:stop]))))
        start = stop
    return sums


def total(sums: Iterable[Sums]) -> list[Sums]:
    """Add up the sums that belong to the same hour. The result is sorted by hour, and omits hours without messages."""
    by_hour: dict[int, tuple[int, int]] = {}
    for hour, messages, digest in sums:
        earlier, earlier_digest = by_hour.get(hour, (0, 0))
        by_hour[hour] = earlier + messages, earlier_digest + digest
    return [(hour, messages, digest) for hour, (messages, digest) in sorted(by_hour.items()) if messages]


def negated(sums: Iterable[Sums]) -> list[Sums]:
    return [(hour, -messages, -digest) for hour, messages, digest in sums]
