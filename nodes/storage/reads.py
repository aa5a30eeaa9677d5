"""Reads of a snapshot: pages, scans, and what anti-entropy compares. SqliteJournal documents them."""

import itertools
from collections.abc import Callable, Collection, Iterable, Sequence

from common.errors import StoreError
from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES, Read, Survey, Surveyed
from common.protocol.replication import HourDigest
from nodes.storage.hours import last_id_of
from nodes.storage.log import Log
from nodes.storage.tables import ARCHIVED_ARRIVAL, meta, select_among
from nodes.storage.values import ABOVE_ALL, Matches, Stored, hour_of

_SHARE = "SELECT messages, digest FROM segment_hours WHERE segment = ? AND hour = ?"
_KNOWN = """SELECT id FROM (SELECT id FROM messages UNION ALL SELECT id FROM superseded UNION ALL SELECT id FROM twins)
    WHERE id"""


def page(log: Log, after: str, before: str, limit: int, *, newest_first: bool) -> Matches:
    """The first messages between two exclusive ids."""
    messages, last = _fill(log, log.between(after, before, newest_first=newest_first, read_ahead=limit), limit)
    return Matches(messages, last.record.id if last else None)


def search(log: Log, request: Read, is_late: Callable[[], bool]) -> Matches:
    """The first messages that match a search."""
    from nodes.storage.scan import pages  # noqa: PLC0415 (imports pyarrow)

    return pages.scan(log, request, is_late)


def survey(log: Log, request: Survey, is_late: Callable[[], bool]) -> Surveyed:
    """The fields of the newest messages that match a search."""
    from nodes.storage.scan import fields  # noqa: PLC0415 (imports pyarrow)

    return fields.scan(log, request, is_late)


def arrivals(log: Log, after: int, upto: int) -> tuple[list[Message], int]:
    """The first messages with an arrival number in (after, upto], and the number up to which these are all."""
    if log.segments.last_archived_id and after < int(meta(log.sql).get(ARCHIVED_ARRIVAL, 0)):
        raise StoreError(f"messages that arrived after number {after} are archived, and have lost their numbers")
    messages, last = _fill(log, log.arrivals(after, upto), PAGE_MESSAGES)
    return messages, last.arrival if last else upto


def _fill(log: Log, source: Iterable[Stored], limit: int) -> tuple[list[Message], Stored | None]:
    """The messages of a page, and the last of them if it has reached `limit` or PAGE_BYTES."""
    messages, used_bytes = [], 0
    for stored in source:
        messages.append(log.message(stored))
        used_bytes += content_bytes(stored.record)
        if used_bytes >= PAGE_BYTES or len(messages) >= limit:
            return messages, stored
    return messages, None


def get(log: Log, message_ids: Collection[str]) -> list[Message]:
    """The stored messages with these ids, in id order."""
    return sorted(map(log.message, log.get(message_ids).values()))


def newest_bound(log: Log, count: int) -> str:
    """The id of the message just below the newest `count` ones, or ""."""
    query = "SELECT id, NULL FROM messages ORDER BY id DESC LIMIT ? OFFSET ?"
    bound, _ = log.sql.execute(query, (1, count)).fetchone() or ("", None)
    if bound < log.segments.last_id:
        newest = log.merge_by_id(log.sql.execute(query, (count + 1, 0)), bound, ABOVE_ALL, newest_first=True)
        bound, _ = next(itertools.islice(newest, count, None), ("", None))
    return str(bound)


def lacking(log: Log, entries: Sequence[Message]) -> list[Message]:
    """Those messages that are neither stored nor merged into others."""
    missing = unknown(log, [entry.id for entry in entries])
    return [entry for entry in entries if entry.id in missing]


def unknown(log: Log, message_ids: Collection[str]) -> set[str]:
    """Those ids whose messages are neither stored nor merged into others."""
    missing, known = set(message_ids), select_among(log.sql, _KNOWN, message_ids)
    missing.difference_update(message_id for (message_id,) in known)
    missing.difference_update(log.sealed(missing if known else message_ids))  # a list in id order sorts faster
    return missing


def hours(log: Log, from_hour: int, until: str) -> dict[int, HourDigest]:
    """The digest of each hour from `from_hour` to the id `until`."""
    last = hour_of(until)
    query = "SELECT hour, messages, digest FROM hours WHERE hour >= ? AND hour <= ?"
    digests = {row[0]: HourDigest(*row) for row in log.sql.execute(query, (from_hour, last))}
    if whole := digests.get(last):
        later = (until, f"{last_id_of(last)}~")
        query = "SELECT count(*), coalesce(sum(crc), 0) FROM messages WHERE id > ? AND id < ?"
        count, crcs = log.sql.execute(query, later).fetchone()
        for segment in log.overlapping(*later):
            is_later = segment.first_id > until
            sums = log.sql.execute(_SHARE, (segment.name, last)) if is_later else log.reader(segment).checksums(*later)
            for sealed, sealed_crcs in sums:
                count, crcs = count + sealed, crcs + sealed_crcs
        digests[last] = HourDigest(last, whole.messages - count, whole.digest - crcs)
    return {hour: digest for hour, digest in digests.items() if digest.messages > 0}
