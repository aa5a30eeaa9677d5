"""The disk forecast: when the disk of a node will be full."""

from common import ids
from common.protocol.admin import Health
from nodes.retention import DAY_MS, GB
from nodes.storage.journal import SqliteJournal
from nodes.storage.values import HOUR_MS, DiskUsage

# Smaller samples say little about the size of a message.
FORECAST_BYTES = 100_000_000
FORECAST_SEALED_BYTES = 5_000_000


async def health(journal: SqliteJournal, now_ms: int) -> Health:
    """The health of a node with this journal and this clock.

    Raises:
        StoreError: the journal cannot be read.
    """
    size = await journal.size()
    return Health(now_ms, size.free_bytes, await _full_s(journal, size, now_ms))


async def _full_s(journal: SqliteJournal, size: DiskUsage, now_ms: int) -> int:
    """Seconds until the disk is full if messages keep arriving as in the last day; -1 if it will not be."""
    message_bytes = _message_bytes(size, sealing=journal.sealing)
    if size.free_bytes < 0 or not message_bytes:
        return -1
    # Whole hours are precomputed, so no segment is read.
    from_hour = (now_ms - DAY_MS) // HOUR_MS
    hours = await journal.hours(from_hour, ids.last_id((now_ms // HOUR_MS + 1) * HOUR_MS - 1))
    messages = sum(hour.messages for hour in hours.values())
    if messages >= size.messages:  # the log is younger than a day
        from_hour = min(hours)
    day_bytes = messages * message_bytes * DAY_MS / max(now_ms - from_hour * HOUR_MS, HOUR_MS)
    days, gb = journal.retention
    largest = min(days * day_bytes if days else float("inf"), gb * GB if gb else float("inf"))
    if size.archived_messages:
        largest = min(largest, journal.local_bytes)
    if largest - size.bytes <= size.free_bytes or not day_bytes:
        return -1
    return int(size.free_bytes / day_bytes * DAY_MS / 1_000)


def _message_bytes(size: DiskUsage, *, sealing: bool) -> float:
    """The space that an average message will take for good; 0 if that is not known yet."""
    if size.archived_bytes >= FORECAST_SEALED_BYTES and size.archived_messages:
        return size.archived_bytes / size.archived_messages
    if sealing and size.sealed_bytes >= FORECAST_SEALED_BYTES and size.sealed_messages:
        return size.sealed_bytes / size.sealed_messages
    row_bytes, rows = size.bytes - size.sealed_bytes, size.messages - size.sealed_messages
    return row_bytes / rows if not sealing and row_bytes >= FORECAST_BYTES and rows > 0 else 0.0
