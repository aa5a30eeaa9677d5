"""Counts the messages of a log and measures its topics, mostly from precomputed totals instead of reading messages.

`Sums` is a tuple of an hour, its number of messages, and the total of their checksums. A *tier* is where messages are
stored: rows, blocks, files or objects. A removal is *pending* while it is committed but not yet applied, and the stored
totals still include its messages. The topic `default` is "".
"""

import contextlib
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator

from common import ids
from common.errors import StoreError
from common.topics import is_internal
from nodes.storage.db import schema
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.reader import Log, together
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Segment, Tier
from nodes.storage.segments.hourly_checksums import Sums, negated, sums_of, total
from nodes.storage.segments.topic_sql_conditions import TopicFilter
from nodes.storage.value_types import (
    ABOVE_ALL,
    HOUR_MS,
    SegmentLimits,
    TopicSize,
    Usage,
    hour_of,
    just_above,
    last_id_of,
)


def message_count(connection: sqlite3.Connection) -> int:
    """Count the messages that are not internal, in a journal of any release. Pending removals are not subtracted."""
    internal = internal_counts(connection).total()
    return int(connection.execute("SELECT coalesce(sum(messages), 0) FROM hours").fetchone()[0]) - internal


def internal_counts(connection: sqlite3.Connection) -> Counter[str]:
    """Return the number of records of internal topics by tier, in a journal of any version."""
    topics = catalog.topic_totals(connection) if schema.columns(connection, "topic_totals") else {}
    counts = Counter[str]()
    for topic in filter(is_internal, topics):
        counts.update({tier: sums.messages for tier, sums in topics[topic].items()})
    return counts


def topic_sizes(log: Log) -> dict[str, TopicSize]:
    """Return the size of `default`, and of each other topic that has messages, internal ones included."""
    tiers_by_topic = catalog.topic_totals(log.sql)
    named_counts = {
        topic: sum(tier.messages for tier in tiers.values()) for topic, tiers in tiers_by_topic.items() if topic
    }
    # The totals by topic leave out the rows of `default`. So its count is the remainder, and its rows are measured.
    default_count = catalog.all_messages(log.sql) - sum(named_counts.values())
    sizes = {}
    for topic, messages in {"": default_count, **named_counts}.items():
        if topic and not messages:
            continue
        size_bytes = sum(tier.visible_bytes for tier in tiers_by_topic.get(topic, {}).values())
        if not topic:
            size_bytes += messages_still_in_sqlite.row_bytes(log, topic)
        oldest_ms = _oldest_ms(log, topic) if messages else 0
        sizes[topic] = TopicSize(messages, size_bytes, oldest_ms)
    return sizes


def usages(log: Log, topics: Iterable[str], limits: SegmentLimits) -> dict[str, Usage]:
    """Estimate for some topics their total size, the part that is still in SQLite, and the size of one full segment.

    Retention uses this to decide when to look at a topic. It comes from stored sums for each *tier* (rows, blocks,
    files and objects), of which the last two are SEALED. The topic `default` is "".
    """
    tiers_by_topic = catalog.topic_totals(log.sql)
    usage_by_topic = {}
    for topic in topics:
        tiers = tiers_by_topic.get(topic, {})
        messages = sum(tier.messages for tier in tiers.values())
        size_bytes = sum(tier.visible_bytes for tier in tiers.values())
        # The sums leave out the SQLite rows of `default`, so count those, and estimate their size from the newest ones.
        default_rows = 0 if topic else messages_still_in_sqlite.count_default(log, tiers_by_topic)
        if default_rows:
            messages += default_rows
            size_bytes += int(default_rows * (messages_still_in_sqlite.average_bytes(log) + schema.ROW_BYTES))

        sealed = [tiers[tier] for tier in SEALED if tier in tiers]
        sealed_bytes = sum(tier.visible_bytes for tier in sealed)
        full_segments = _in_full_segments(sealed, limits)
        if full_segments:
            segment_bytes = sealed_bytes / full_segments
        else:  # Nothing is sealed yet, so the unsealed size of a message must do.
            segment_bytes = size_bytes * limits.segment_rows / max(messages, 1)
        usage_by_topic[topic] = Usage(
            stored_bytes=size_bytes,
            unsealed_bytes=size_bytes - sealed_bytes,
            segment_bytes=min(int(segment_bytes), limits.segment_bytes),
        )
    return usage_by_topic


def _in_full_segments(tiers: list[catalog.Totals], limits: SegmentLimits) -> float:
    """Return how many segments the messages of some tiers would fill, by rows or by content, whichever is more."""
    messages = sum(tier.messages for tier in tiers)
    content_bytes = sum(tier.content_bytes for tier in tiers)
    return max(messages / limits.segment_rows, content_bytes / limits.segment_bytes)


def topic_growth(log: Log, from_hour: int) -> dict[str, tuple[int, int]]:
    """Return (number of recent messages, bytes on the local disk) for each topic but `default`, which is "".

    Recent messages are those in blocks and segments from the hour `from_hour` on (counted from 1970), and all SQLite
    rows. The bytes leave out the tier OBJECT, which is in the bucket.
    """
    sealed = catalog.messages_by_topic(log.sql, from_hour)
    return {
        topic: (
            sealed.get(topic, 0) + (tiers[schema.ROWS].messages if schema.ROWS in tiers else 0),
            sum(sums.visible_bytes for tier, sums in tiers.items() if tier != Tier.OBJECT),
        )
        for topic, tiers in catalog.topic_totals(log.sql).items()
        if topic
    }


def count_between(log: Log, after: str, before: str) -> int:
    """Return the number of messages between two exclusive ids."""
    query = f"SELECT count(*) FROM messages WHERE id > ? AND id < ? AND {log.row_condition}"  # noqa: S608 (a constant)

    def count_in(segment: Segment) -> int:
        reader = log.reader(segment)

        # The reader knows how many rows it shows, so only a segment that crosses a bound has its ids read.
        is_inside = after < segment.first_id and segment.last_id < before
        return reader.segment.messages if is_inside else reader.count_between(after, before)

    rows = int(log.sql.execute(query, (after, before)).fetchone()[0])
    return rows + sum(together(count_in, log.overlapping(after, before)))


def hours(log: Log, first: int, last: int) -> list[Sums]:
    """Return the exact sums of the hours from `first` to `last` that have messages."""
    # The stored sums still include messages whose removal has not been applied yet, so subtract those.
    removed = _sums_of_pending_removals(log, ids.previous(ids.first_id(first * HOUR_MS)), just_above(last_id_of(last)))
    corrections = negated(sums for sums in removed if first <= sums[0] <= last)
    return total([*_stored_hours(log, first, last), *corrections])


def stored_hours(log: Log) -> list[Sums]:
    """Return the sums of all hours that have messages, before the pending removals. It reads no segment."""
    return total(_stored_hours(log, 0, hour_of(ids.last_id(ids.HIGHEST_MS))))


def hour_after(log: Log, first: int, count: int) -> int | None:
    """Skip `count` hours that have messages from the hour `first` on, and return the next such hour, or None."""
    query = "SELECT hour FROM hours WHERE hour >= ? AND messages ORDER BY hour LIMIT 1 OFFSET ?"
    row = log.sql.execute(query, (first, count)).fetchone()
    return int(row[0]) if row else None


def hours_until(log: Log, first: int, until: str) -> list[Sums]:
    """Return (hour, number of messages, total of their checksums) for each hour from `first` up to the id `until`.

    Replicas compare these sums. They are stored only for whole hours, so if `until` lies inside an hour, the later
    messages of that hour are read and subtracted.
    """
    last_hour = hour_of(until)
    sums = hours(log, first, last_hour) if first <= last_hour else []
    has_last_hour = any(hour == last_hour for hour, _, _ in sums)
    if not has_last_hour or until >= last_id_of(last_hour):
        return sums

    # `until` lies within the last hour, so the messages of that hour after it are subtracted.
    later_bounds = (until, just_above(last_id_of(last_hour)))
    query = f"SELECT ?, count(*), coalesce(sum(crc), 0) FROM messages WHERE id > ? AND id < ? AND {log.row_condition}"  # noqa: S608
    surplus = list(log.sql.execute(query, (last_hour, *later_bounds)))

    def later_sums(segment: Segment) -> list[Sums]:
        """Return the sums of a segment's messages that lie in the last hour, but after `until`."""
        reader = log.reader(segment)
        has_pending_removals = reader.segment.messages != segment.messages
        if segment.first_id > until and not has_pending_removals:  # The catalog has the answer.
            return [share for share in catalog.hours(log.sql, segment.name) if share[0] == last_hour]
        return reader.sums(reader.visible_between(*later_bounds))

    for shares in together(later_sums, log.overlapping(*later_bounds)):
        surplus += shares
    return total([*sums, *negated(surplus)])


def _stored_hours(log: Log, first: int, last: int) -> list[Sums]:
    """Return (hour, count, checksum total) rows for the hours `first` to `last`, for the topics that `log` shows.

    The caller adds up the rows of each hour, some of which may be negative. Pending removals are not subtracted.
    """
    is_whole = log.topic_filter.topics is None
    hidden = () if is_whole else tuple(topic for topic in log.stored_topics if not log.shows(topic))

    # The table `hours` has only the sums over all topics. If a user's topic is hidden, add up the shown ones instead.
    if not all(map(is_internal, hidden)):
        return _hours_within(log, log.topic_filter, first, last)

    # Only internal topics are hidden, if any. They are small, so it is quicker to subtract them from the table's sums.
    query = "SELECT hour, messages, digest FROM hours WHERE hour >= ? AND hour <= ?"
    surplus = _hours_within(log, TopicFilter(hidden), first, last) if hidden else []
    return [*log.sql.execute(query, (first, last)), *negated(surplus)]


def _hours_within(log: Log, within: TopicFilter, first: int, last: int) -> list[Sums]:
    """Return the hourly sums of some topics from the hour `first` to `last`: those of segments, then those of rows."""
    sums = catalog.hours_within(log.sql, within, first, last)
    rows = f"FROM messages WHERE id > ? AND id <= ? AND {within.condition}"
    after, until = ids.previous(ids.first_id(first * HOUR_MS)), last_id_of(last)

    # No table has the sums of the rows by topic. So jump to each hour that has such rows, and add them up there.
    while lowest := log.sql.execute(f"SELECT min(id) {rows}", (after, until)).fetchone()[0]:
        hour = hour_of(lowest)
        sums += log.sql.execute(f"SELECT ?, count(*), sum(crc) {rows}", (hour, after, last_id_of(hour)))
        after = last_id_of(hour)
    return sums


def _oldest_ms(log: Log, topic: str) -> int:
    """Return the time of the oldest message of a topic in milliseconds since 1970, or 0 if it has none."""
    oldest = messages_still_in_sqlite.oldest_id(log, topic)
    for segment in catalog.overlapping(log.sql, "", ABOVE_ALL, topic=topic):
        if segment.first_id >= oldest:
            break
        oldest = min(oldest, _first_visible_id(log, segment))
    return ids.time_ms(oldest) if oldest < ABOVE_ALL else 0


def _first_visible_id(log: Log, segment: Segment) -> str:
    """Return the lowest id that a segment still shows.

    If the segment is only in the bucket or is damaged, the result is a lower bound within the same hour.
    """
    if not segment.mask:  # No row is hidden.
        return segment.first_id
    if not log.segments.is_remote(segment):
        with contextlib.suppress(StoreError):
            for message_id, *_ in log.stored_reader(segment).by_id("", ABOVE_ALL, newest_first=False):
                return message_id

    # Without the file, use the catalog, which knows in which hours the segment has visible messages.
    first_hour = min((hour for hour, _, _ in catalog.hours(log.sql, segment.name)), default=0)
    return max(segment.first_id, ids.first_id(first_hour * HOUR_MS))


def _sums_of_pending_removals(log: Log, after: str, before: str) -> Iterator[Sums]:
    """Yield (hour, count, checksum total) for the messages that are removed but still counted in the stored sums.

    A removal holds from its commit on, but the compactor updates the storage only later. Until then the caller must
    subtract these. The result includes all such messages between two exclusive ids, and possibly others.
    """
    # Collect the segments that may have such messages. A *stale* one waits for a cut-off, the record by which retention
    # removes a topic's messages up to the id `bound`.
    candidates = list(catalog.stale(log.sql))
    highest_bound = max((cutoff.bound for cutoff in log.pending.cutoffs if log.shows(cutoff.topic)), default="")
    if highest_bound:  # A cut-off has not been applied to the rows and the blocks yet.
        # `row_condition` is false for the rows that a pending cut-off removes, so NOT selects those.
        query = f"""SELECT id, crc FROM messages WHERE id > ? AND id <= ? AND {log.topic_filter.condition}
            AND NOT {log.pending.row_condition}"""  # noqa: S608
        yield from sums_of(log.sql.execute(query, (after, min(highest_bound, before))))
        candidates += catalog.in_tier(log.sql, Tier.BLOCK)

    erased_or_duplicate_ids = log.pending.unresolved_between(after, before)
    if erased_or_duplicate_ids:
        candidates += log.containing(erased_or_duplicate_ids, SEALED)

    shown = (segment for segment in candidates if log.shows(segment.topic))
    # A segment may have been added twice above, and must count once.
    affected = {segment.name: segment for segment in shown if segment.last_id > after and segment.first_id < before}
    for sums in together(lambda segment: _sums_of_removed_rows(log, segment), affected.values()):
        yield from sums


def _sums_of_removed_rows(log: Log, segment: Segment) -> list[Sums]:
    """Return (hour, count, checksum total) for the messages of a segment that are removed, but still counted.

    A removal holds from its commit on, but the segment's stored mask of visible rows is updated only later.
    """
    if log.pending.has_expired(segment):  # Retention has removed all of it.
        return catalog.hours(log.sql, segment.name)
    reader = log.reader(segment)  # Unlike the stored mask, a reader also hides the rows whose removal is pending.
    if reader.segment.messages == segment.messages:
        return []
    # Both have a flag for each row. They differ exactly at the rows whose removal is pending.
    flags = enumerate(zip(segment.visible(), reader.visible, strict=True))
    removed_rows = [row for row, (is_counted, is_readable) in flags if is_counted != is_readable]
    return reader.sums(removed_rows)
