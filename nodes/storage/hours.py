"""The number of messages in each hour and the sum of their checksums, for rows and segments together."""

import bisect
import sqlite3
from collections.abc import Iterable
from operator import itemgetter

from common.ids import HIGHEST_MS, last_id
from nodes.storage.values import HOUR_MS, hour_of

Sums = tuple[int, int, int]  # an hour since 1970, a number of messages, and the sum of their checksums

_ADD = """INSERT INTO hours VALUES (?, ?, ?)
    ON CONFLICT (hour) DO UPDATE SET messages = messages + excluded.messages, digest = digest + excluded.digest"""
_ID, _CRC = itemgetter(0), itemgetter(1)


def sums_of(messages: Iterable[tuple[str, int]]) -> list[Sums]:
    """The sums of (id, checksum) pairs."""
    ordered, sums, start = sorted(messages, key=_ID), [], 0
    while start < len(ordered):
        hour = hour_of(ordered[start][0])
        stop = bisect.bisect_right(ordered, last_id_of(hour), start + 1, key=_ID)
        sums.append((hour, stop - start, sum(map(_CRC, ordered[start:stop]))))
        start = stop
    return sums


def negated(sums: Iterable[Sums]) -> list[Sums]:
    """The sums that undo these."""
    return [(hour, -messages, -digest) for hour, messages, digest in sums]


def last_id_of(hour: int) -> str:
    """The highest possible id of an hour."""
    return last_id(min((hour + 1) * HOUR_MS - 1, HIGHEST_MS))


def add(connection: sqlite3.Connection, sums: Iterable[Sums]) -> None:
    """Add to the table `hours`."""
    connection.executemany(_ADD, sums)


def message_count(connection: sqlite3.Connection) -> int:
    """The number of messages."""
    return int(connection.execute("SELECT coalesce(sum(messages), 0) FROM hours").fetchone()[0])
