"""Decides what becomes of the collector's records whose time is old: older than retention, or than RECENT_DAYS.

A line that the collector has seen arriving is new, whatever time it shows: it may be a row that a job has printed, or
come from a device whose clock is not set. With an old time it would be rejected, or be the first that a limit on the
size removes. So it gets the time of its arrival, and its own time becomes a field.

The backlog that the collector finds at its first start is different. Years of history must not be stored as today's
events, so its old records keep their time, and are rejected if retention demands that. But a file is written in order,
so the history ends at the first record that is recent. Undated lines are rejected only if an old record follows them.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime

from common.formats.timestamps import EARLIEST_NS
from common.formats.traces import FLAT_LINES, shows_time
from facade.ingest.maker import DAY_MS, StorableTimes, ns_of_each, with_time
from facade.ingest.records import Dated, LogRecord
from facade.ingest.turns import slices

MARGIN_NS = 60 * 10**9  # a time that is only just storable may be too old when its message is made
RECENT_DAYS = 30  # lines that have waited through an outage, here or at a relay, keep their times for so long


class Arrivals:
    """Dates the records of one chunk, of which the first `backlog` were not seen arriving.

    Attributes:
        has_recent: a recent record was among them, so nothing later in their source is history.
    """

    def __init__(self, storable: StorableTimes, backlog: float) -> None:
        self._storable, self._backlog = storable, backlog
        self._recent_ns = storable.stop - RECENT_DAYS * DAY_MS * 1_000_000
        self._held: list[LogRecord] = []  # undated records that have got an expired time from a neighbour
        self.has_recent = False

    def dated(self, records: Iterable[LogRecord]) -> Iterator[LogRecord]:
        """The same records, whose lines have been read."""
        for some in slices(records):
            times_ns = ns_of_each([record.time for record in some])
            if self.has_recent and min(times_ns) >= max(self._recent_ns, self._storable.start + MARGIN_NS):
                yield from some
                continue
            for record, time_ns in zip(some, times_ns, strict=True):
                yield from self._add(record, time_ns)
        yield from map(_dated_now, self._held)

    def _add(self, record: LogRecord, time_ns: int) -> list[LogRecord]:
        """The records that are decided now."""
        storable = self._storable
        is_history = self._backlog > 0 and not self.has_recent
        self._backlog -= 1
        if storable.days and 0 < time_ns < storable.start + MARGIN_NS:
            storable.verify()
        is_expired = storable.days and 0 < time_ns < storable.start + MARGIN_NS
        if is_expired and is_history:
            if _has_own_time(record):
                held, self._held = self._held, []
                return [*held, record]
            if len(self._held) < FLAT_LINES:
                self._held.append(record)
                return []
        is_old = is_expired or 0 < time_ns < self._recent_ns
        if not is_old and 0 < time_ns < storable.stop:
            self.has_recent = True
        if is_expired or (is_old and not is_history):
            record = _dated_now(record)
        held, self._held = self._held, []
        return [*map(_dated_now, held), record] if held else [record]


def _has_own_time(record: LogRecord) -> bool:
    return record.dated is not Dated.GUESSED or shows_time(record.text)


def _dated_now(record: LogRecord) -> LogRecord:
    if _has_own_time(record):
        written = record.time
        if type(written) is int and written >= EARLIEST_NS:  # a parser has converted it
            seconds, nanoseconds = divmod(written, 10**9)
            fraction = f".{nanoseconds:09}".rstrip("0").rstrip(".")
            written = f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}{fraction}Z"
        record.fields = with_time(record.fields, record.time_field or "time", written)
    record.time = None
    return record
