"""Decides what becomes of the collector's records whose time is older than retention.

A line that the collector has seen arriving is new, whatever time it shows: it may be a row that a job has printed, or
come from a device whose clock is not set. It gets the time of its arrival, and its own time becomes a field.

The backlog that the collector finds at its first start is different. Years of history must not be stored as today's
events, so its old records keep their time, and are rejected. But a file is written in order, so the history ends at
the first record that is recent, and undated lines belong to it only if another old record follows them.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime

from common.formats.timestamps import EARLIEST_NS
from common.formats.traces import FLAT_LINES, shows_time
from facade.ingest.maker import StorableTimes, ns_of_each, with_time
from facade.ingest.records import Dated, LogRecord
from facade.ingest.turns import slices

MARGIN_NS = 60 * 10**9  # a time that is only just storable may be too old when its message is made


def with_storable_times(records: Iterable[LogRecord], storable: StorableTimes, backlog: float) -> Iterator[LogRecord]:
    """The same records, whose lines have been read. The first `backlog` of them were not seen arriving."""
    held: list[LogRecord] = []  # undated records that have got an old time from a neighbour
    for index, (record, time_ns) in enumerate(_with_times_ns(records)):
        if 0 < time_ns < storable.start + MARGIN_NS:
            storable.verify()
        is_old = storable.days and 0 < time_ns < storable.start + MARGIN_NS
        if is_old and index < backlog:
            if _has_own_time(record):
                yield from (*held, record)
                held.clear()
                continue
            if len(held) < FLAT_LINES:
                held.append(record)
                continue
        if held:
            yield from map(_dated_now, held)
            held.clear()
        if not is_old and 0 < time_ns < storable.stop:
            backlog = 0
        yield _dated_now(record) if is_old else record
    yield from map(_dated_now, held)


def _with_times_ns(records: Iterable[LogRecord]) -> Iterator[tuple[LogRecord, int]]:
    for some in slices(records):
        yield from zip(some, ns_of_each([record.time for record in some]), strict=True)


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
