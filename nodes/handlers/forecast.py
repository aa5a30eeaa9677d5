"""The disk forecast: when the disk of a node will be full."""

import math
from collections.abc import Mapping, Sequence

from common import ids
from common.config import TopicSettings
from common.protocol.admin import Health
from nodes.retention import DAY_MS, DAY_S, GB
from nodes.storage.journal import SqliteJournal
from nodes.storage.values import HOUR_MS, DiskUsage

# Smaller samples say little about the size of a message.
FORECAST_BYTES = 100_000_000
FORECAST_SEALED_BYTES = 5_000_000


async def health(journal: SqliteJournal, now_ms: int, topics: Mapping[str, TopicSettings]) -> Health:
    """The clock of a node, and its disk forecast under the limits of these topics; raises StoreError."""
    size = await journal.size()
    return Health(now_ms, size.free_bytes, await _full_s(journal, size, now_ms, topics))


async def _full_s(journal: SqliteJournal, size: DiskUsage, now_ms: int, topics: Mapping[str, TopicSettings]) -> int:
    """Seconds until the disk is full if messages keep arriving as in the last day; -1 if it will not be."""
    message_bytes = _message_bytes(size, sealing=journal.maintenance.sealing)
    if size.free_bytes < 0 or not message_bytes:
        return -1
    # Whole hours are precomputed, so no segment is read.
    from_hour = (now_ms - DAY_MS) // HOUR_MS
    hours = await journal.hours(from_hour, ids.last_id((now_ms // HOUR_MS + 1) * HOUR_MS - 1))
    messages = sum(hour.messages for hour in hours.values())
    if messages >= size.messages:  # the log is younger than a day
        from_hour = min(hours)
    if size.archived_messages and journal.maintenance.local_bytes - size.bytes <= size.free_bytes:
        return -1
    others = await journal.topic_growth(from_hour) if any(topics) else {}
    recent, stored_bytes = (sum(sums[index] for sums in others.values()) for index in (0, 1))
    default_bytes = max(size.bytes - stored_bytes - size.erasure_bytes - journal.maintenance.key_bytes, 0)
    growths = []
    for topic, (count, size_bytes) in {**others, "": (messages - recent, default_bytes)}.items():
        day_bytes = count * message_bytes * DAY_MS / max(now_ms - from_hour * HOUR_MS, HOUR_MS)
        limits = topics.get(topic, TopicSettings())
        largest = min(limits.retention_days * day_bytes or math.inf, limits.retention_gb * GB or math.inf)
        growths += [(day_bytes, max(largest - size_bytes, 0))] if day_bytes > 0 else []
    return _seconds_to_fill(size.free_bytes, growths)


def _seconds_to_fill(free_bytes: float, growths: Sequence[tuple[float, float]]) -> int:
    """Seconds until the topics fill `free_bytes`. Each growth has bytes a day, and the bytes that limits allow."""
    day_bytes = sum(rate for rate, _ in growths)
    for rate, allowed_bytes in sorted(growths, key=lambda growth: growth[1] / growth[0]):
        if allowed_bytes / rate > free_bytes / day_bytes:
            return int(free_bytes / day_bytes * DAY_S)
        free_bytes, day_bytes = free_bytes - allowed_bytes, day_bytes - rate  # it reaches its limit before that
    return -1


def _message_bytes(size: DiskUsage, *, sealing: bool) -> float:
    """The space that an average message will take for good; 0 if that is not known yet."""
    if size.archived_bytes >= FORECAST_SEALED_BYTES and size.archived_messages:
        return size.archived_bytes / size.archived_messages
    if sealing and size.sealed_bytes >= FORECAST_SEALED_BYTES and size.sealed_messages:
        return size.sealed_bytes / size.sealed_messages
    row_bytes, rows = size.bytes - size.sealed_bytes, size.messages - size.sealed_messages
    return row_bytes / rows if not sealing and row_bytes >= FORECAST_BYTES and rows > 0 else 0.0
