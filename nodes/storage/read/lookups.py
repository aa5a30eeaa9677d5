"""Reads messages without a search: a page by id or by arrival number, single messages, and the total count."""

from collections.abc import Collection, Iterable

from common import ids
from common.errors import StoreError
from common.protocol.log_message import Message, content_bytes
from common.protocol.requests_and_replies import PAGE_BYTES, PAGE_MESSAGES
from nodes.storage.db.metadata_tables import ARCHIVED_ARRIVAL, meta_number
from nodes.storage.log import message_totals
from nodes.storage.log.reader import Log
from nodes.storage.value_types import ABOVE_ALL, HOUR_MS, Matches, Stored


def page(log: Log, after: str, before: str, limit: int, *, newest_first: bool) -> Matches:
    """Return a page of up to `limit` messages between two exclusive ids, with a cursor if the page is full."""
    source: Iterable[Stored]
    if message_id := ids.only_between(after, before):
        # Clients ask for one id with such a range. An ordered read would decode the ids of all overlapping segments.
        source = log.get([message_id]).values()
    else:
        source = log.between(after, before, newest_first=newest_first, read_ahead=limit)
    messages, last = fill(log, source, limit)
    return Matches(messages, last.record.id if last else None)


def arrivals(log: Log, after: int, upto: int) -> tuple[list[Message], int]:
    """Return a page of the messages with arrival numbers in (after, upto], and the number up to which it is complete.

    Raises StoreError if some of them have moved to the archive, where they lose their numbers.
    """
    if after < meta_number(log.sql, ARCHIVED_ARRIVAL):
        raise StoreError(f"messages that arrived after number {after} are archived, and have lost their numbers")
    arrived = log.arrivals(after, upto)
    messages, last = fill(log, arrived, PAGE_MESSAGES)
    if not last:  # The page is not full, so it has the whole range.
        return messages, upto

    # After a repair, two messages in overlapping segments may have one number. The next page would skip the second,
    # so this page then ends before that number.
    following = next(arrived, None)
    if following and following.arrival == last.arrival:
        earlier, _ = fill(log, log.arrivals(after, last.arrival - 1), PAGE_MESSAGES)
        if earlier:  # An empty page would make no progress, and the reader would ask for it forever.
            return earlier, last.arrival - 1
    return messages, last.arrival


def fill(log: Log, source: Iterable[Stored], limit: int) -> tuple[list[Message], Stored | None]:
    """Take messages from `source` until there are `limit` or PAGE_BYTES of them.

    Returns them, and the last one if the page is full. That is None if the source has ended first.
    """
    messages = []
    used_bytes = 0
    for stored in source:
        messages.append(log.message(stored))
        used_bytes += content_bytes(stored.record)
        if used_bytes >= PAGE_BYTES or len(messages) >= limit:
            return messages, stored
    return messages, None


def get(log: Log, message_ids: Collection[str]) -> list[Message]:
    """Return the stored messages with these ids, in id order."""
    return sorted(map(log.message, log.get(message_ids).values()))


def total(log: Log) -> tuple[int, str]:
    """Return the number of messages, from the sums for each hour, and their highest id, or "" if there are none."""
    hours = message_totals.hours(log, 0, ids.HIGHEST_MS // HOUR_MS)
    newest = next(log.between("", ABOVE_ALL, newest_first=True, read_ahead=1), None)
    return sum(messages for _, messages, _ in hours), newest.record.id if newest else ""
