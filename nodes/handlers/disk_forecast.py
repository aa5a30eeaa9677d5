"""Forecasts when the disk of a logging node will be full, from the last day's growth and the retention limits."""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from common import ids
from common.protocol.admin import Health
from common.topics import TopicSettings
from nodes.storage.interface import Journal
from nodes.storage.value_types import HOUR_MS, DiskUsage
from nodes.topics.retention import DAY_MS, DAY_S, GB

# Smaller samples say little about the size of a message.
FORECAST_BYTES = 100_000_000
FORECAST_SEALED_BYTES = 5_000_000


async def health(journal: Journal, now_ms: int, topics: Mapping[str, TopicSettings]) -> Health:
    """The clock of a node, and its disk forecast under the limits of these topics; raises StoreError."""
    size = await journal.size()
    return Health(now_ms, size.free_bytes, await _seconds_until_full(journal, size, now_ms, topics))


async def _seconds_until_full(
    journal: Journal, disk: DiskUsage, now_ms: int, topics: Mapping[str, TopicSettings]
) -> int:
    """Return the seconds until the disk is full at the last day's rate, or -1 if that is never or unknown."""
    message_bytes = _average_message_bytes(disk, sealing=journal.maintenance.sealing)
    if disk.free_bytes < 0 or not message_bytes:  # one of them is unknown
        return -1
    # Count the messages of the last day in whole hours. Their counts are precomputed, so no segment is read.
    from_hour = (now_ms - DAY_MS) // HOUR_MS
    totals_by_hour = await journal.hours(from_hour, ids.last_id((now_ms // HOUR_MS + 1) * HOUR_MS - 1))
    recent_messages = sum(hour.messages for hour in totals_by_hour.values())
    # If the log is younger than a day, measure its rate from its first hour.
    if recent_messages >= disk.messages:
        from_hour = min(totals_by_hour)
    if disk.archived_messages and journal.maintenance.local_bytes - disk.bytes <= disk.free_bytes:
        return -1  # with an archive, the journal grows only to `local_bytes`, and the disk has room for that

    # The topic `default` is called "" here, so `any(topics)` is true only if there is another one.
    usage_by_topic = await _usage_by_topic(journal, disk, from_hour, recent_messages, has_named_topics=any(topics))
    measured_ms = max(now_ms - from_hour * HOUR_MS, HOUR_MS)
    growths = []
    for topic, (recent_in_topic, stored_bytes) in usage_by_topic.items():
        bytes_per_day = recent_in_topic * message_bytes * DAY_MS / measured_ms
        if bytes_per_day > 0:
            bytes_at_limit = _bytes_at_retention_limit(topics.get(topic, TopicSettings()), bytes_per_day)
            growths.append(_TopicGrowth(bytes_per_day, allowed_bytes=max(bytes_at_limit - stored_bytes, 0)))
    return _seconds_to_fill(disk.free_bytes, growths)


async def _usage_by_topic(
    journal: Journal, size: DiskUsage, from_hour: int, recent_messages: int, *, has_named_topics: bool
) -> dict[str, tuple[int, int]]:
    """Return two figures for each topic: its number of messages since `from_hour`, and its total bytes on disk.

    The topic `default`, whose name is "" here, is not measured. It gets what remains of the totals (`recent_messages`
    and `size`) after the named topics, the erasures and the idempotency keys.
    """
    named = await journal.topic_growth(from_hour) if has_named_topics else {}
    named_messages = sum(count for count, _bytes in named.values())
    named_bytes = sum(stored_bytes for _count, stored_bytes in named.values())
    default_bytes = max(size.bytes - named_bytes - size.erasure_bytes - journal.maintenance.key_bytes, 0)
    return {**named, "": (recent_messages - named_messages, default_bytes)}


def _bytes_at_retention_limit(limits: TopicSettings, day_bytes: float) -> float:
    """Return the size at which retention stops a topic that grows by `day_bytes` a day; infinity without a limit."""
    bytes_by_age = limits.retention_days * day_bytes if limits.retention_days else math.inf
    bytes_by_size = limits.retention_gb * GB if limits.retention_gb else math.inf
    return min(bytes_by_age, bytes_by_size)


class _TopicGrowth(NamedTuple):
    """How fast a topic grows, and by how much it can still grow before its retention stops it."""

    day_bytes: float
    allowed_bytes: float

    @property
    def days(self) -> float:
        return self.allowed_bytes / self.day_bytes


def _seconds_to_fill(free_bytes: float, growths: Sequence[_TopicGrowth]) -> int:
    """Return the seconds until the topics have used up `free_bytes`, or -1 if retention stops all of them earlier.

    Each topic grows by `day_bytes` a day until it has taken `allowed_bytes` more, which happens after `days`.
    """
    day_bytes = sum(growth.day_bytes for growth in growths)
    for growth in sorted(growths, key=lambda growth: growth.days):
        if growth.days > free_bytes / day_bytes:
            return int(free_bytes / day_bytes * DAY_S)
        # This topic stops growing before the disk is full. Subtract all that it will take, and go on with the others.
        free_bytes -= growth.allowed_bytes
        day_bytes -= growth.day_bytes
    return -1


def _average_message_bytes(size: DiskUsage, *, sealing: bool) -> float:
    """Estimate the bytes that an average message takes in its final form. Return 0 if the sample is too small.

    The final form is the archive if there is one, else a compressed segment file, or an SQLite row if the node does not
    make segments (`sealing` is off). Rows are much larger, so a node that seals never uses their size.
    """
    archived_bytes = size.archived_bytes - size.archived_blob_bytes
    if archived_bytes >= FORECAST_SEALED_BYTES and size.archived_messages:
        return archived_bytes / size.archived_messages
    if sealing:
        sealed_bytes = size.sealed_bytes - size.sealed_blob_bytes
        has_sample = sealed_bytes >= FORECAST_SEALED_BYTES and size.sealed_messages
        return sealed_bytes / size.sealed_messages if has_sample else 0.0
    row_bytes = size.bytes - size.sealed_bytes - size.unsealed_blob_bytes
    rows = size.messages - size.sealed_messages
    has_sample = row_bytes >= FORECAST_BYTES and rows > 0
    return row_bytes / rows if has_sample else 0.0
